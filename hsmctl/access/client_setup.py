"""Checks of the CloudHSM client on client hosts, and plans to configure it.

A configure tool that gets addresses rewrites the whole list of servers. So the client certificate is set by a second
run after it (user guide, configure-sdk-5; AWS does not document the order).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING

from hsmctl.access.actions import AccessAction
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Partial, Unreachable, UsageError
from hsmctl.base.evidence import Outcome
from hsmctl.base.fanout import each, within
from hsmctl.base.findings import FindingLevel
from hsmctl.base.key_recognition import holds_key
from hsmctl.base.polling import Wait
from hsmctl.base.settings_hints import ALLOW_SUDO
from hsmctl.base.text_format import shell_word
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import (
    UNCONFIGURED,
    ClientFinding,
    ClientState,
    Component,
    ExpectedClient,
    check_client,
    expected_addresses,
)
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.serving import hsm_addresses

if TYPE_CHECKING:
    from hsmctl.cluster.io.cluster_ca import CustomerCas

FIXED_BY_ADDRESSES = ("addresses", "configuration", "cluster")
"""The findings that writing the addresses fixes."""
_BY_TOOL = (*FIXED_BY_ADDRESSES, "retry mode")
"""The findings that only a configure tool fixes."""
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
        paths = [absolute(each) if host == LOCAL else each for each in (self.certificate, self.key)]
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
class CheckInputs(Inputs):
    """What the components of a client host must have; what is empty is not checked."""

    host: str
    addresses: tuple[str, ...]
    certificate: str
    hsms: int | None = None
    """How many of the addresses each component needs, if an HSM has an IPv4 and an IPv6 one among them."""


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
    path = absolute(path) if state.host == LOCAL else path
    return _step(
        AccessAction.INSTALL_CA, f"write the cluster's CA to {path}", FileInputs(host=state.host, path=path, pem=ca)
    )


def client_uses(step: Step, _: StepResults) -> Uses:
    """The host of a step, and the files that it names on this machine."""
    inputs = NamedInputs.of(step.inputs)
    named = (value for option, value in pairwise(inputs.options) if option.endswith("-file"))
    on_host = (inputs.path, *named) if inputs.host == LOCAL else ()
    return Uses(files=(inputs.ca, *on_host), clients=(inputs.host,))


def check_result(host: str, by_component: Mapping[str, Sequence[str]], pair: CertificatePaths | None) -> Step:
    """Check the host afterwards, with the addresses and the certificate that it must have."""
    addresses = tuple(dict.fromkeys(address for each in by_component.values() for address in each))
    hsms = min(map(len, by_component.values()), default=None)
    inputs = CheckInputs(host=host, addresses=addresses, certificate=pair.certificate if pair else "", hsms=hsms)
    return _step(AccessAction.CHECK_CLIENT, f"check the configuration of {host}", inputs, Effect.WAIT)


def fix_steps(
    state: ClientState, findings: Sequence[ClientFinding], addresses: Mapping[str, Sequence[str]], ca: str
) -> list[Step]:
    """The steps for the findings, each once. The availability check and the clock have no step."""
    paths = {component.name: component.path for component in state.components}
    by_hand = {component.name for component in state.components if not component.own_tool}
    files = {
        component.name: [each.ca_file for each in component.configuration.clusters if each.ca_file]
        for component in state.components
        if component.configuration
    }
    known: Mapping[str, Callable[[str], Sequence[Step]]] = {
        **dict.fromkeys(FIXED_BY_ADDRESSES, lambda name: [set_addresses(state.host, name, addresses[name])]),
        "CA": lambda name: [install_ca_step(state, path, ca) for path in files.get(name, ())],
        "retry mode": lambda name: [_run_configure(state.host, name, "--default-retry-mode", "standard")],
        "mode": lambda name: [_restrict_mode(state.host, paths[name])],
    }
    steps: list[Step] = []
    for finding in findings:
        if finding.fix and finding.what in known and not (finding.component in by_hand and finding.what in _BY_TOOL):
            steps += [step for step in known[finding.what](finding.component) if step not in steps]
    return steps


def _run_configure(host: str, component: str, *options: str) -> Step:
    says = f"configure-{component} {' '.join(options)}"
    return _step(AccessAction.CONFIGURE_CLIENT, says, ConfigureInputs(host=host, component=component, options=options))


def _restrict_mode(host: str, path: str) -> Step:
    path = absolute(path) if host == LOCAL else path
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
                AccessAction.INSTALL_CA: Runner(self._install_ca, lambda _, __: None, uses=client_uses),
                AccessAction.CLOSE_FILE: Runner(self._close_file, lambda _, __: None, uses=client_uses),
                AccessAction.CHECK_CLIENT: Runner(self._check, uses=client_uses),
            }
        )

    def check(
        self, cluster: Cluster, hosts: Sequence[str], *, seconds: float, connect: bool = False
    ) -> Iterator[tuple[str, Outcome[tuple[ClientFinding, ...]]]]:
        """Check client hosts; yields each result when it arrives, none later than `seconds` from now.

        With `connect`, cloudhsm-cli is started there too and connects to the HSMs, without a login.
        """
        deadline = self.clock.monotonic() + seconds
        chosen = tuple(hosts) or self.connection.host_names(cluster, self.connection.clients.names())

        def look(host: str) -> tuple[ClientFinding, ...]:
            state = self.connection.clients.look(host)
            findings, has_cli = self._findings(cluster, state), any(each.name == "cli" for each in state.components)
            if connect and has_cli and cluster.active_hsms and cluster.state not in _BEFORE_TLS:
                return *findings, self._connection(cluster, host, deadline - seconds / 10)
            return findings

        return each(chosen, look, clock=self.clock, deadline=deadline)

    def plan_configure(self, cluster: Cluster, host: str, pair: CertificatePaths | None = None) -> Plan:
        """Plan to write the addresses of the cluster's HSMs, and a client certificate if given, into every component.

        Raises:
            Conflict: the host has no client, a component is configured for several clusters, or the certificate or its
                key is missing or cannot be used.
        """
        state = self._changeable(host)
        if pair:
            pair = pair.on(host)
            self._check_pair(host, pair)
        addresses = _addresses(cluster, state)
        steps = [
            step
            for component in self._configurable(cluster, state)
            for step in (set_addresses(host, component, addresses[component]), *set_certificate(host, component, pair))
        ]
        return self._plan(cluster, state, f"configure the CloudHSM client of {host}", steps, pair)

    def plan_fix(self, cluster: Cluster, host: str, ca: str = "") -> Plan:
        """Plan to fix every finding of a check that hsmctl can fix.

        Raises:
            Conflict: there is nothing to fix, or for the reasons of `plan_configure` and `plan_install_ca`.
        """
        state = self._changeable(host)
        findings = self._findings(cluster, state)
        pem = self._ca(ca, cluster) if any(each.what == "CA" and each.fix for each in findings) else ""
        if any(each.what in FIXED_BY_ADDRESSES and each.fix for each in findings):
            self._configurable(cluster, state)
        steps = fix_steps(state, findings, _addresses(cluster, state), pem)
        if not steps:
            why = "hsmctl cannot fix the remaining findings" if any(each.fix for each in findings) else "nothing to fix"
            raise Conflict(f"client {host}", why, f"hsmctl client check {shell_word(host)} -o wide")
        return self._plan(cluster, state, f"fix the CloudHSM client of {host}", steps)

    def plan_install_ca(self, cluster: Cluster, host: str, ca: str = "") -> Plan:
        """Plan to write the customer CA, from a file or the context, to the paths that the host's configurations name.

        Raises:
            Conflict: there is no customer CA, it is not the cluster's, or the host has no client.
        """
        pem, state = self._ca(ca, cluster), self._changeable(host)
        if not state.ca_files:
            raise Conflict(
                f"no CA file configured on {host}",
                "its client is not configured yet",
                f"hsmctl client configure {shell_word(host)}",
            )
        steps = [install_ca_step(state, path, pem) for path in state.ca_files]
        return self._plan(cluster, state, f"install the customer CA on {host}", steps)

    def _cas(self, cluster: Cluster | str | None) -> CustomerCas:
        from hsmctl.cluster.io.cluster_ca import CustomerCas  # loads cryptography

        return CustomerCas.for_cluster(self.connection, cluster)

    def _ca(self, path: str, cluster: Cluster) -> str:
        """The certificate in this file or in the context's; raises Conflict if it is not the cluster's CA."""
        pem = self._cas(cluster).own(absolute(path))
        self._cas(cluster).ends(pem, cluster)
        return pem

    def _changeable(self, host: str) -> ClientState:
        """Read the client of a host that is to be changed.

        Raises:
            Denied: the login cannot change its files.
        """
        state = self.connection.clients.look(host)
        if state.locked:
            fix = ALLOW_SUDO
            raise Denied(f"the CloudHSM client of {host}", state.locked, fix)
        return state

    def _configurable(self, cluster: Cluster, state: ClientState) -> Sequence[str]:
        """The components that can be configured for the cluster.

        Raises:
            Conflict: the cluster has no HSM, or a component is configured for another or for several clusters.
        """
        if not expected_addresses(cluster.hsms, ()):
            raise Conflict(f"{cluster.cluster_id} has no HSM", "there is no address to configure", "hsmctl hsm add")
        for component in state.components:
            if component.configuration and len(component.configuration.clusters) > 1:
                why = "it is configured for several clusters, so the configure tool does not accept addresses"
                fix = "run the configure tool on that host, with remove-cluster and add-cluster"
                raise Conflict(f"{state.host}: {component.path}", why, fix)
            found = component.configuration
            if component.own_tool and found and found.clusters and not found.of(cluster.cluster_id):
                why = f"it is configured for {found.clusters[0].cluster_id}, and new addresses would not change that"
                fix = f"to switch the host, run there: configure-{component.name} --cluster-id {cluster.cluster_id}"
                raise Conflict(f"{state.host}: {component.path}", why, fix)
        return [component.name for component in state.components if component.own_tool]

    def _check_pair(self, host: str, pair: CertificatePaths) -> None:
        """Check that a client certificate and its key exist on the host."""
        if "-----BEGIN CERTIFICATE-----" not in self.connection.clients.read(host, pair.certificate):
            raise Conflict(
                f"{host}: {pair.certificate}", "not a certificate in PEM", "give the path of the client certificate"
            )
        self.connection.clients.check_key(host, pair.key)

    def _findings(self, cluster: Cluster, state: ClientState) -> tuple[ClientFinding, ...]:
        trusted = {path: ends for path, pem in state.ca_files.items() if (ends := self._ends(pem, cluster))}
        others = [other for other in self.account.described() if other.cluster_id != cluster.cluster_id]
        foreign = {address: other.cluster_id for other in others for address in hsm_addresses(other)}
        expected = ExpectedClient(
            cluster_id=cluster.cluster_id,
            hsm_type=cluster.hsm_type,
            hsms=cluster.hsms,
            trusted=trusted,
            foreign=foreign,
        )
        return check_client(state, expected, self.clock.now())

    def _connection(self, cluster: Cluster, host: str, deadline: float) -> ClientFinding:
        """Whether cloudhsm-cli starts on the host and connects to the ACTIVE HSMs."""

        def connect() -> int:
            with self.connection.console.open(cluster.cluster_id, host) as console:
                return len(console.hsms())

        finding = partial(ClientFinding, host=host, component="cli", what="connection")
        probe = f"hsmctl net probe {'--local' if host == LOCAL else f'--client {shell_word(host)}'}"
        try:
            connected = within(connect, "cloudhsm-cli", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            fix = probe if isinstance(error, Unreachable) or "client check" in error.hint else error.hint
            return finding(level=FindingLevel.BAD, says=f"cloudhsm-cli cannot connect: {error.why or error}", fix=fix)
        says = f"connected to {connected_hsms(connected, len(cluster.active_hsms))}"
        if connected >= len(cluster.active_hsms):
            return finding(level=FindingLevel.OK, says=says)
        return finding(level=FindingLevel.WARN if connected else FindingLevel.BAD, says=says, fix=probe)

    def _ends(self, pem: str, cluster: Cluster) -> datetime | None:
        """When the CA expires; None if it is not the cluster's."""
        try:
            return self._cas(cluster).ends(pem, cluster)
        except Conflict:
            return None

    def _configure(self, step: Step, _: StepResults) -> Wait[StepResults]:
        run = ConfigureInputs.of(step.inputs)
        yield f"running configure-{run.component} on {run.host}"
        self.connection.clients.configure(run.host, run.component, list(run.options))
        return {}

    def _close_file(self, step: Step, _: StepResults) -> Wait[StepResults]:
        file = FileInputs.of(step.inputs)
        yield f"changing the mode of {file.path} on {file.host}"
        self.connection.clients.close_file(file.host, file.path)
        return {}

    def _install_ca(self, step: Step, results: StepResults) -> Wait[StepResults]:
        file = FileInputs.of(step.inputs)
        yield f"writing {file.path} on {file.host}"
        pem = file.pem or self._cas(results.get("cluster_id")).own(file.ca or "")
        self.connection.clients.install_ca(file.host, file.path, pem)
        return {}

    def _check(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """Check that the host is configured now.

        Raises:
            Partial: a component is not.
        """
        yield "checking the configuration"
        wanted = CheckInputs.of(step.inputs)
        state = self.connection.clients.look(wanted.host)
        wrong = [each.name for each in state.components if each.own_tool and not _is_set(each, wanted)]
        if wrong:
            why = f"the configuration is still wrong: {', '.join(wrong)}"
            raise Partial(state.host, why, f"hsmctl client check {shell_word(state.host)}")
        return {"client": state.host}

    def _plan(
        self,
        cluster: Cluster,
        state: ClientState,
        title: str,
        steps: Sequence[Step],
        pair: CertificatePaths | None = None,
    ) -> Plan:
        addressed = any("-a" in NamedInputs.of(step.inputs).options for step in steps)
        check = check_result(state.host, _addresses(cluster, state) if addressed else {}, pair)
        return Plan(
            title=title,
            region=cluster.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=None,
            subject=f"client-{state.host}",
            steps=(*steps, check),
            noun="client",
            warnings=("running applications keep the old configuration until they are restarted",),
        )


def _addresses(cluster: Cluster, state: ClientState) -> Mapping[str, tuple[str, ...]]:
    """The addresses of the cluster's HSMs for each component; one without any gets the IP version of the others."""
    configured = {each.name: sorted(_configured(each) - {UNCONFIGURED}) for each in state.components}
    on_host = [address for addresses in configured.values() for address in addresses]
    return {name: expected_addresses(cluster.hsms, own or on_host[:1]) for name, own in configured.items()}


def _configured(component: Component) -> set[str]:
    clusters = component.configuration.clusters if component.configuration else ()
    return {address for each in clusters for address in each.addresses}


def _is_set(component: Component, wanted: CheckInputs) -> bool:
    addresses, certificate = set(wanted.addresses), wanted.certificate
    clusters = component.configuration.clusters if component.configuration else ()
    has = _configured(component)
    complete = has <= addresses and len(has) >= (wanted.hsms or len(addresses))
    shown = {each.client_certificate for each in clusters}
    return (not addresses or complete) and (not certificate or shown == {certificate})
