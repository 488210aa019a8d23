"""Builds and runs the plan steps that change the CloudHSM client on a host.

The functions return steps, which are only data, for the plans in `client_setup.py` and `client_updates.py`;
the classes perform them. Where a component's configure tool cannot make a change, hsmctl edits the file itself.

A configure tool that gets addresses rewrites the whole list of servers. So the client certificate is set by a second
run after it (user guide, configure-sdk-5; AWS does not document the order).
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, pairwise
from pathlib import PurePosixPath
from typing import override

from hsmctl.access.actions import AccessAction
from hsmctl.access.ca_files import CaFiles
from hsmctl.access.client_checks import FIXED_BY_ADDRESSES, ClientChecks, cluster_entries, configured_addresses
from hsmctl.access.key_packages import InstallPackages, KeyPackages
from hsmctl.access.mtls_guard import MtlsGuard
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Partial, UsageError
from hsmctl.base.key_recognition import holds_key
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import list_names
from hsmctl.change.action import Action, served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import PLAN_AGAIN, Effect, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import (
    ClientAspect,
    ClientFinding,
    ClientState,
    Component,
    expected_addresses,
)
from hsmctl.host.rules.probe import LOCAL
from hsmctl.net.expected_clients import ExpectedClients


@dataclass(frozen=True, slots=True)
class CertificatePaths:
    """Holds the paths of a client certificate and its private key on the client host."""

    certificate: str
    key: str

    def absolute_on_host(self, host: str) -> CertificatePaths:
        """Return the absolute paths, because applications read them in any folder.

        Raises:
            UsageError: a path on another machine is relative, or has a blank.
        """
        paths = [_path_for_plan(host, path) for path in (self.certificate, self.key)]
        for path in paths:
            if path.split() != [path]:
                raise UsageError(f"{host}: {path}", "hsmctl cannot pass on a path with a blank", "choose another path")
            if not path.startswith("/"):
                raise UsageError(f"{host}: {path}", "the path is relative", "give the absolute path on that host")
        return CertificatePaths(*paths)


@dataclass(frozen=True, kw_only=True)
class NamedInputs(Inputs):
    """The host and file names that a client step of any kind may have among its inputs."""

    host: str
    options: tuple[str, ...] = ()
    path: str = ""
    ca: str = ""
    taken_from: tuple[str, ...] | None = None
    """The other clusters that the plan has named as losing the host; None in the plans of earlier versions."""


def set_addresses_step(host: str, component: str, addresses: Sequence[str]) -> Step:
    """Return the step that runs a component's configure tool to replace all addresses with these."""
    return _configure_tool_step(host, component, "-a", *addresses)


def address_step(host: str, component: Component, cluster_id: str, addresses: Sequence[str]) -> Step:
    """Return the step that writes a cluster's addresses and keeps the entries of other clusters.

    The configure tool replaces all addresses, so it is used only for a file with at most one cluster. In a file with
    several, hsmctl edits the cluster's entry itself.
    """
    if len(cluster_entries(component)) <= 1:
        return set_addresses_step(host, component.name, addresses)
    path = _path_for_plan(host, component.path)
    edit = EditAddresses(host=host, path=path, cluster=cluster_id, addresses=tuple(addresses))
    return edit.step(
        f"write {' '.join(addresses)} for {cluster_id} into {path}", short=f"write the HSM addresses into {path}"
    )


def switch_step(host: str, component: Component, old_id: str, cluster_id: str, addresses: Sequence[str]) -> Step:
    """Return the step that gives an entry another cluster's id and addresses, by editing the file.

    The configure tool's `-a` may keep the old id (UNCONFIRMED), and its `--cluster-id` needs AWS's API on the host.
    """
    path = _path_for_plan(host, component.path)
    edit = EditAddresses(host=host, path=path, cluster=cluster_id, addresses=tuple(addresses), replaces=old_id)
    return edit.step(
        f"replace {old_id} with {cluster_id} and {' '.join(addresses)} in {path}",
        short=f"switch {path} to {cluster_id}",
    )


def certificate_steps(host: str, component: str, pair: CertificatePaths | None) -> tuple[Step, ...]:
    """Return the step that sets a component's client certificate; no step if `pair` is None."""
    if pair is None:
        return ()
    options = ("--client-cert-hsm-tls-file", pair.certificate, "--client-key-hsm-tls-file", pair.key)
    return (_configure_tool_step(host, component, *options),)


def install_ca_step(state: ClientState, path: str, ca: str) -> Step:
    """Return the step that writes the customer CA's certificate, `ca` in PEM, to a path on the host.

    Raises Conflict if the existing file holds a key.
    """
    if holds_key(state.ca_files.get(path, "").encode()):
        hint = "move the key away, or name another CA file there: configure-cli --hsm-ca-cert FILE"
        raise Conflict(f"{state.host}: {path}", "it holds a private or secret key", hint)
    path = _path_for_plan(state.host, path)
    return InstallCa(host=state.host, path=path, pem=ca).step(f"write the cluster's CA to {path}")


def absolute_ca_steps(state: ClientState, findings: Sequence[ClientFinding], ca: str, cluster_id: str) -> list[Step]:
    """Return the steps that replace each relative path of a CA file by a new file beside the configuration."""
    names = {finding.component for finding in findings if finding.what == ClientAspect.CA_PATH}
    steps: list[Step] = []
    for component in state.components:
        if component.name in names and component.takes_paths:
            file = PurePosixPath(component.path).with_name(f"customerCA-{cluster_id}.crt")
            path = _path_for_plan(state.host, str(file))
            if (install := install_ca_step(state, path, ca)) not in steps:
                steps.append(install)
            steps.append(_configure_tool_step(state.host, component.name, "--hsm-ca-cert", path))
    return steps


def client_uses(step: Step, _: StepResults) -> Uses:
    """Return the host of a step, and the files that it names on this machine."""
    inputs = NamedInputs.of(step.inputs)
    option_files = (value for option, value in pairwise(inputs.options) if option.endswith("-file"))
    files = [inputs.ca]
    if inputs.host == LOCAL:
        files += [inputs.path, *option_files]
    return Uses(files=tuple(files), clients=(inputs.host,))


def final_check_step(
    host: str,
    addresses_by_component: Mapping[str, Sequence[str]],
    pair: CertificatePaths | None,
    cluster_id: str | None = None,
) -> Step:
    """Return the last step of a plan, which checks that the host has these addresses and certificate."""
    addresses = tuple(
        dict.fromkeys(
            address for component_addresses in addresses_by_component.values() for address in component_addresses
        )
    )
    hsm_count = min(map(len, addresses_by_component.values()), default=None)
    certificate = pair.certificate if pair else ""
    check = CheckClient(host=host, addresses=addresses, certificate=certificate, hsms=hsm_count, cluster=cluster_id)
    return check.step(f"check the configuration of {host}")


def fix_steps(
    state: ClientState,
    findings: Sequence[ClientFinding],
    addresses: Mapping[str, Sequence[str]],
    ca: str,
    cluster_id: str = "",
) -> list[Step]:
    """Return the steps that fix these findings, each step once.

    Findings about the key availability check and the clock get no step.

    Args:
        addresses: The HSM addresses that each component should have, by its name.
        ca: The customer CA's certificate in PEM; needed only if a finding is about the CA.
    """
    components = {component.name: component for component in state.components}
    steps: list[Step] = []
    for finding in findings:
        if finding.fix and finding.component in components:
            new_steps = _steps_for_finding(
                finding.what, state, components[finding.component], addresses, ca, cluster_id
            )
            steps += [step for step in new_steps if step not in steps]
    # AWS's guide puts the CA file in place before a configure tool runs.
    return sorted(steps, key=lambda step: step.action != AccessAction.INSTALL_CA)


def _steps_for_finding(
    what: ClientAspect,
    state: ClientState,
    component: Component,
    addresses: Mapping[str, Sequence[str]],
    ca: str,
    cluster_id: str,
) -> list[Step]:
    """Return the steps that fix one finding of a component; none if hsmctl cannot fix it."""
    if what == ClientAspect.CA:
        return [install_ca_step(state, path, ca) for path in ca_files_of(component, cluster_id)]
    if what == ClientAspect.FILE_MODE:
        return [_restrict_mode_step(state.host, component.path)]
    if not component.own_tool:  # only a configure tool fixes the other findings
        return []
    if what in FIXED_BY_ADDRESSES:
        return [address_step(state.host, component, cluster_id, addresses[component.name])]
    if what == ClientAspect.RETRY_MODE:
        return [_configure_tool_step(state.host, component.name, "--default-retry-mode", "standard")]
    return []


def ca_files_of(component: Component, cluster_id: str) -> list[str]:
    """Return the CA files that a component uses for a cluster."""
    return [entry.ca_file for entry in cluster_entries(component, cluster_id) if entry.ca_file]


def _path_for_plan(host: str, path: str) -> str:
    """Return the path as a plan stores it: on this machine it must not depend on the current folder."""
    if host == LOCAL:
        return absolute(path)
    return path


def _configure_tool_step(host: str, component: str, *options: str) -> Step:
    says = f"configure-{component} {' '.join(options)}"
    flags = [option for option in options if option.startswith("-")]
    short = f"configure-{component} {' '.join(flags)} …"
    return RunConfigureTool(host=host, component=component, options=options).step(says, short=short)


def _restrict_mode_step(host: str, path: str) -> Step:
    path = _path_for_plan(host, path)
    return CloseFile(host=host, path=path).step(f"make {path} writable by its owner only")


def writes_addresses(step: Step) -> bool:
    """Say whether a step replaces the addresses of HSMs."""
    return step.action == AccessAction.EDIT_ADDRESSES or "-a" in NamedInputs.of(step.inputs).options


@dataclass(frozen=True, kw_only=True)
class ClientCluster(Inputs):
    """The cluster that a client step is for."""

    cluster: str | None = None
    follows: str | None = None
    """The cluster whose present addresses the step uses instead of the planned ones."""


@dataclass(frozen=True, kw_only=True)
class _UnreachableHostInputs(Inputs):
    """The hosts that a plan for all hosts of a cluster leaves out, because they did not answer."""

    silent_hosts: str = "[]"
    """Their names as JSON."""
    silent_hosts_of: str = ""
    """The cluster's id."""


def with_unreachable_hosts(last_step: Step, hosts: Sequence[str], cluster_id: str) -> Step:
    """Return a plan's last step with a record of the hosts that were left out for not answering."""
    silent = _UnreachableHostInputs(silent_hosts=json.dumps(hosts), silent_hosts_of=cluster_id)
    return last_step.with_inputs(silent)


def _check_no_host_left_out(plan: Plan, _: StepResults) -> None:
    """Raise Partial if the finished plan left hosts out, so that a script does not go on to use them."""
    silent = _UnreachableHostInputs.of(plan.steps[-1].inputs) if plan.steps else _UnreachableHostInputs()
    if hosts := json.loads(silent.silent_hosts):
        fix = "when they run again: " + Command("client fix", *hosts, cluster=silent.silent_hosts_of)
        raise Partial(f"{list_names(hosts)} did not answer", "only the other hosts were changed", fix)


class ClientSteps(Service):
    """Runs the steps of client plans on their hosts."""

    def playbook(self) -> Playbook:
        """Return the playbook that runs the steps of client plans."""
        actions = {
            **served_by(self, RunConfigureTool, EditAddresses, InstallCa, CloseFile, CheckClient),
            **served_by(self.use(KeyPackages), InstallPackages),
        }
        return Playbook(actions=actions, check_result=_check_no_host_left_out)

    def run(self, *steps: Step) -> None:
        """Run steps that configure a host, as part of a larger step."""
        playbook = self.playbook()
        for step in steps:
            list(playbook.action(step).run({}))


@dataclass(frozen=True, kw_only=True)
class _ClientStep(Action[ClientSteps]):
    """A step on a client host; each can be repeated."""

    is_repeatable = True

    host: str

    @override
    def uses(self, results: StepResults) -> Uses:
        return client_uses(self.planned, results)


class _AddressStep(_ClientStep):
    """A step that follows the present addresses of the cluster which the plan's check names."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, service: ClientSteps) -> Step:
        checks = (other for other in plan.steps if other.action == AccessAction.CHECK_CLIENT)
        cluster_id = next((ClientCluster.of(check.inputs).cluster for check in checks), None)
        return step.with_inputs(ClientCluster(follows=cluster_id or ""))

    def _present_addresses(self, planned: Sequence[str]) -> Sequence[str]:
        """Return the addresses that the HSMs have now, in the IP version of the planned ones."""
        cluster_id = ClientCluster.of(self.planned.inputs).follows
        if not cluster_id:
            return planned
        addresses = expected_addresses(self.service.account.cluster(cluster_id).hsms, planned)
        if not addresses:
            why = "there is no address to write"
            raise Conflict(f"{cluster_id} has no HSM any more", why, Command("hsm add", cluster=cluster_id))
        return addresses


class _ConfigurationChange(_AddressStep):
    """A step that rewrites the configuration of a component."""

    impact = Impact.REPLACES

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        """Check that the HSMs accept each new certificate, and that no host has gone to another cluster meanwhile."""
        cluster_id = ClientCluster.of(self.planned.inputs).follows
        if not cluster_id:
            return
        cluster = self.service.account.cluster(cluster_id)
        actions = (AccessAction.CONFIGURE_CLIENT, AccessAction.EDIT_ADDRESSES)
        runs = [NamedInputs.of(record.step.inputs) for record in operation.left if record.step.action in actions]
        for host in dict.fromkeys(run.host for run in runs):
            host_runs = [run for run in runs if run.host == host]
            state = self.service.connection.clients.inspect(host)
            served_ids = {
                other.cluster_id for other in self.service.use(ClientChecks).other_served_clusters(cluster, state)
            }
            known_ids = host_runs[0].taken_from
            if known_ids is not None and not served_ids.issubset(known_ids):
                why = "that is new since the plan was made, and its applications would lose that cluster"
                raise Conflict(f"{host} serves {list_names(sorted(served_ids))}", why, PLAN_AGAIN)
            options = dict(pair for run in host_runs for pair in pairwise(run.options))
            certificate = options.get("--client-cert-hsm-tls-file", "")
            if certificate or served_ids:
                yield from self.service.use(MtlsGuard).check_host(cluster, state, certificate)


@dataclass(frozen=True, kw_only=True)
class RunConfigureTool(_ConfigurationChange):
    """Runs a component's configure tool once."""

    action = AccessAction.CONFIGURE_CLIENT

    component: str
    options: tuple[str, ...]

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"running configure-{self.component} on {self.host}"
        options = list(self.options)
        if writes_addresses(self.planned):
            options[1:] = self._present_addresses(options[1:])
        self.service.connection.clients.configure(self.host, self.component, options)
        return {}


@dataclass(frozen=True, kw_only=True)
class EditAddresses(_ConfigurationChange):
    """Edits one cluster's addresses directly in a configuration file."""

    action = AccessAction.EDIT_ADDRESSES

    path: str
    cluster: str
    addresses: tuple[str, ...]
    replaces: str | None = None
    """The id of the cluster whose entry it takes over."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"writing {self.path} on {self.host}"
        addresses = self._present_addresses(self.addresses)
        self.service.connection.clients.edit_addresses(self.host, self.path, self.cluster, addresses, self.replaces)
        return {}


@dataclass(frozen=True, kw_only=True)
class InstallCa(_ClientStep):
    """Writes the customer CA's certificate to a file on the host."""

    action = AccessAction.INSTALL_CA
    impact = Impact.REPLACES
    is_checked_in_run = True

    path: str
    pem: str | None = None
    """The certificate to write into it."""
    ca: str | None = None
    """The file of that certificate on this machine, which earlier versions stored instead."""
    ca_of: str | None = None
    """The id of the certificate's cluster; None if the step is part of one that has checked who uses the file."""
    switches: str | None = None
    """Set if the plan also gives the host that cluster's addresses."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"writing {self.path} on {self.host}"
        pem = self.pem or self.service.use(ClientChecks).customer_cas(results.get("cluster_id")).read_local_ca(
            self.ca or ""
        )
        if self.ca_of:
            state = self.service.connection.clients.inspect(self.host)
            self.service.use(CaFiles).check_replaceable(state, self.ca_of, self.path, pem, switches=bool(self.switches))
        self.service.connection.clients.install_ca(self.host, self.path, pem)
        return {}


@dataclass(frozen=True, kw_only=True)
class CloseFile(_ClientStep):
    """Makes a file on the host writable by its owner only."""

    action = AccessAction.CLOSE_FILE
    impact = Impact.NONE

    path: str

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"changing the mode of {self.path} on {self.host}"
        self.service.connection.clients.restrict_write_access(self.host, self.path)
        return {}


@dataclass(frozen=True, kw_only=True)
class CheckClient(_AddressStep):
    """Checks what the components of a client host must have; what is empty is not checked."""

    action = AccessAction.CHECK_CLIENT
    effect = Effect.WAIT
    impact = Impact.NONE

    addresses: tuple[str, ...]
    certificate: str
    hsms: int | None = None
    """How many of the addresses each component needs, if an HSM has an IPv4 and an IPv6 one among them."""
    cluster: str | None = None
    """The cluster whose entry is checked in a configuration with several."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Read the host again, and check each component whose file a configure tool manages.

        What was read is also stored for other commands, even if the check then fails: the host's clusters and
        addresses, a problem for each cluster that lists the host although it now serves another, and its client
        certificates if the plan set one.
        """
        yield "checking the configuration"
        expected = self._catch_up()
        state = self.service.connection.clients.inspect(expected.host)
        self.service.use(ExpectedClients).remember(state)
        self.service.use(ClientChecks).remember_left_clusters(state)
        if expected.certificate:
            for cluster in self.service.account.clusters():
                self.service.use(ClientChecks).note_certificates(cluster, state)
        wrong_components = [
            component.name
            for component in state.components
            if component.own_tool and not _is_configured_as_expected(component, expected)
        ]
        if wrong_components:
            why = f"the configuration is still wrong: {', '.join(wrong_components)}"
            raise Partial(state.host, why, Command("client check", state.host, cluster=SAME_CLUSTER))
        return {"client": state.host}

    def _catch_up(self) -> CheckClient:
        """Return what a host must have now. If the HSMs have changed since the plan, write their addresses again."""
        if not self.addresses or not self.cluster:
            return self
        present = self._present_addresses(self.addresses)
        if {*present} <= {*self.addresses} and len(present) >= (self.hsms or 0):
            return self
        written: list[Sequence[str]] = []
        for component in self.service.connection.clients.inspect(self.host).components:
            for entry in cluster_entries(component, self.cluster) if component.own_tool else ():
                written.append(self._present_addresses(entry.addresses))
                if {*entry.addresses} == {*written[-1]}:
                    continue
                self.service.run(address_step(self.host, component, self.cluster, written[-1]))
                if entry.client_certificate and len(cluster_entries(component)) == 1:
                    pair = CertificatePaths(entry.client_certificate, entry.client_key)
                    self.service.run(*certificate_steps(self.host, component.name, pair))
        return replace(self, addresses=tuple(chain(*written)), hsms=min(map(len, written), default=None))


def _is_configured_as_expected(component: Component, expected: CheckClient) -> bool:
    return _has_addresses(component, expected) and _has_certificate(component, expected.certificate)


def _has_addresses(component: Component, expected: CheckClient) -> bool:
    """Return whether a component has only expected addresses, and enough of them for all HSMs.

    The expected addresses are those of all components together, so they can include an HSM's IPv4 and IPv6 address. A
    component then needs only `expected.hsms` of them.
    """
    allowed = set(expected.addresses)
    if not allowed:
        return True
    addresses = configured_addresses(component, expected.cluster)
    return addresses <= allowed and len(addresses) >= (expected.hsms or len(allowed))


def _has_certificate(component: Component, path: str) -> bool:
    if not path:
        return True
    return {entry.client_certificate for entry in cluster_entries(component)} == {path}
