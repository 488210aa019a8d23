"""Checks in advance whether a client host will be able to activate a cluster and work with it.

The plans of `cluster init` and `cluster up` include these checks, because a late failure is costly: an HSM is billed
from its creation, and between initialization and activation anyone who reaches it can take the cluster over. A known
obstacle becomes a failed precondition; what cannot be known becomes a warning.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Blank, Command, waive
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.findings import FindingLevel
from hsmctl.base.polling import Wait
from hsmctl.base.settings.entries import CliMode
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import judge_release
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult, ProbeTarget, probe_targets
from hsmctl.initialization.io.port_probe import PortProbe
from hsmctl.initialization.rules.admission import will_admit
from hsmctl.initialization.rules.options import ALLOW_UNREACHABLE
from hsmctl.initialization.rules.up_steps import needs_activation
from hsmctl.net.subnet_paths import SubnetPath, SubnetPaths

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole

_UNTESTED = (ProbeAnswer.PROHIBITED, ProbeAnswer.FAILED)


@dataclass(frozen=True, slots=True)
class Proofs:
    """The results of a plan's checks: preconditions and warnings. Two can be joined with `+`."""

    preconditions: tuple[Precondition, ...] = ()
    warnings: tuple[str, ...] = ()

    def __add__(self, other: Proofs) -> Proofs:
        return Proofs((*self.preconditions, *other.preconditions), (*self.warnings, *other.warnings))

    def with_waiver(self) -> Proofs:
        """Return a copy whose preconditions can be waived with `--allow-unreachable`."""
        checks = (
            replace(check, fix=check.fix + "; or " + waive(ALLOW_UNREACHABLE), waiver=ALLOW_UNREACHABLE)
            for check in self.preconditions
        )
        return Proofs(tuple(checks), self.warnings)

    def with_fix(self, fix: str) -> Proofs:
        """Return a copy in which every precondition has this fix."""
        return Proofs(tuple(replace(check, fix=fix) for check in self.preconditions), self.warnings)

    def as_warnings(self) -> Proofs:
        """Return a copy in which the failed preconditions are warnings, so that they do not stop the plan."""
        failures = (f"{check.refusal}: {check.why}" for check in self.preconditions if not check.holds)
        return Proofs(warnings=(*failures, *self.warnings))


def new_doubts(warnings: Sequence[str], confirmed: Plan) -> tuple[Precondition, ...]:
    """Return an incomplete check for each warning about the host that the confirmed plan did not have."""
    return tuple(
        Precondition(what="the client host can use the cluster", holds=True, unknown=True, why=warning)
        for warning in warnings
        if warning not in confirmed.warnings
    )


class HostProofs(Service):
    """Checks one client host for one cluster, which need not exist yet."""

    def check_cli(self, host: str, cluster: Cluster) -> Proofs:
        """Check that cloudhsm-cli starts on the host and is recent enough.

        It is started as activation starts it, with the same login, terminal and configuration file.
        """
        what = f"cloudhsm-cli starts on {host}"
        try:
            with self.connection.consoles.open(host, cluster.cluster_id) as console:
                version, has_terminal = _read_version(console)
        except HsmctlError as error:
            problem = f"cloudhsm-cli does not start on {host}"
            return Proofs((Precondition(what=what, problem=problem, holds=False, why=str(error), fix=error.hint),))
        level, says = judge_release(version, cluster.hsm_type)
        check = Precondition(
            what=what,
            problem=f"cloudhsm-cli on {host} is too old",
            holds=level is not FindingLevel.BAD,
            why=says,
            fix=f"update the CloudHSM client on {host}",
        )
        warnings = []
        if level is FindingLevel.WARN:
            warnings.append(f"cloudhsm-cli on {host}: {says}")
        if not has_terminal and needs_activation(cluster):
            warnings.append(
                f"cloudhsm-cli on {host} gets no terminal, so activation will stop "
                "and name the commands that you must type there"
            )
        return Proofs((check,), tuple(warnings))

    def check_network(
        self, host: str, cluster: Cluster, new_zones: Collection[str], peers: Sequence[str], *, pauses: bool = False
    ) -> Proofs:
        """Check that routes, ACLs and security groups will let the host reach the HSMs.

        This reads only the AWS configuration. It needs the host's `source`, the setting with its AWS id or address. If
        that is missing or AWS cannot be read, the path gets a warning instead of a check.

        Args:
            new_zones: The zones in which the plan creates an HSM.
            peers: The security groups and prefixes that the plan allows in the cluster's security group.
            pauses: Whether the plan stops for an offline CA. The host can then still be allowed in the security group
                before it is needed, so a missing rule is only a warning.
        """
        source = next((entry.source for entry in self.context.clients if entry.name == host), "")
        path = SubnetPath()
        unchecked = f"the network path of {host} was not checked"
        if not source:
            path_proofs = Proofs(warnings=(f"{unchecked}: it has no source in the context",))
        else:
            try:
                path = self.use(SubnetPaths).check_client(source, cluster, new_zones)
                path_proofs = _path_proofs(host, path)
            except (Conflict, Denied, Unreachable) as error:
                path_proofs = Proofs(warnings=(f"{unchecked}: {error}",))
        admission = self._check_security_group(host, cluster, peers, path)
        if pauses:
            admission = admission.as_warnings()
        return admission + path_proofs

    def check_port(self, host: str, cluster: Cluster) -> Wait[None]:
        """Connect from the host to the cluster's first HSM, and yield progress texts.

        One connection that opens is enough. If no attempt could test the HSM, for example because the host forwards no
        connections, that is only a warning.

        Raises Conflict if no connection is possible.
        """
        results: list[ProbeResult] = []
        for target in probe_targets(cluster):
            yield f"connecting from {host} to {target.address} port {target.port}"
            result = self._probe(host, target)
            if result.answer.is_open:
                return
            results.append(result)
        failures = [result for result in results if result.answer not in _UNTESTED]
        if not failures:
            yield f"warning: the connection from {host} could not be tested"
            return
        target = failures[0].target
        explain = Command("net explain", cluster=cluster.cluster_id, options={"--client": host})
        raise Conflict(
            f"{host} cannot reach {target.hsm_id} at {target.address} port {target.port}",
            f"{failures[0].detail or failures[0].answer}; the cluster was not initialized",
            explain + "; if the path is open, the HSM may not listen yet: " + waive(ALLOW_UNREACHABLE, "add"),
        )

    def _probe(self, host: str, target: ProbeTarget) -> ProbeResult:
        try:
            return self.use(PortProbe).probe(host, target)
        except Unreachable as error:
            return ProbeResult(target=target, answer=ProbeAnswer.UNREACHABLE, detail=str(error))

    def _check_security_group(self, host: str, cluster: Cluster, peers: Sequence[str], path: SubnetPath) -> Proofs:
        """Check that the cluster's security group will allow the host once `peers` are added.

        `path` has the host's addresses (`prefix`) and the ids by which a rule can name it (`names`). If those do not
        decide the question, the result is a warning. Nothing is checked if a new group allows the hosts from the start
        (`joins_groups`), as it does by default in the lab.
        """
        if self.context.conveniences.joins_groups:
            return Proofs()
        unknown_message = f"cannot tell whether the cluster's security group will allow {host}"
        sources = tuple(peers)
        if cluster.cluster_id:
            try:
                sources += self.use(AwsClusterGroups).sources(cluster)
            except HsmctlError as error:
                return Proofs(warnings=(f"{unknown_message}: {error}",))
        prefix = str(path.prefix or "")
        admitted = will_admit(sources, prefix, path.names)
        if admitted is None:
            return Proofs(warnings=(f"{unknown_message}; it allows {', '.join(sources)}",))
        name = cluster.cluster_id or cluster.name
        admit = {"--admit": (*peers, prefix or Blank("GROUP"))}
        check = Precondition(
            what=f"the cluster's security group will allow {host}",
            problem=f"the cluster's security group will not allow {host}",
            holds=admitted,
            why=f"it allows {', '.join(sources) or 'only the HSMs'}",
            fix=Command("cluster up", name, cluster=None, options=admit, repeats=True)
            + ", or "
            + waive(ALLOW_UNREACHABLE),
            waiver=ALLOW_UNREACHABLE,
        )
        return Proofs((check,))


def _path_proofs(host: str, path: SubnetPath) -> Proofs:
    what = f"the AWS configuration lets {host} reach the subnets"
    if path.blocked_by:
        check = Precondition(
            what=what,
            problem=f"{host} cannot reach the subnets",
            holds=False,
            why=path.blocked_by.sentence,
            fix=path.blocked_by.fix or "open the path, or " + waive(ALLOW_UNREACHABLE),
            waiver=ALLOW_UNREACHABLE,
        )
        return Proofs((check,))
    if path.doubt:
        return Proofs(warnings=(f"{host} may not reach the subnets: {path.doubt.sentence}",))
    return Proofs((Precondition(what=what, holds=True),))


def _read_version(console: CliConsole) -> tuple[str, bool]:
    """Return the release of cloudhsm-cli, and whether it starts in a terminal. Single commands work without one."""
    try:
        return console.version(), True
    except HsmctlError:
        if console.mode is not CliMode.SINGLE:
            raise
    return console.version(in_terminal=False), False
