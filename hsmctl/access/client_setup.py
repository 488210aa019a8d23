"""Checks of the CloudHSM client on client hosts, and plans to configure it.

A configure tool that gets addresses rewrites the whole list of servers. So the client certificate is set by a second
run after it (user guide, configure-sdk-5; AWS does not document the order).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING

from hsmctl.access.actions import AccessAction
from hsmctl.access.key_packages import KeyPackages
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.command import SAME_CLUSTER, Command, OptionValue
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Partial, Unreachable, UsageError
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.fanout import each, each_within, within
from hsmctl.base.findings import FindingLevel
from hsmctl.base.key_recognition import holds_key
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import counted, some
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.cluster.key_availability import KeyAvailability, has_single_hsm
from hsmctl.cluster.rules.client_addresses import refusal
from hsmctl.cluster.rules.client_ownership import Ownership, ownership
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import (
    AVAILABILITY,
    TUNNEL,
    UNCONFIGURED,
    ClientFinding,
    ClientState,
    Component,
    ConfiguredCluster,
    ExpectedClient,
    check_client,
    expected_addresses,
)
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.serving import NotServed, hsm_addresses, serving
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.probe import NetProbes
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember_hosts
from hsmctl.state.rules.initialization import ANCHOR
from hsmctl.state.rules.observation import Subject, Topic
from hsmctl.sync.rules.next_steps import unconnected_step
from hsmctl.sync.rules.situation import Situation

if TYPE_CHECKING:
    from hsmctl.cluster.io.cluster_ca import CustomerCas

OTHER_CLUSTER = "cluster"
"""The finding about a host or a component that is configured for another cluster."""
FIXED_BY_ADDRESSES = ("addresses", "port", "configuration", OTHER_CLUSTER)
"""The findings that writing the addresses fixes."""
_ADD_CLUSTER = "run the configure tool on that host, with remove-cluster and add-cluster"
_PLAN_SECONDS = 120.0
_BEFORE_TLS = (ClusterState.UNINITIALIZED, ClusterState.INITIALIZE_IN_PROGRESS)
"""The states in which no client can connect."""


@dataclass(frozen=True, slots=True)
class CertificatePaths:
    """A client certificate and its private key, as paths on the client host."""

    certificate: str
    key: str

    def on(self, host: str) -> CertificatePaths:
        """The absolute paths, because applications read them in any folder.

        Raises:
            UsageError: a path on another machine is relative, or has a blank.
        """
        paths = [_path_on(host, path) for path in (self.certificate, self.key)]
        for path in paths:
            if path.split() != [path]:
                raise UsageError(f"{host}: {path}", "hsmctl cannot pass on a path with a blank", "choose another path")
            if not path.startswith("/"):
                raise UsageError(f"{host}: {path}", "the path is relative", "give the absolute path on that host")
        return CertificatePaths(*paths)


@dataclass(frozen=True, kw_only=True)
class ConfigureInputs(Inputs):
    """One run of the configure tool of a component."""

    host: str
    component: str
    options: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class FileInputs(Inputs):
    """A file on a client host."""

    host: str
    path: str
    pem: str | None = None
    """The certificate to write into it."""
    ca: str | None = None
    """The file of that certificate on this machine, which earlier versions stored instead."""


@dataclass(frozen=True, kw_only=True)
class EntryInputs(Inputs):
    """The addresses of one cluster in a configuration that no configure tool can give them to."""

    host: str
    path: str
    cluster: str
    addresses: tuple[str, ...]
    replaces: str | None = None
    """The id of the cluster whose entry it takes over."""


class NothingToFix(Conflict):
    """A host has no finding with a fix."""


class PackagesUnavailable(NothingToFix):
    """Nothing else is wrong, and the packages for key operations cannot be installed. It holds up no other host."""


@dataclass(frozen=True, kw_only=True)
class CheckInputs(Inputs):
    """What the components of a client host must have; what is empty is not checked."""

    host: str
    addresses: tuple[str, ...]
    certificate: str
    hsms: int | None = None
    """How many of the addresses each component needs, if an HSM has an IPv4 and an IPv6 one among them."""
    cluster: str | None = None
    """The cluster whose entry is checked in a configuration with several."""


@dataclass(frozen=True, kw_only=True)
class NamedInputs(Inputs):
    """What any of these steps can name."""

    host: str
    options: tuple[str, ...] = ()
    path: str = ""
    ca: str = ""


def set_addresses(host: str, component: str, addresses: Sequence[str]) -> Step:
    """Write these addresses instead of all others."""
    return _run_configure(host, component, "-a", *addresses)


def address_step(host: str, component: Component, cluster_id: str, addresses: Sequence[str]) -> Step:
    """Write these addresses for a cluster, and keep the entries of other clusters."""
    if len(_entries(component)) <= 1:
        return set_addresses(host, component.name, addresses)
    path = _path_on(host, component.path)
    inputs = EntryInputs(host=host, path=path, cluster=cluster_id, addresses=tuple(addresses))
    return _step(AccessAction.EDIT_ADDRESSES, f"write {' '.join(addresses)} for {cluster_id} into {path}", inputs)


def _switch_step(host: str, component: Component, old_id: str, cluster_id: str, addresses: Sequence[str]) -> Step:
    """Give an entry another cluster's id and addresses.

    The configure tool's `-a` may keep the old id (UNCONFIRMED), and its `--cluster-id` needs AWS's API on the host.
    """
    path = _path_on(host, component.path)
    inputs = EntryInputs(host=host, path=path, cluster=cluster_id, addresses=tuple(addresses), replaces=old_id)
    says = f"replace {old_id} with {cluster_id} and {' '.join(addresses)} in {path}"
    return _step(AccessAction.EDIT_ADDRESSES, says, inputs)


def set_certificate(host: str, component: str, pair: CertificatePaths | None) -> tuple[Step, ...]:
    """Set the client certificate of a component, if one is given."""
    if pair is None:
        return ()
    options = ("--client-cert-hsm-tls-file", pair.certificate, "--client-key-hsm-tls-file", pair.key)
    return (_run_configure(host, component, *options),)


def install_ca_step(state: ClientState, path: str, ca: str) -> Step:
    """Write the certificate of the customer CA, PEM, to a path on the host.

    Raises:
        Conflict: the file holds a key.
    """
    if holds_key(state.ca_files.get(path, "").encode()):
        hint = "move the key away, or name another CA file there: configure-cli --hsm-ca-cert FILE"
        raise Conflict(f"{state.host}: {path}", "it holds a private or secret key", hint)
    path = _path_on(state.host, path)
    return _step(
        AccessAction.INSTALL_CA, f"write the cluster's CA to {path}", FileInputs(host=state.host, path=path, pem=ca)
    )


def client_uses(step: Step, _: StepResults) -> Uses:
    """The host of a step, and the files that it names on this machine."""
    inputs = NamedInputs.of(step.inputs)
    option_files = (value for option, value in pairwise(inputs.options) if option.endswith("-file"))
    files = [inputs.ca]
    if inputs.host == LOCAL:
        files += [inputs.path, *option_files]
    return Uses(files=tuple(files), clients=(inputs.host,))


def check_result(
    host: str, by_component: Mapping[str, Sequence[str]], pair: CertificatePaths | None, cluster_id: str | None = None
) -> Step:
    """Check the host afterwards, with the addresses and the certificate that it must have."""
    addresses = tuple(
        dict.fromkeys(address for component_addresses in by_component.values() for address in component_addresses)
    )
    hsms = min(map(len, by_component.values()), default=None)
    certificate = pair.certificate if pair else ""
    inputs = CheckInputs(host=host, addresses=addresses, certificate=certificate, hsms=hsms, cluster=cluster_id)
    return _step(AccessAction.CHECK_CLIENT, f"check the configuration of {host}", inputs, Effect.WAIT)


def fix_steps(
    state: ClientState,
    findings: Sequence[ClientFinding],
    addresses: Mapping[str, Sequence[str]],
    ca: str,
    cluster_id: str = "",
) -> list[Step]:
    """The steps for the findings, each once. The availability check and the clock have no step."""
    components = {component.name: component for component in state.components}
    steps: list[Step] = []
    for finding in findings:
        if finding.fix and finding.component in components:
            new_steps = _steps_for(finding.what, state, components[finding.component], addresses, ca, cluster_id)
            steps += [step for step in new_steps if step not in steps]
    # AWS's guide puts the CA file in place before a configure tool runs.
    return sorted(steps, key=lambda step: step.action != AccessAction.INSTALL_CA)


def _steps_for(
    what: str,
    state: ClientState,
    component: Component,
    addresses: Mapping[str, Sequence[str]],
    ca: str,
    cluster_id: str,
) -> list[Step]:
    """The steps that fix one finding of a component."""
    if what == "CA":
        return [install_ca_step(state, path, ca) for path in _ca_files(component, cluster_id)]
    if what == "mode":
        return [_restrict_mode(state.host, component.path)]
    if not component.own_tool:  # only a configure tool fixes the other findings
        return []
    if what in FIXED_BY_ADDRESSES:
        return [address_step(state.host, component, cluster_id, addresses[component.name])]
    if what == "retry mode":
        return [_run_configure(state.host, component.name, "--default-retry-mode", "standard")]
    return []


def _is_setup_error(finding: ClientFinding) -> bool:
    """Whether it is an error with any number of HSMs."""
    return finding.level is FindingLevel.BAD and finding.what != AVAILABILITY


def _ca_files(component: Component, cluster_id: str) -> list[str]:
    """The CA files that a component uses for a cluster."""
    return [entry.ca_file for entry in _entries(component, cluster_id) if entry.ca_file]


def _path_on(host: str, path: str) -> str:
    """The path as a plan stores it: on this machine it must not depend on the current folder."""
    if host == LOCAL:
        return absolute(path)
    return path


def _run_configure(host: str, component: str, *options: str) -> Step:
    says = f"configure-{component} {' '.join(options)}"
    return _step(AccessAction.CONFIGURE_CLIENT, says, ConfigureInputs(host=host, component=component, options=options))


def _restrict_mode(host: str, path: str) -> Step:
    path = _path_on(host, path)
    return _step(AccessAction.CLOSE_FILE, f"make {path} writable by its owner only", FileInputs(host=host, path=path))


def _step(action: str, says: str, inputs: Inputs, effect: Effect = Effect.CHANGE) -> Step:
    return Step(action=action, says=says, effect=effect, inputs=inputs.stored())


class ClientSetups(Service):
    """The client hosts of the context."""

    def playbook(self) -> Playbook:
        """How the steps of client plans are run."""
        return Playbook(
            {
                AccessAction.CONFIGURE_CLIENT: Runner(self._configure, lambda _, __: None, uses=client_uses),
                AccessAction.EDIT_ADDRESSES: Runner(self._edit_addresses, lambda _, __: None, uses=client_uses),
                AccessAction.INSTALL_CA: Runner(self._install_ca, lambda _, __: None, uses=client_uses),
                AccessAction.CLOSE_FILE: Runner(self._close_file, lambda _, __: None, uses=client_uses),
                AccessAction.CHECK_CLIENT: Runner(self._check, uses=client_uses),
                **self.use(KeyPackages).runners,
            }
        )

    def run(self, *steps: Step) -> None:
        """Run steps that configure a host, as part of a larger step."""
        runners = self.playbook().runners
        for step in steps:
            list(runners[step.action].run(step, {}))

    def check(
        self, cluster: Cluster, hosts: Sequence[str], *, seconds: float, connect: bool = False
    ) -> Iterator[tuple[str, Outcome[tuple[ClientFinding, ...]]]]:
        """Check client hosts; yields each result when it arrives, none later than `seconds` from now.

        With `connect`, cloudhsm-cli is started there too and connects to the HSMs, without a login.
        """
        deadline = self.clock.monotonic() + seconds
        host_names = tuple(hosts) or self.connection.host_names(cluster, self.connection.clients.names())

        def look(host: str) -> tuple[ClientFinding, ...]:
            connect_until = None
            if connect:  # it ends early, so that the other findings are not lost with a connection that hangs
                connect_until = deadline - seconds / 10
            return self.check_state(cluster, self.connection.clients.look(host), connect_until=connect_until)

        return each(host_names, look, clock=self.clock, deadline=deadline)

    def check_state(
        self, cluster: Cluster, state: ClientState, *, connect_until: float | None
    ) -> tuple[ClientFinding, ...]:
        """Check a host that was read. With `connect_until`, cloudhsm-cli tries to connect, and the result is stored."""
        self.use(ExpectedClients).remember(state)
        findings = self._check_state(cluster, state, connect_until)
        if connect_until is not None:
            self._remember(cluster, state.host, findings)
            self.use(KeyAvailability).remember(cluster, [state])
        return findings

    def _remember(self, cluster: Cluster, host: str, findings: Sequence[ClientFinding]) -> None:
        """A host of another cluster is no problem of this one, unless the context lists it for this one."""
        client = Subject(Topic.CLIENT, host)
        addresses = Subject(Topic.ADDRESSES, host)
        errors = [finding for finding in findings if _is_setup_error(finding)]
        if any(error.component == "cli" and error.what != "connection" for error in errors):
            errors = [error for error in errors if error.what != "connection"]  # it only follows from the other
        failures = [f"client {host}: {finding.says}" for finding in errors]
        sentences = {client: failures}
        for finding in findings:
            if finding.what == "addresses":
                sentences.setdefault(addresses, [])
                if finding.component == "cli" and finding.level is FindingLevel.WARN:
                    sentences[addresses].append(refusal(host, finding.says))
        serves_another = any(finding.what == OTHER_CLUSTER for finding in findings)
        is_given = bool(self.connection.host_names(cluster, (host,)))
        if not is_given or (serves_another and not self.use(ExpectedClients).is_listed_for(cluster, host)):
            sentences = {client: [], addresses: []}
        remember_hosts(self.connection.history, cluster.cluster_id, self.clock.now(), sentences)

    def _check_state(
        self, cluster: Cluster, state: ClientState, connect_until: float | None
    ) -> tuple[ClientFinding, ...]:
        if served := self._served_instead(cluster, state):
            return (self._other_cluster_finding(cluster, state.host, served),)
        findings = self._findings(cluster, state)
        has_cli = any(component.name == "cli" for component in state.components)
        accepts_clients = bool(cluster.active_hsms) and cluster.state not in _BEFORE_TLS
        if connect_until is not None and has_cli and accepts_clients:
            return *findings, self._connection_finding(cluster, state, findings, connect_until)
        return findings

    def plan_configure(
        self, cluster: Cluster, host: str, pair: CertificatePaths | None = None, *, may_switch: bool = False
    ) -> Plan:
        """Plan to write the addresses of the cluster's HSMs, and a client certificate if given, into every component.

        Only with `may_switch` does it take over a component that has another cluster's id.

        Raises:
            Conflict: the host has no client, a component is configured for other clusters, or the certificate or its
                key is missing or cannot be used.
        """
        state = self._changeable_state(host)
        if pair:
            pair = pair.on(host)
        steps = self._configure_steps(cluster, state, pair, may_switch=may_switch)
        plan = self._plan(cluster, state, f"configure the CloudHSM client of {host}", steps, pair)
        if cluster.state in _BEFORE_TLS or any(self._ca_expiry(pem, cluster) for pem in state.ca_files.values()):
            return plan
        install = Command("client install-ca", host, cluster=cluster.cluster_id)
        untrusted = f"the CA of {cluster.cluster_id} was not found on {host}, which needs it to connect: " + install
        return replace(plan, warnings=(*plan.warnings, untrusted))

    def plan_set_up(self, cluster: Cluster, host: str, ca: str = "", pair: CertificatePaths | None = None) -> Plan:
        """Plan what a host lacks to be a client: the CA first, as in AWS's guide, then the addresses. It may be empty.

        Raises:
            Conflict: the host serves another cluster, or for the reasons of `plan_configure` and `plan_install_ca`.
        """
        state = self.connection.clients.look(host)
        owners = self.ownership()
        if owners.serves_only_others(state, cluster.cluster_id):
            switch = Command("client configure", host, cluster=cluster.cluster_id)
            why = "its applications would lose that cluster"
            raise Conflict(
                f"{host} serves {some(sorted(owners.clusters_of(state)))}", why, "to switch it first: " + switch
            )
        ca_paths = dict.fromkeys(
            path for component in state.components for path in _ca_files(component, cluster.cluster_id)
        )
        untrusted_paths = [path for path in ca_paths if not self._ca_expiry(state.ca_files.get(path, ""), cluster)]
        steps: list[Step] = []
        if untrusted_paths:
            pem = self._ca(ca, cluster)
            steps += [install_ca_step(state, path, pem) for path in untrusted_paths]
        findings = self._findings(cluster, state)
        if pair:
            pair = pair.on(host)
        if pair or any(finding.fix and finding.what in FIXED_BY_ADDRESSES for finding in findings):
            _check_no_tunnel(cluster, findings)
            steps += self._configure_steps(cluster, state, pair)
        plan = self._plan(cluster, state, f"set up the CloudHSM client of {host}", steps, pair)
        if not steps:
            return replace(plan, steps=())
        _check_changeable(state)
        return plan

    def plan_several(
        self,
        cluster: Cluster,
        hosts: Sequence[str],
        title: str,
        plan_one: Callable[[str], Plan],
        *,
        keeps_tunnels: bool = False,
    ) -> Plan:
        """One plan for these hosts; without any, for all hosts of the cluster except those that serve another.

        With `keeps_tunnels`, a host with a tunnel is changed only if it is named.

        A host for which nothing can be planned is an unmet precondition, so that it hides no other.

        Raises:
            Conflict: no host needs a change.
        """
        names = tuple(dict.fromkeys(hosts)) or self.connection.host_names(cluster, self.connection.clients.names())
        owners = self.ownership()

        def plan_or_warning(host: str) -> Plan | str:
            if not hosts:
                state = self.connection.clients.look(host)
                if owners.serves_only_others(state, cluster.cluster_id):
                    return f"{host} is left out, because it serves another cluster"
                if keeps_tunnels and state.has_tunnel:
                    return f"{host} is left out, because it uses a tunnel; name it to connect without the tunnel"
            return plan_one(host)

        outcomes = dict(each_within(names, plan_or_warning, clock=self.clock, seconds=_PLAN_SECONDS))
        steps: list[Step] = []
        warnings = []
        obstacles = []
        for host in names:
            outcome = outcomes[host]
            if isinstance(outcome, Failed):
                if isinstance(outcome.error, PackagesUnavailable):
                    warnings.append(f"key operations on {host} are not prepared: {outcome.error}")
                elif not isinstance(outcome.error, NothingToFix):
                    obstacles.append(_obstacle(host, outcome.error))
            elif isinstance(outcome.value, str):
                warnings.append(outcome.value)
            else:
                steps += [replace(step, says=f"{host}: {step.says}") for step in outcome.value.steps]
                warnings += outcome.value.warnings
        if not steps and not obstacles:
            why = "; ".join(warnings) or "no host needs a change"
            raise Conflict("nothing to change", why, Command("client check", cluster=cluster.cluster_id))
        return self.connection.plan(
            "client",
            title,
            None,
            tuple(steps),
            tuple(obstacles),
            subject="clients",
            warnings=tuple(dict.fromkeys(warnings)),
        )

    def ownership(self) -> Ownership:
        """Which cluster has or had an address."""
        return ownership(self.account.described(), self.connection.operations.all())

    def plan_fix(self, cluster: Cluster, host: str, ca: str = "", wheels: str = "") -> Plan:
        """Plan to fix every finding of a check that hsmctl can fix, and to install what key operations lack.

        Raises:
            Conflict: there is nothing to fix, or for the reasons of `plan_configure` and `plan_install_ca`.
        """
        state = self.connection.clients.look(host)
        findings = self._findings(cluster, state)
        to_fix = {finding.what for finding in findings if finding.fix}
        pem = self._ca(ca, cluster) if "CA" in to_fix else ""
        if to_fix.intersection(FIXED_BY_ADDRESSES):
            _check_no_tunnel(cluster, findings)
            self._configurable_components(cluster, state)  # raises if addresses cannot be written
        steps = fix_steps(state, findings, _addresses(cluster, state), pem, cluster.cluster_id)
        if steps:
            _check_changeable(state)
        title = f"fix the CloudHSM client of {host}"
        try:
            steps += self.use(KeyPackages).steps_if_needed(host, wheels)
        except (Unreachable, UsageError) as error:
            if wheels:
                raise
            if not steps:
                raise PackagesUnavailable(error.what, error.why, error.hint) from error
            # Applications wait for the other steps, and need no packages.
            plan = self._plan(cluster, state, title, steps)
            return replace(plan, warnings=(*plan.warnings, f"key operations on {host} are not prepared: {error}"))
        if not steps:
            _check_no_tunnel(cluster, findings, NothingToFix)
            why = "hsmctl cannot fix the remaining findings" if to_fix else "nothing to fix"
            refusal = Conflict if to_fix else NothingToFix
            raise refusal(
                f"client {host}", why, Command("client check", host, cluster=SAME_CLUSTER, options={"-o": "wide"})
            )
        return self._plan(cluster, state, title, steps)

    def plan_install_ca(self, cluster: Cluster, host: str, ca: str = "") -> Plan:
        """Plan to write the customer CA, from a file or the context, to the paths that the host's configurations name.

        Raises:
            Conflict: there is no customer CA, it is not the cluster's, or the host has no client.
        """
        pem = self._ca(ca, cluster)
        state = self._changeable_state(host)
        if not state.ca_files:
            raise Conflict(
                f"no CA file configured on {host}",
                "its client is not configured yet",
                Command("client configure", host, cluster=SAME_CLUSTER),
            )
        steps = [install_ca_step(state, path, pem) for path in state.ca_files]
        return self._plan(cluster, state, f"install the customer CA on {host}", steps)

    def _customer_cas(self, cluster: Cluster | str | None) -> CustomerCas:
        from hsmctl.cluster.io.cluster_ca import CustomerCas  # loads cryptography

        return CustomerCas.for_cluster(self.connection, cluster)

    def _ca(self, path: str, cluster: Cluster) -> str:
        """The certificate in this file, else the context's or the one with which hsmctl initialized the cluster.

        Raises:
            Conflict: it is not the cluster's CA.
        """
        customer_cas = self._customer_cas(cluster)
        try:
            pem = customer_cas.own(absolute(path))
            customer_cas.ends(pem, cluster)
        except Conflict:
            anchor = self.connection.initializations.document(cluster.cluster_id, ANCHOR)
            if path or not anchor:
                raise
            customer_cas.ends(anchor, cluster)
            return anchor
        return pem

    def _changeable_state(self, host: str) -> ClientState:
        """Read the client of a host that is to be changed.

        Raises:
            Denied: the login cannot change its files.
        """
        state = self.connection.clients.look(host)
        _check_changeable(state)
        return state

    def _configure_steps(
        self, cluster: Cluster, state: ClientState, pair: CertificatePaths | None, *, may_switch: bool = False
    ) -> list[Step]:
        """Write the addresses, and a client certificate if given, into every component that has a configure tool."""
        if pair:
            self._check_pair(state.host, pair)
        addresses = _addresses(cluster, state)
        steps: list[Step] = []
        for component in self._configurable_components(cluster, state, may_switch=may_switch):
            if pair and len(_entries(component)) > 1:
                why = "it is configured for several clusters, so the configure tool does not accept a certificate"
                raise Conflict(f"{state.host}: {component.path}", why, _ADD_CLUSTER)
            own_addresses = addresses[component.name]
            if old_id := _other_id(component, cluster.cluster_id):
                steps.append(_switch_step(state.host, component, old_id, cluster.cluster_id, own_addresses))
            else:
                steps.append(address_step(state.host, component, cluster.cluster_id, own_addresses))
            steps += set_certificate(state.host, component.name, pair)
        return steps

    def _configurable_components(
        self, cluster: Cluster, state: ClientState, *, may_switch: bool = False
    ) -> Sequence[Component]:
        """The components that can be configured for the cluster.

        Raises:
            Conflict: the cluster has no HSM, or a component is configured only for other clusters.
        """
        if not expected_addresses(cluster.hsms, ()):
            raise Conflict(
                f"{cluster.cluster_id} has no HSM",
                "there is no address to configure",
                Command("hsm add", cluster=SAME_CLUSTER),
            )
        for component in state.components:
            configuration = component.configuration
            if configuration is None or not configuration.clusters:
                continue
            if len(configuration.clusters) > 1 and not configuration.of(cluster.cluster_id):
                why = "it is configured for several clusters, so the configure tool does not accept addresses"
                raise Conflict(f"{state.host}: {component.path}", why, _ADD_CLUSTER)
            other_id = _other_id(component, cluster.cluster_id)
            if component.own_tool and other_id and not may_switch:
                switch = Command("client configure", state.host, cluster=cluster.cluster_id)
                fix = "to switch the host and its applications to this cluster: " + switch
                raise Conflict(
                    f"{state.host}: {component.path}",
                    f"it is configured for {other_id}, not for {cluster.cluster_id}",
                    fix,
                )
        return [component for component in state.components if component.own_tool]

    def _check_pair(self, host: str, pair: CertificatePaths) -> None:
        """Check that a client certificate and its key exist on the host."""
        if "-----BEGIN CERTIFICATE-----" not in self.connection.clients.read(host, pair.certificate):
            raise Conflict(
                f"{host}: {pair.certificate}", "not a certificate in PEM", "give the path of the client certificate"
            )
        self.connection.clients.check_key(host, pair.key)

    def _findings(self, cluster: Cluster, state: ClientState) -> tuple[ClientFinding, ...]:
        expiries = {path: self._ca_expiry(pem, cluster) for path, pem in state.ca_files.items()}
        trusted = {path: expires_at for path, expires_at in expiries.items() if expires_at}
        others = [other for other in self.account.described() if other.cluster_id != cluster.cluster_id]
        foreign = {address: other.cluster_id for other in others for address in hsm_addresses(other)}
        expected = ExpectedClient(
            cluster_id=cluster.cluster_id,
            hsm_type=cluster.hsm_type,
            hsms=cluster.hsms,
            trusted=trusted,
            foreign=foreign,
            has_single_hsm=has_single_hsm(cluster),
        )
        return check_client(state, expected, self.clock.now())

    def _served_instead(self, cluster: Cluster, state: ClientState) -> tuple[Cluster, ...]:
        """The other clusters that a host serves, if no component of it has an address of this one."""
        own_addresses = hsm_addresses(cluster)
        if any(own_addresses & _configured_addresses(component) for component in state.components):
            return ()
        clusters = self.account.described()
        configurations = [component.configuration for component in state.components if component.configuration]
        return tuple(
            other
            for other in clusters
            if any(serving(configuration, other, clusters).serves for configuration in configurations)
        )

    def _other_cluster_finding(self, cluster: Cluster, host: str, served: Sequence[Cluster]) -> ClientFinding:
        """Its fix changes nothing on the host, whose applications need the other cluster."""
        served_ids = [other.cluster_id for other in served]
        check = Command("client check", host, cluster=served_ids[0])
        move: str = own_section(self.context, served[0], self.account.described).command({"clients": host}, add=True)
        if self.use(ExpectedClients).is_listed_for(cluster, host):
            move += " and " + self._unlisting(cluster, host)
        return ClientFinding(
            host=host,
            component="host",
            what=OTHER_CLUSTER,
            level=FindingLevel.BAD,
            says=f"serves {some(served_ids)}, not {cluster.cluster_id}",
            fix="give it to that cluster: " + move + ", and check it with: " + check,
        )

    def _connection_finding(
        self, cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding], deadline: float
    ) -> ClientFinding:
        """Whether cloudhsm-cli starts on the host and connects to the ACTIVE HSMs; `findings` may explain why not."""
        host = state.host
        has_tunnel = any(other.component == "cli" and other.what == TUNNEL for other in findings)

        def connect() -> int:
            if has_tunnel:  # no login follows, so it does no harm if another cluster answers
                with self.connection.console.consoles.open(host, cluster.cluster_id) as console:
                    return len(console.hsms())
            with self.connection.console.open(cluster.cluster_id, host) as console:
                return len(console.hsms())

        finding = partial(ClientFinding, host=host, component="cli", what="connection")
        origin: dict[str, OptionValue] = {"--local": True} if host == LOCAL else {"--client": host}
        probe = Command("net probe", cluster=SAME_CLUSTER, options=origin)
        try:
            connected = within(connect, "cloudhsm-cli", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            fix = error.hint
            if any(other.component == "cli" and _is_setup_error(other) for other in findings):
                fix = "fix the other errors of cli first"
            elif isinstance(error, Unreachable):
                fix = "check that the tunnel is open" if has_tunnel else probe
            if isinstance(error, NotServed):
                return finding(level=FindingLevel.BAD, says=f"not tried: {error.why}", fix=fix)
            return finding(level=FindingLevel.BAD, says=f"cloudhsm-cli cannot connect: {error.why or error}", fix=fix)
        if has_tunnel and connected:
            return finding(level=FindingLevel.OK, says=f"connected to {counted(connected, 'HSM')} through the tunnel")
        says = f"connected to {connected_hsms(connected, len(cluster.active_hsms))}"
        if connected >= len(cluster.active_hsms):
            if connected < cluster.member_count:
                says = f"connected to {connected} of {cluster.member_count} ACTIVE or DEGRADED HSMs"
            else:
                cli = next(component for component in state.components if component.name == "cli")
                self.use(NetProbes).remember_connection(cluster, host, _configured_addresses(cli))
            return finding(level=FindingLevel.OK, says=says)
        level = FindingLevel.WARN if connected else FindingLevel.BAD
        if any(other.component == "cli" and other.what == "addresses" and other.fix for other in findings):
            return finding(level=level, says=says, fix="fix the addresses of cli first")
        return finding(level=level, says=says, fix=self._unconnected_fix(cluster, host, probe))

    def _unconnected_fix(self, cluster: Cluster, host: str, probe: Command) -> str:
        now = self.clock.now()
        looks = recall_if_readable(self.connection.history, cluster.cluster_id, now).observations
        step = unconnected_step(host, probe, Situation(cluster=cluster, now=now, observations=looks))
        if step.command == probe:
            return probe
        support = f"{step.sentence.removesuffix('.')}: " + step.command
        return support + ". If that test is older than this fault, first repeat it: " + probe

    def _ca_expiry(self, pem: str, cluster: Cluster) -> datetime | None:
        """When the CA expires; None if it is not the cluster's."""
        try:
            return self._customer_cas(cluster).ends(pem, cluster)
        except Conflict:
            return None

    def _configure(self, step: Step, _: StepResults) -> Wait[StepResults]:
        run = ConfigureInputs.of(step.inputs)
        yield f"running configure-{run.component} on {run.host}"
        self.connection.clients.configure(run.host, run.component, list(run.options))
        return {}

    def _edit_addresses(self, step: Step, _: StepResults) -> Wait[StepResults]:
        edit = EntryInputs.of(step.inputs)
        yield f"writing {edit.path} on {edit.host}"
        self.connection.clients.edit_addresses(edit.host, edit.path, edit.cluster, edit.addresses, edit.replaces)
        return {}

    def _close_file(self, step: Step, _: StepResults) -> Wait[StepResults]:
        file = FileInputs.of(step.inputs)
        yield f"changing the mode of {file.path} on {file.host}"
        self.connection.clients.close_file(file.host, file.path)
        return {}

    def _install_ca(self, step: Step, results: StepResults) -> Wait[StepResults]:
        file = FileInputs.of(step.inputs)
        yield f"writing {file.path} on {file.host}"
        pem = file.pem or self._customer_cas(results.get("cluster_id")).own(file.ca or "")
        self.connection.clients.install_ca(file.host, file.path, pem)
        return {}

    def _check(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """Check that the host is configured now.

        Raises:
            Partial: a component is not.
        """
        yield "checking the configuration"
        expected = CheckInputs.of(step.inputs)
        state = self.connection.clients.look(expected.host)
        self.use(ExpectedClients).remember(state)
        self._remember_left_clusters(state)
        wrong_components = [
            component.name for component in state.components if component.own_tool and not _is_set(component, expected)
        ]
        if wrong_components:
            why = f"the configuration is still wrong: {', '.join(wrong_components)}"
            raise Partial(state.host, why, Command("client check", state.host, cluster=SAME_CLUSTER))
        return {"client": state.host}

    def _remember_left_clusters(self, state: ClientState) -> None:
        """Tell `status` about the clusters that list a host which no longer serves them."""
        if not any(state.host in (section.clients or ()) for section in self.context.cluster.values()):
            return
        for cluster in self.account.clusters():
            is_listed = self.use(ExpectedClients).is_listed_for(cluster, state.host)
            if is_listed and (served := self._served_instead(cluster, state)):
                self._remember(cluster, state.host, [self._other_cluster_finding(cluster, state.host, served)])

    def _plan(
        self,
        cluster: Cluster,
        state: ClientState,
        title: str,
        steps: Sequence[Step],
        pair: CertificatePaths | None = None,
    ) -> Plan:
        sets_addresses = any(map(_sets_addresses, steps))
        addresses = _addresses(cluster, state) if sets_addresses else {}
        check = check_result(state.host, addresses, pair, cluster.cluster_id)
        warnings = []
        if {step.action for step in steps} != {AccessAction.INSTALL_PACKAGES}:
            warnings.append("running applications keep the old configuration until they are restarted")
        entries = [entry for component in state.components for entry in _entries(component, cluster.cluster_id)]
        if sets_addresses and any(entry.tunnel for entry in entries):
            warnings.insert(0, f"{state.host} uses a tunnel now; afterwards it must reach the HSMs directly")
        served_ids = [other.cluster_id for other in self._served_instead(cluster, state)]
        edits = [EntryInputs.of(step.inputs) for step in steps if step.action == AccessAction.EDIT_ADDRESSES]
        served_ids += sorted({edit.replaces for edit in edits if edit.replaces} - {*served_ids})
        if served_ids:
            warnings.insert(0, f"{state.host} serves {some(served_ids)} now; its applications may lose that cluster")
            warnings += self._list_corrections(state.host, cluster, served_ids)
        return Plan(
            title=f"{title} for {cluster.cluster_id}",
            region=cluster.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=None,
            subject=f"client-{state.host}",
            steps=(*steps, check),
            noun="client",
            warnings=tuple(warnings),
        )

    def _list_corrections(self, host: str, cluster: Cluster, old_ids: Sequence[str]) -> Iterator[str]:
        """The commands that move a host in the context from its old clusters to this one."""
        for old in self.account.described():
            if old.cluster_id in old_ids and self.use(ExpectedClients).is_listed_for(old, host):
                yield f"afterwards, to take {host} off the hosts of {old.cluster_id}: " + self._unlisting(old, host)
        if not self.connection.host_names(cluster, (host,)):
            add = own_section(self.context, cluster, self.account.described).command({"clients": host}, add=True)
            yield f"afterwards, to list {host} as a host of {cluster.cluster_id}: " + add

    def _unlisting(self, cluster: Cluster, host: str) -> str:
        """The command that takes a host off a cluster's list in the context."""
        others = [entry.name for entry in self.connection.context_of(cluster).clients if entry.name != host]
        section = own_section(self.context, cluster, self.account.described)
        return section.command({"clients": ",".join(others) or "[]"})


def _check_changeable(state: ClientState) -> None:
    if state.locked:
        raise Denied(f"the CloudHSM client of {state.host}", state.locked, state.unlock)


def _check_no_tunnel(cluster: Cluster, findings: Sequence[ClientFinding], refusal: type[Conflict] = Conflict) -> None:
    """Only `client configure` writes addresses on a host with a tunnel, which may have no other way to the HSMs."""
    for finding in findings:
        if finding.what == TUNNEL:
            configure = Command("client configure", finding.host, cluster=cluster.cluster_id)
            why = f"{finding.component} connects through a tunnel, so the addresses are left as they are"
            raise refusal(f"client {finding.host}", why, "only to connect without the tunnel: " + configure)


def _obstacle(host: str, error: HsmctlError) -> Precondition:
    fix = "name only the other hosts"
    if error.hint:
        fix = error.hint + "; or " + fix
    what = f"{host} can be changed"
    return Precondition(what=what, problem=f"{host} cannot be changed", holds=False, why=str(error), fix=fix)


def _sets_addresses(step: Step) -> bool:
    return step.action == AccessAction.EDIT_ADDRESSES or "-a" in NamedInputs.of(step.inputs).options


def _addresses(cluster: Cluster, state: ClientState) -> Mapping[str, tuple[str, ...]]:
    """The addresses of the cluster's HSMs for each component; one without any gets the IP version of the others."""
    configured = {
        component.name: sorted(_configured_addresses(component, cluster.cluster_id) - {UNCONFIGURED})
        for component in state.components
    }
    on_host = [address for addresses in configured.values() for address in addresses]
    return {name: expected_addresses(cluster.hsms, addresses or on_host[:1]) for name, addresses in configured.items()}


def _entries(component: Component, cluster_id: str | None = None) -> tuple[ConfiguredCluster, ...]:
    """The clusters in its configuration, of several only the one with this id; none if that cannot be read."""
    if component.configuration is None:
        return ()
    entries = component.configuration.clusters
    if cluster_id and len(entries) > 1:
        return tuple(entry for entry in entries if entry.cluster_id == cluster_id)
    return entries


def _other_id(component: Component, cluster_id: str) -> str:
    """The id in a configuration for one cluster, unless it is this one's."""
    entries = _entries(component)
    if len(entries) == 1 and entries[0].cluster_id != cluster_id:
        return entries[0].cluster_id
    return ""


def _configured_addresses(component: Component, cluster_id: str | None = None) -> set[str]:
    return {address for entry in _entries(component, cluster_id) for address in entry.addresses}


def _is_set(component: Component, expected: CheckInputs) -> bool:
    return _has_addresses(component, expected) and _has_certificate(component, expected.certificate)


def _has_addresses(component: Component, expected: CheckInputs) -> bool:
    allowed = set(expected.addresses)
    if not allowed:
        return True
    addresses = _configured_addresses(component, expected.cluster)
    return addresses <= allowed and len(addresses) >= (expected.hsms or len(allowed))


def _has_certificate(component: Component, path: str) -> bool:
    if not path:
        return True
    return {entry.client_certificate for entry in _entries(component)} == {path}
