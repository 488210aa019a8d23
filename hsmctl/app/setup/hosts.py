"""The second part of `config setup`: finds the client hosts of each cluster, tests them and saves them.

The candidates are this machine and the "admitted" instances, those that the network lets reach the HSMs. A host "has a
login" if hsmctl can run commands on it; `connection.consoles.names()` lists those hosts. A host can also be "recorded"
without a login, so that only its network path is checked.
"""

import json
import re
import shutil
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from pathlib import Path

from hsmctl.access.key_packages import KeyPackages
from hsmctl.app.setup.dialog import ALL, MOST_LISTED, SetupQuestion
from hsmctl.app.setup.draft import Draft, SetupInterview, title
from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import own_section
from hsmctl.aws.denials import denial_hint, is_denial
from hsmctl.base.command import Blank, Command, join_text
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Interrupted, Unreachable, UsageError, file_errors
from hsmctl.base.marks import Mark
from hsmctl.base.private_files import atomic_writer
from hsmctl.base.settings.hints import FILE, HOST, INSTANCE, NAME, config_set_in, set_client, settings_of
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.cluster.io.cluster_ca import CustomerCas, certificates_only, fingerprint, issuing_ca
from hsmctl.host.io.own_address import own_address_towards
from hsmctl.host.io.ssh_aliases import SshAliases, overlooked_config
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.serving import addressed_clusters, judge_serving
from hsmctl.host.rules.skipped_hosts import HostDown
from hsmctl.net.admitted_hosts import AdmittedHost, AdmittedHosts
from hsmctl.net.rules.endpoint import parse_client

_DESTINATION = re.compile(r"(?:([^\s-]\S*)@)?([0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:]*|\w[^\s@:]*)(?::([0-9]+))?")
"""Matches `[USER@]HOST[:PORT]`. Its groups are the user, an IPv6 address or a name, and the port."""

_SESSION_MANAGER = "if port 22 is closed, use Session Manager: " + Command("help", "client-hosts", cluster=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Candidate:
    """A host that may become a client of the context."""

    name: str
    source: str = ""
    """What identifies the host in AWS, normally its instance id; empty if AWS does not know it."""
    address: str = ""
    destination: str = ""
    """The name under which ssh reaches the host; empty if the operator must be asked."""
    login_obstacle: str = ""
    """Why hsmctl cannot log in to the host; empty if no reason is known."""


class HostSetup:
    """Gives each cluster the client hosts through which its users and keys are read."""

    def __init__(self, conversation: SetupInterview, draft: Draft, clusters: Sequence[Cluster]) -> None:
        self._conversation = conversation
        self._tell = conversation.dialog.tell
        self._draft = draft
        self._connection = draft.connection
        self._clusters = clusters
        self._served_clusters: dict[str, list[Cluster]] = {}
        """The clusters that each host is configured for; a host that did not answer is missing."""
        self._addressed_clusters: dict[str, list[Cluster]] = {}
        """The clusters whose addresses each host has; it may have them under a wrong cluster ID."""
        self._connected_hosts: dict[str, str] = {}
        """By cluster ID, a host whose cloudhsm-cli is connected to it."""
        self._previously_served_ids: set[str] = set()
        """The clusters that the context had a host for before this run."""

    def run(self) -> None:
        """Test the context's hosts, add those that the options name, and offer the other candidates.

        1. Each host that already has a login is tested, which shows the clusters that were set up before.

        2. Hosts get a login: those of --host (`answers.hosts`), or without that option those that the operator chooses
        for each cluster. `--host all` means every candidate that can get one.

        3. The client `local` gets its `source`. For each cluster, the CA file that a working host trusts is copied, and
        key operations are checked.

        4. Other instances are recorded without a login: those of --record-host (`answers.recorded_hosts`), or else
        those that the operator chooses. A name that matches no admitted instance is reported as an error.
        """
        if ssh_config := self._conversation.answers.ssh_config:
            self._draft.save({"ssh_config": str(ssh_config)})
        for name in self._connection.consoles.names():
            try:
                self._test_host(name)
            except Interrupted:
                raise
            except HsmctlError as error:
                self._tell(Mark.BAD, f"{name}: {error}", error.hint)
        self._previously_served_ids = {
            cluster.cluster_id for served in self._served_clusters.values() for cluster in served
        }
        aliases = SshAliases(self._draft.context.ssh_config or overlooked_config())
        answers = self._conversation.answers
        candidates = {cluster.cluster_id: self._find_candidates(cluster, aliases) for cluster in self._clusters}
        every_candidate = list(dict.fromkeys(chain.from_iterable(candidates.values())))
        for text in answers.hosts:
            selected_hosts = (
                self._possible_logins(every_candidate) if text == ALL else [_parse_host(text, every_candidate)]
            )
            for candidate in selected_hosts:
                reachable_clusters = [
                    cluster for cluster in self._clusters if candidate in candidates[cluster.cluster_id]
                ]
                self._add(
                    replace(candidate, destination=candidate.destination or candidate.address), reachable_clusters
                )
        if not answers.hosts:
            for cluster in self._clusters:
                self._offer_logins(cluster, candidates[cluster.cluster_id])
        self._identify_this_machine([candidate for candidate in every_candidate if candidate.source])
        for cluster in self._clusters:
            self._finish_cluster(cluster)
        for text in answers.recorded_hosts:
            if text != ALL and not _parse_host(text, every_candidate).source:
                self._conversation.fail(_not_admitted(text))
        for cluster in self._clusters:
            self._offer_to_record(cluster, candidates[cluster.cluster_id])

    def connected_host(self, cluster: Cluster) -> str:
        """Return the name of a host whose cloudhsm-cli is connected to the cluster; empty if there is none."""
        return self._connected_hosts.get(cluster.cluster_id, "")

    def is_new(self, cluster: Cluster) -> bool:
        """Return whether the context had hosts before this run, but none for this cluster.

        The settings that the context's clusters share, such as passwords, were then made for other clusters.
        """
        return bool(self._previously_served_ids) and cluster.cluster_id not in self._previously_served_ids

    def _find_candidates(self, cluster: Cluster, aliases: SshAliases) -> list[_Candidate]:
        """Return the hosts that may reach a cluster: this machine, then those that ssh knows, then the rest."""
        try:
            admitted, read_errors = self._connection.use(AdmittedHosts).find(cluster)
        except HsmctlError as error:
            admitted, read_errors = [], [str(error)]
        for why in read_errors:
            hint = "check the network and the endpoint, then try again"
            if is_denial(why):
                hint = denial_hint(why, Command("iam policy", "viewer", cluster=None))
            self._tell(Mark.UNREADABLE, f"Not all hosts of {title(cluster)} can be proposed; {why}", hint)
        tags = [host.name for host in admitted]
        candidates = [self._make_candidate(host, aliases, is_unique=tags.count(host.name) == 1) for host in admitted]
        candidates.sort(key=lambda candidate: (not candidate.destination, candidate.name))
        if shutil.which("cloudhsm-cli") or shutil.which(CLI):
            candidates.insert(0, _Candidate(name=LOCAL, destination=LOCAL))
        return candidates

    def _make_candidate(self, host: AdmittedHost, aliases: SshAliases, *, is_unique: bool) -> _Candidate:
        """Make a candidate from an instance, and reuse the name of the context's entry for it, if any.

        An entry is for this instance if its `source` is the instance's id, interface or address, or if it has no source
        and its SSH host is one of the instance's names. A new candidate is named after its Name tag if that is plain,
        unique and not taken, and otherwise after its instance id.

        Args:
            is_unique: Whether no other admitted instance has the same Name tag.
        """
        names = [host.address, host.instance_id]
        if is_unique and host.has_plain_name:
            names.insert(0, host.name)
        destination = aliases.name_of(names)
        taken_names = {entry.name for entry in self._draft.context.clients}
        candidate = _Candidate(
            name=host.name if host.name in names and host.name not in taken_names else host.instance_id,
            source=host.instance_id,
            address=host.address,
            destination=destination,
            login_obstacle=host.login_obstacle,
        )
        for entry in self._draft.context.clients:
            is_its_host = entry.host and entry.host in (destination, *names) and not entry.source
            if is_its_host or entry.source in (host.instance_id, host.interface_id, host.address):
                return replace(candidate, name=entry.name, source=entry.source or host.instance_id)
        return candidate

    def _possible_logins(self, candidates: Sequence[_Candidate]) -> list[_Candidate]:
        """Return the hosts that have no login yet and can get one."""
        logins = self._connection.consoles.names()
        return [candidate for candidate in candidates if candidate.name not in logins and not candidate.login_obstacle]

    def _offer_logins(self, cluster: Cluster, admitted: Sequence[_Candidate]) -> None:
        """Ask which hosts hsmctl can log in to, until one connects to the cluster or the operator skips."""
        candidates = self._possible_logins(admitted)
        if self.connected_host(cluster) and not candidates:
            return
        choices = {candidate.name: _description(candidate) for candidate in candidates}
        about = f"These hosts are allowed to reach {title(cluster)}. You can also type all, or [USER@]HOST as for ssh."
        question = SetupQuestion(
            text="Which can hsmctl log in to?",
            about=about,
            choices=choices,
            default="" if self.connected_host(cluster) else next(iter(choices), ""),
            several=True,
        )
        if not candidates:
            about = f"Users and keys are read through a host with cloudhsm-cli. None was found for {title(cluster)}."
            question = SetupQuestion(text=f"SSH name of such a host, or {LOCAL}", about=about, several=True)
        while answer := self._conversation.ask(question):
            were_added = [self._add_typed(_parse_host(text, admitted), cluster) for text in answer.split(",") if text]
            if all(were_added) and self.connected_host(cluster):
                return
            question = replace(question, default="")

    def _identify_this_machine(self, instances: Sequence[_Candidate]) -> None:
        """Give the client `local` its `source`: that of `--host local=INSTANCE`, or else the operator's answer.

        The proposed instance has the address from which this machine connects to the HSMs. It is taken if nobody can be
        asked.
        """
        conversation = self._conversation
        if not any(entry.name == LOCAL and not entry.source for entry in self._draft.context.clients):
            return

        def save(answer: str) -> None:
            source = _parse_host(answer, instances).source or answer
            try:
                parse_client(source)
            except ValueError:
                raise UsageError(answer, "it is not an instance or an address", "give its instance ID") from None
            self._draft.save({f"clients.{LOCAL}.source": source})
            self._tell(Mark.REPORTED, f"This machine is recorded as {source}, for checks of its network path")

        options = (text.partition("=") for text in conversation.answers.hosts)
        answer = next((instance for name, _, instance in options if name == LOCAL and instance not in ("", LOCAL)), "")
        proposal = self._instance_with_own_address(instances)
        if not conversation.dialog.can_ask:
            answer = answer or proposal
        question = SetupQuestion(
            text="Which instance is this machine?",
            about="Its network path can be checked only if AWS knows it. You can also type its address.",
            choices={instance.source: _instance_description(instance) for instance in instances},
            default=proposal,
        )
        if not conversation.ask_until_accepted(question, save, answer):
            says = "The network path of this machine is not checked, because its instance is not known"
            conversation.omit(says, set_client(LOCAL, source=INSTANCE))

    def _instance_with_own_address(self, instances: Sequence[_Candidate]) -> str:
        """Return the `source` of the one instance whose address this machine uses towards the HSMs; else empty."""
        hsm_addresses = [hsm.address for cluster in self._clusters for hsm in cluster.hsms if hsm.address]
        own_addresses = set(map(own_address_towards, hsm_addresses))
        sources = {instance.source for instance in instances if instance.address in own_addresses}
        return sources.pop() if len(sources) == 1 else ""

    def _offer_to_record(self, cluster: Cluster, admitted: Sequence[_Candidate]) -> None:
        """Offer to make the remaining instances clients without a login, so that their network paths are checked.

        With --record-host nothing is asked. That option applies to all clusters, so only its names that are
        unregistered instances of this cluster are used. Without it the operator is asked. The default answer is all
        instances if the cluster had no host before this run and the question can list them all (`MOST_LISTED`), and
        otherwise none.

        If nobody can be asked, the instances that stay unrecorded are reported with the command that records them.

        Args:
            admitted: The candidates for this cluster.
        """
        conversation = self._conversation
        unregistered = self._unregistered_instances(cluster, admitted)
        if not unregistered:
            return

        def record(answer: str) -> None:
            names = answer.split(",")
            for name in names:
                if not _parse_host(name, admitted).source:
                    raise _not_admitted(name)
            sources = {_parse_host(name, admitted).source for name in names}
            if selected_hosts := [candidate for candidate in unregistered if candidate.source in sources]:
                self._record_without_login(selected_hosts, [cluster])
                says = f"Recorded {list_names([candidate.name for candidate in selected_hosts])} without a login"
                self._tell(Mark.REPORTED, f"{says}, for checks of the network path to {title(cluster)}")

        question = SetupQuestion(
            text="Which shall be recorded without a login?",
            about=f"These hosts may also reach {title(cluster)}. Record your own, to have their network paths checked.",
            choices={candidate.name: _description(candidate) for candidate in unregistered},
            default=ALL
            if cluster.cluster_id not in self._previously_served_ids and len(unregistered) <= MOST_LISTED
            else "",
            several=True,
        )
        names_from_options = conversation.answers.recorded_hosts
        if not names_from_options:
            conversation.ask_until_accepted(question, record)
        elif names_here := [
            text for text in names_from_options if text == ALL or _parse_host(text, unregistered).source
        ]:
            record(question.answer(",".join(names_here)))
        left_out = [candidate.name for candidate in self._unregistered_instances(cluster, unregistered)]
        if left_out and not conversation.dialog.can_ask:
            says = f"Not recorded, so their network paths to {title(cluster)} are not checked: {list_names(left_out)}"
            self._tell(Mark.UNPROVEN, says, self._setup_command({"--record-host": ALL}))

    def _unregistered_instances(self, cluster: Cluster, admitted: Sequence[_Candidate]) -> list[_Candidate]:
        """Return the admitted instances that are not yet clients of the cluster.

        Hosts with a login are left out, because their configuration has shown which clusters they serve.
        """
        logins = self._connection.consoles.names()
        own_names = {entry.name for entry in self._connection.context_of(cluster).clients}
        registered = [entry for entry in self._draft.context.clients if entry.name in own_names or entry.name in logins]
        sources = {entry.source for entry in registered}
        names = {entry.name for entry in registered if not entry.source}
        return [host for host in admitted if host.source and host.source not in sources and host.name not in names]

    def _record_without_login(self, hosts: Sequence[_Candidate], clusters: Sequence[Cluster]) -> None:
        """Save hosts without a login; one whose name is taken by now is named after its instance."""
        sources = {entry.name: entry.source for entry in self._draft.context.clients if entry.source}
        new_sources = {}
        for host in hosts:
            has_namesake = sources.get(host.name, host.source) != host.source
            new_sources[host.source if has_namesake else host.name] = host.source
        self._draft.save({f"clients.{name}.source": source for name, source in new_sources.items()})
        self._assign(list(new_sources), clusters)

    def _add_typed(self, candidate: _Candidate, cluster: Cluster) -> bool:
        """Add a typed host. Return False and keep nothing if neither AWS nor ssh knows it: it may be a typo."""
        if candidate.source or candidate.name in self._connection.consoles.names():
            self._add(candidate, [cluster])
            return True
        try:
            self._add_with_login(candidate, candidate.destination)
        except Interrupted:
            raise
        except HsmctlError as error:
            self._conversation.fail(error)
            self._draft.drop()
            return False
        self._assign([candidate.name], self._clusters_of(candidate.name, [cluster]))
        return True

    def _add(self, candidate: _Candidate, meant_for: Sequence[Cluster]) -> None:
        """Add a chosen host with a login; if that is skipped, record it for the network checks only.

        A known SSH name (`candidate.destination`) is tried first, and the operator is asked only if there is none or it
        fails. A host that AWS does not know has no network path to check, and so is not recorded.

        Args:
            meant_for: The clusters to list the host under, unless its own configuration names some.
        """
        if candidate.name in self._connection.consoles.names():
            return
        question = SetupQuestion(text=f"SSH name of {candidate.name}", default=candidate.address)
        if self._conversation.ask_until_accepted(
            question, partial(self._add_with_login, candidate), candidate.destination
        ):
            self._assign([candidate.name], self._clusters_of(candidate.name, meant_for))
            return
        self._draft.drop()
        if candidate.source:
            self._record_without_login([candidate], meant_for)
            fix = self._setup_command({"--host": Blank(f"{candidate.name}={HOST}")})
            self._conversation.omit(f"Without a login, only the network path of {candidate.name} is checked", fix)

    def _add_with_login(self, candidate: _Candidate, destination: str) -> None:
        """Try out the host's SSH settings, locate and test its client, and save the settings if that works."""
        key_prefix = f"clients.{candidate.name}"
        if candidate.name == LOCAL:
            settings = settings_of(key_prefix, name=LOCAL)
        else:
            settings = settings_of(key_prefix, **_ssh_settings(destination))
            if not self._draft.context.ssh_config and (ssh_config := overlooked_config()):
                settings["ssh_config"] = str(ssh_config)
        if candidate.source:
            settings[f"{key_prefix}.source"] = candidate.source
        self._draft.try_out(settings)
        try:
            settings |= settings_of(key_prefix, **self._locate_installation(candidate.name))
        except HostDown as error:
            error.hint = join_text("; ", (error.hint, _SESSION_MANAGER))
            raise
        self._draft.try_out(settings)
        self._test_host(candidate.name)
        self._draft.save(settings)
        self._offer_sudo(candidate.name)

    def _offer_sudo(self, name: str) -> None:
        """Offer the setting `sudo` for a host whose login cannot change the client's configuration.

        The question is asked only for a context that allows changes; otherwise the setting is only named.
        """
        try:
            state = self._connection.clients.inspect(name)
        except Conflict, Denied, Unreachable:  # checks do not need it
            return
        if not state.locked:
            return
        says = f"hsmctl cannot update the HSM addresses on {name}: {state.locked}"
        question = SetupQuestion(text=f"Use sudo on {name}?", about=says, is_yes_or_no=True)
        if not self._draft.context.read_only and self._conversation.ask(question):
            self._draft.save({f"clients.{name}.sudo": "true"})
            state = self._connection.clients.inspect(name)
            says = f"sudo does not work on {name}: {state.locked}"
        if state.locked:
            self._tell(Mark.UNPROVEN, says, state.unlock)

    def _locate_installation(self, name: str) -> dict[str, str]:
        """Return the settings `cli` and `config_folder` for a host, except those with the default path."""
        answers = self._conversation.answers
        cli, folder = self._connection.clients.locate(name)
        if not cli:
            typed_path = answers.cli or self._conversation.ask(SetupQuestion(text=f"Path of cloudhsm-cli on {name}"))
            cli, folder = self._connection.clients.locate(name, typed_path)
        if not cli:
            fix = "install it there (hsmctl help client-hosts), or give its path with --cli"
            raise Conflict(f"no cloudhsm-cli on {name}", f"it is neither in {Path(CLI).parent} nor in PATH", fix)
        question = SetupQuestion(text=f"Folder of cloudhsm-cli.cfg on {name}")
        folder = folder or answers.config_folder or self._conversation.ask(question) or CLI_FOLDER
        paths = {"cli": cli, "config_folder": folder}
        return {key: path for key, path in paths.items() if path not in (CLI, CLI_FOLDER)}

    def _test_host(self, name: str) -> None:
        """Find out which clusters a host is configured for and whether it connects, and show the result.

        Raises HsmctlError if the host's cloudhsm-cli or its configuration cannot be read.
        """
        connection = self._connection
        all_clusters = connection.account.describe_clusters()
        with connection.consoles.open(name, self._clusters[0].cluster_id) as console:
            version = console.version(in_terminal=False)
            configuration = console.configuration()
        verdicts = {cluster.cluster_id: judge_serving(configuration, cluster, all_clusters) for cluster in all_clusters}
        self._served_clusters[name] = [
            cluster for cluster in connection.account.clusters() if verdicts[cluster.cluster_id].serves
        ]
        self._addressed_clusters[name] = addressed_clusters(configuration, connection.account.clusters())
        if not self._served_clusters[name]:
            cluster_id = self._clusters_of(name, self._clusters)[0].cluster_id
            why = verdicts[cluster_id].why
            if self._addressed_clusters[name]:
                why = f"has addresses of {cluster_id}, but {why}"
            self._tell(Mark.BAD, f"{name} {why}", Command("client check", name, cluster=cluster_id))
        for cluster in self._clusters:
            if not verdicts[cluster.cluster_id].serves:
                continue
            check = Command("client check", name, cluster=cluster.cluster_id)
            try:
                with connection.console.open(cluster.cluster_id, name) as console:
                    connected = len(console.hsms())
            except HsmctlError as error:
                self._tell(Mark.BAD, f"{name} does not connect to {title(cluster)}: {error}", check)
                continue
            self._connected_hosts.setdefault(cluster.cluster_id, name)
            expected = len(cluster.active_hsms)
            says = f"cloudhsm-cli {version} on {name} is connected to {connected} of {pluralize(expected, 'HSM')}"
            if connected >= expected:
                self._tell(Mark.REPORTED, f"{says} of {title(cluster)}")
            else:
                self._tell(Mark.PARTIAL, f"{says} of {title(cluster)}", check)

    def _clusters_of(self, name: str, meant_for: Sequence[Cluster]) -> Sequence[Cluster]:
        """Return the clusters under which a tested host is listed; `meant_for` if its configuration names none."""
        return self._served_clusters[name] or self._addressed_clusters[name] or meant_for

    def _assign(self, hosts: Sequence[str], clusters: Sequence[Cluster]) -> None:
        """Add hosts to the `clients` of each cluster's section. A new list keeps the cluster's earlier hosts."""
        earlier_hosts = {cluster.cluster_id: self._hosts_of(cluster) for cluster in clusters}
        for cluster in clusters:
            if section := self._draft.section(cluster):
                names = dict.fromkeys((*earlier_hosts[cluster.cluster_id], *hosts))
                self._draft.save({"clients": json.dumps(list(names))}, section)

    def _hosts_of(self, cluster: Cluster) -> list[str]:
        """Return the hosts of a cluster: its section's list, or else the context's hosts that serve it.

        A section that has yet to be created as a copy of another (`section.like`) has the list of that other section. A
        host that did not answer counts as serving the cluster, unless the cluster is new to the context.
        """
        names = [entry.name for entry in self._connection.context_of(cluster).clients]
        section = self._draft.section(cluster)
        section_settings = section and self._draft.context.cluster.get(section.like or section.name)
        if section_settings and section_settings.clients is not None:
            return names
        assumed_clusters = [] if self.is_new(cluster) else [cluster]
        return [name for name in names if cluster in self._served_clusters.get(name, assumed_clusters)]

    def _finish_cluster(self, cluster: Cluster) -> None:
        """Report a cluster without a working host; otherwise save its CA and check that key operations work."""
        host = self.connected_host(cluster)
        if not host:
            self._save_as_count_only(cluster)
            says = f"{title(cluster)} has no working client host, so its users and keys are only counted"
            self._conversation.omit(says, self._setup_command({"--host": HOST}))
            return
        if host not in self._connection.host_names(cluster):
            self._assign([host], self._served_clusters[host])
        try:
            self._record_ca(cluster, host)
        except HsmctlError as error:
            says = f"The CA of {title(cluster)} was not saved, which a new client host needs: {error}"
            self._conversation.omit(says, self._set_ca_command(cluster))
        hosts = [name for name, served in self._served_clusters.items() if cluster in served]
        results = self._connection.use(KeyPackages).check(hosts, seconds_left(), cluster.cluster_id)
        if capable_hosts := [result.host for result in results if result.possible]:
            self._tell(Mark.REPORTED, f"Key operations are possible on {list_names(capable_hosts)}")
            return
        for result in results:
            says = f"Key operations, which checks do not need, may fail on {result.host}: {result.says}"
            self._tell(Mark.ATTENTION, says, result.fix or "")

    def _save_as_count_only(self, cluster: Cluster) -> None:
        """Save that counts are enough for a cluster whose host the operator has skipped.

        A missing option in a script is no decision to skip, and neither is a host that does not work.
        """
        conversation = self._conversation
        if not conversation.dialog.can_ask or conversation.answers.hosts:
            return
        settings = {"count_only": "true"}
        if host_names := self._connection.host_names(cluster):
            own_names = self._hosts_of(cluster)
            if not self.is_new(cluster) or {*own_names} & {*host_names}:
                return
            settings["clients"] = json.dumps(own_names)  # the context's hosts are those of other clusters
        self._draft.save(
            settings, own_section(self._draft.context, cluster, self._connection.account.describe_clusters)
        )

    def _record_ca(self, cluster: Cluster, host: str) -> None:
        """Keep a copy of the host's CA file, if that CA has signed the cluster's certificate.

        A CA file that the settings already name is kept. For a cluster that is new to the context, that file was chosen
        for other clusters, so it is kept only if it has signed this cluster's certificate too. `issuing_ca` raises
        Conflict if it has not.
        """
        if self._connection.context_of(cluster).customer_ca:
            if not self.is_new(cluster):
                return
            with suppress(Conflict):
                issuing_ca(CustomerCas.for_cluster(self._connection, cluster).read_local_ca(), cluster, "")
                return
        if not cluster.certificates.cluster:
            raise Conflict("AWS has no certificate of the cluster to compare it with")
        with self._connection.console.open(cluster.cluster_id, host) as console:
            trusted = console.trusted_ca()
        authority = issuing_ca(trusted, cluster, "")
        file = self._draft.path.with_name(f"customerCA-{fingerprint(authority)[:12]}.crt")
        with (
            file_errors(file, "written"),
            suppress(FileExistsError),
            atomic_writer(file, None, replaces=False) as stream,
        ):
            stream.write(certificates_only(trusted).encode())
        issuing_ca(CustomerCas(file).read_local_ca(), cluster, "")
        self._draft.save({"customer_ca": str(file)}, self._draft.section(cluster))
        self._tell(Mark.PROVED, f"The CA that {host} trusts has signed the certificate of {title(cluster)}")

    def _set_ca_command(self, cluster: Cluster) -> Command:
        section = self._draft.section(cluster)
        return config_set_in(section, {"customer_ca": FILE})

    def _setup_command(self, options: dict[str, str]) -> Command:
        """Return the command to run the setup again, with these options if questions cannot be asked."""
        return Command("config setup", cluster=None, options={} if self._conversation.dialog.can_ask else options)


def _description(candidate: _Candidate) -> str:
    if candidate.name == LOCAL:
        return "this machine"
    ssh = f"ssh {candidate.destination}" if candidate.destination else ""
    words = (candidate.source, candidate.address, candidate.login_obstacle or ssh)
    return "  ".join(word for word in words if word and word != candidate.name)


def _instance_description(instance: _Candidate) -> str:
    return "  ".join(word for word in (instance.name, instance.address) if word != instance.source)


def _not_admitted(name: str) -> UsageError:
    fix = "choose a host that was found, or name its instance: " + set_client(NAME, source=INSTANCE)
    return UsageError(name, "it is not among the instances that may reach the HSMs", fix)


def _parse_host(text: str, candidates: Iterable[_Candidate]) -> _Candidate:
    """Return the candidate that `HOST` or `HOST=SSH-NAME` means, or a new one named after its SSH name.

    HOST can be a candidate's name, instance id, address or SSH name, also in the form `USER@HOST:PORT`. The result's
    `destination` is SSH-NAME if that is given. Otherwise a bare name or instance id, such as `app1`, keeps the
    candidate's own destination, and any other text, such as `ec2-user@10.0.1.5`, becomes the destination as typed. A
    new candidate has an empty `source`, by which callers see that AWS does not know it.
    """
    word, _, destination = text.partition("=")
    parts = _DESTINATION.fullmatch(word)
    name = parts[2] if parts else word
    for candidate in candidates:
        if name in (candidate.name, candidate.source, candidate.address, candidate.destination):
            is_its_name = word in (candidate.name, candidate.source)
            return replace(candidate, destination=destination or (candidate.destination if is_its_name else word))
    return _Candidate(name=name, destination=destination or word)


def _ssh_settings(destination: str) -> dict[str, str]:
    parts = _DESTINATION.fullmatch(destination)
    if parts is None:
        raise UsageError(destination, "not an SSH name", "write HOST, USER@HOST or USER@HOST:PORT")
    settings = {"host": parts[2], "user": parts[1], "port": parts[3]}
    return {key: value for key, value in settings.items() if value}
