"""The preconditions for changing users, quorum values and policies through a client host.

The plans in `access/` describe their change in `ChangeEffects` and get the matching preconditions from
`ChangePreconditions`. Each precondition has a key, by which its *reader* is found: the function that checks it again
before a step runs. The `…_uses` functions name the hosts, files and settings that such a step needs.

A client host reads and changes only the HSMs that it is connected to. The engine adds the guard for that, which is read
here. For users and policies the host's configuration must name exactly the HSMs that AWS lists. No HSM may be in the
process of being added or removed: a new HSM gets its users from an earlier snapshot and would permanently miss the
change (reported in RadiumGu/pix-proxy-samples).
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionAdvice, waive
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.text_format import pluralize
from hsmctl.change.operations import Reader
from hsmctl.change.rules.impact import GuardInputs
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Precondition, Step
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.host_problems import HostProblems
from hsmctl.cluster.rules.client_addresses import address_mismatch
from hsmctl.cluster.rules.host_tests import cli_address_results
from hsmctl.cluster.rules.silent_hsms import describe_failure
from hsmctl.cluster.silent_hsms import SilentHsms
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.kms_user import check_unused_by_kms
from hsmctl.host.rules.key_place import key_uses
from hsmctl.host.rules.quorum import (
    QuorumTopic,
    check_enough_left,
    inconsistent_services,
    largest_quorum_value,
    remaining_approvers,
)
from hsmctl.host.rules.user import KMS_USER, HsmUser, check_may_touch

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole

CONFIGURED = "addresses-configured"
NONE_MOVING = "nobody-moves"
CHANGEABLE = "user-touchable"
APPROVERS = "approvers-left"
APPROVED = "approvals-asked"


@dataclass(frozen=True, kw_only=True)
class _HostInputs(Inputs):
    """The input of every step on a client host."""

    host: str


@dataclass(frozen=True, kw_only=True)
class _AdminFileInputs(_HostInputs):
    """The inputs of `AdminAccess.step` that name files."""

    bundle: str
    admin_key: str
    key: str = ""
    """Another signing key."""


@dataclass(frozen=True, kw_only=True)
class _PreconditionInputs(Inputs):
    """The inputs of every precondition: where the change is made, and its `ChangeEffects`."""

    cluster_id: str
    host: str
    bundle: str = ""
    user: str = ""
    loses: str = ""
    service: str = ""
    repair: str | None = None


def host_uses(step: Step, _: StepResults) -> Uses:
    """Return what a step without a login needs: only its client host."""
    return Uses(clients=(_HostInputs.of(step.inputs).host,))


def crypto_user_uses(step: Step, _: StepResults) -> Uses:
    """Return what a step needs in which the context's crypto user logs in on a client host."""
    return Uses(clients=(_HostInputs.of(step.inputs).host,), settings=("user",))


def admin_uses(step: Step, _: StepResults) -> Uses:
    """Return the client host, keys and bundle file that a step needs in which an admin logs in."""
    inputs = _AdminFileInputs.of(step.inputs)
    keys = key_uses(inputs.admin_key, inputs.key)
    return replace(keys, files=(*keys.files, inputs.bundle), clients=(inputs.host,))


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeEffects:
    """What a change affects; this decides which preconditions it needs."""

    user: str = ""
    """The user who is changed."""
    loses: str = ""
    """The user who may stop being an approver."""
    service: str = ""
    """The quorum service whose approvals it needs."""
    repair: str | None = None
    """Not empty if the change repairs a user. The host then need not be connected to DEGRADED HSMs. Such a repair can
    be necessary before a DEGRADED HSM may be removed."""


class ChangePreconditions(Service):
    """Checks a client host and its cluster before a change, and again before each step."""

    def preconditions(self, access: AdminAccess, effects: ChangeEffects) -> tuple[Precondition, ...]:
        """Check the preconditions of a change now. Each can be checked again later."""
        with self.connection.console.open(access.cluster_id, access.host) as console:
            return self.check_with_console(console, access, effects)

    def check_with_console(
        self, console: CliConsole, access: AdminAccess, effects: ChangeEffects
    ) -> tuple[Precondition, ...]:
        """Check the preconditions of a change with a console that is open already."""
        inputs = _PreconditionInputs(
            cluster_id=access.cluster_id, host=console.host, bundle=access.bundle, **asdict(effects)
        )
        base = Precondition(what="", holds=False, inputs=inputs.stored())
        return tuple(
            self._evaluate(replace(base, key=key), console, access.admin) for key in self._needed_keys(effects)
        )

    @contextmanager
    def shared_readers(self) -> Iterator[Mapping[str, Reader]]:
        """Yield readers, by precondition key, that share one cloudhsm-cli console for each client host."""
        consoles: dict[tuple[str, str], CliConsole] = {}
        with ExitStack() as stack:

            def recheck(precondition: Precondition, _: StepResults) -> Precondition:
                inputs = _PreconditionInputs.of(precondition.inputs)
                target = inputs.cluster_id, inputs.host
                try:
                    if target not in consoles:
                        consoles[target] = stack.enter_context(self.connection.console.open(*target))
                except (Conflict, Denied, Unreachable) as error:
                    if not GuardInputs.of(precondition.inputs).if_readable:
                        raise
                    return replace(precondition, holds=True, unknown=True, why=str(error))
                return self._evaluate(precondition, consoles[target])

            yield dict.fromkeys((*_READERS, APPROVERS, CHANGEABLE), recheck)

    def _needed_keys(self, effects: ChangeEffects) -> Iterator[str]:
        """Yield the keys of the preconditions that a change needs."""
        yield from (CONFIGURED, NONE_MOVING)
        if effects.user:
            yield CHANGEABLE
        if effects.loses:
            yield APPROVERS
        if effects.service:
            yield APPROVED

    def _evaluate(self, precondition: Precondition, console: CliConsole, admin: str = "") -> Precondition:
        """Evaluate the precondition that has this key, and return it with the result. `admin` is the one in use."""
        if precondition.key == CHANGEABLE:
            return self._check_user_changeable(precondition)
        cluster = self.account.find_in_any_region(_PreconditionInputs.of(precondition.inputs).cluster_id)
        if precondition.key == APPROVERS:
            users = self.connection.for_advice(console.users(), cluster, admin)
            return _check_approvers_remain(precondition, users, console)
        if precondition.key == CONFIGURED:
            self._store_address_problems(cluster, console)
        check = _READERS[precondition.key](precondition, cluster, console)
        if precondition.key == SafetyCheck.CONNECTED and not (check.holds or check.unknown):
            return _naming_failed_hsms(check, self.use(SilentHsms).failed_ids(cluster))
        return check

    def _store_address_problems(self, cluster: Cluster, console: CliConsole) -> None:
        """Store for `status` whether outdated addresses on the host prevent changes through it."""
        results = cli_address_results(console.host, cluster.hsms, _configured_addresses(cluster, console))
        self.use(HostProblems).store(cluster.cluster_id, [results])

    def _check_user_changeable(self, precondition: Precondition) -> Precondition:
        """Check that the user does not belong to AWS.

        CloudHSM's appliance user can never be changed. kmsuser can be changed only if the cluster is known to have no
        KMS key store, or a disconnected one.
        """
        inputs = _PreconditionInputs.of(precondition.inputs)
        name = inputs.user
        changeable = replace(precondition, what=f"{name} can be changed", holds=True)
        try:
            if name == KMS_USER:
                check_unused_by_kms(self.connection.key_stores, inputs.cluster_id)
            check_may_touch(name, key_store=None)
        except Denied as error:
            return replace(changeable, holds=False, problem=f"{name} cannot be changed", why=error.why, fix=error.hint)
        return changeable


def _check_approvers_remain(precondition: Precondition, users: Sequence[HsmUser], console: CliConsole) -> Precondition:
    """Check that enough approvers remain for the largest quorum value without the user `loses`."""
    name = _PreconditionInputs.of(precondition.inputs).loses
    quorum_values = console.quorum()[0]
    what = "no quorum is set"
    if needed := largest_quorum_value(quorum_values):
        remaining = pluralize(len(remaining_approvers(users, name)), "approver")
        what = f"without {name}, the quorum of {needed} has {remaining}"
    try:
        check_enough_left(users, quorum_values, name)
    except Conflict as error:
        return replace(precondition, what=what, holds=False, problem=error.what, why=error.why, fix=error.hint)
    return replace(precondition, what=what, holds=True)


def _check_approval_possible(precondition: Precondition, _: Cluster, console: CliConsole) -> Precondition:
    """Check that the HSMs agree on the approvals needed, and that a bundle file is given for them.

    Only hsmctl needs a bundle file, so that part is marked `only_for_hsmctl`. If it fails, the plan may still show how
    to make the change by hand, which it withholds when a safety check fails.
    """
    inputs = _PreconditionInputs.of(precondition.inputs)
    quorum_values = console.quorum()[0]
    if inputs.service in inconsistent_services(quorum_values):
        if inputs.service == QuorumTopic.QUORUM:  # this change is the repair
            why = "the HSMs require different numbers of approvals, so approvers may have to sign more than once"
            return replace(precondition, what="the number of approvals is known", holds=True, unknown=True, why=why)
        return replace(
            precondition,
            what="the HSMs require the same number of approvals",
            problem=f"the {inputs.service} quorum differs between HSMs",
            holds=False,
            why="only some of them would accept the change",
            fix="first set the intended number, or 1 for no quorum: "
            + Command("quorum set", inputs.service, Blank("NUMBER"), cluster=SAME_CLUSTER),
        )
    needed = quorum_values.get(inputs.service) or 0
    what = "no approval is needed"
    why = ""
    if needed:
        what = f"a bundle file for {pluralize(needed, 'approval')} is given"
        why = inputs.bundle or f"{pluralize(needed, 'approval')} needed, no bundle file given"
    return replace(
        precondition.with_inputs(CheckMarks(only_for_hsmctl=True)),
        what=what,
        problem="the change needs quorum approval",
        holds=not needed or bool(inputs.bundle),
        why=why,
        fix=OptionAdvice("add --bundle FILE", in_window="name an approval file in the form")
        + "; approvers sign with: "
        + Command("quorum sign", Blank("FILE"), cluster=None, options={"--user": Blank("NAME"), "--key": Blank("KEY")}),
    )


def _check_connected(precondition: Precondition, cluster: Cluster, console: CliConsole) -> Precondition:
    """Check that the host is connected to every ACTIVE HSM, and to every DEGRADED member.

    A DEGRADED member is a DEGRADED HSM that has keys and users, unlike one whose creation failed. Only the numbers are
    compared, so a connection to such a member could hide a missing one to an ACTIVE HSM. Therefore these members are
    required too. Only a repair goes on without them, and then ends as partial.
    """
    members = len(cluster.active_hsms)
    states = "ACTIVE"
    fix = Command("net probe", cluster=SAME_CLUSTER, options={"--client": console.host}) + "; "
    fix += Command("client check", console.host, cluster=SAME_CLUSTER)
    degraded_ids = [hsm.hsm_id for hsm in cluster.hsms if hsm.is_degraded_member]
    if degraded_ids and not _PreconditionInputs.of(precondition.inputs).repair:
        members = cluster.member_count
        states = "ACTIVE or DEGRADED"
    fix += "; if an HSM has failed, follow " + Command("status", cluster=SAME_CLUSTER) + _override_advice(precondition)
    check = replace(
        precondition,
        what=f"{console.host} is connected to all {members} {states} HSMs",
        problem=f"{console.host} is not connected to all {members} {states} HSMs",
        fix=fix,
    )
    try:
        connected_count = len(console.hsms())
    except HsmctlError as error:
        return replace(check, holds=GuardInputs.of(check.inputs).if_readable, unknown=True, why=str(error))
    if members <= connected_count < cluster.member_count:
        return replace(
            check.with_inputs(CheckMarks(misses_hsm=True)),
            what="the change reaches every HSM",
            holds=True,
            unknown=True,
            why=f"{console.host} is connected to {connected_count} of {cluster.member_count}; "
            f"AWS reports {', '.join(degraded_ids)} as DEGRADED",
        )
    return replace(check, holds=connected_count >= members, why=f"connected to {connected_count}")


def _naming_failed_hsms(check: Precondition, failed_ids: Collection[str]) -> Precondition:
    """Return a refusal for a host that misses HSMs. No test of the host helps while one of those has failed."""
    if not failed_ids:
        return check
    fix = "to see how to repair that: " + Command("status", cluster=SAME_CLUSTER) + _override_advice(check)
    return replace(check, problem=f"{describe_failure(failed_ids)}, and {check.problem}", fix=fix)


def _override_advice(check: Precondition) -> str:
    if check.waiver:
        return "; or change only the connected HSMs " + waive(check.waiver, "with")
    return "; this change has no override"


def _check_configured_addresses(precondition: Precondition, cluster: Cluster, console: CliConsole) -> Precondition:
    """Check that the host's configuration names exactly the HSMs of the cluster."""
    configured = _configured_addresses(cluster, console)
    mismatch = address_mismatch(cluster.hsms, configured)
    return replace(
        precondition,
        what=f"the configuration on {console.host} matches the cluster's HSMs",
        problem=f"the configuration on {console.host} does not match the cluster's HSMs",
        holds=not mismatch,
        why=mismatch or f"{len(configured)} addresses",
        fix=Command("client configure", console.host, cluster=SAME_CLUSTER),
    )


def _configured_addresses(cluster: Cluster, console: CliConsole) -> set[str]:
    entry = console.configuration().entry_for(cluster.cluster_id)
    if not entry:
        return set()
    return set(entry.addresses)


def _check_no_hsm_changing(precondition: Precondition, cluster: Cluster, _: CliConsole) -> Precondition:
    """Check that no HSM is being added or removed."""
    changing_hsms = [f"{hsm.hsm_id} is {hsm.state}" for hsm in cluster.hsms if not hsm.state.settled]
    return replace(
        precondition,
        what="no HSM is being added or removed",
        problem="an HSM is being added or removed",
        holds=not changing_hsms,
        why=", ".join(changing_hsms) or "according to AWS",
        fix="wait: " + Command("hsm list", cluster=cluster.cluster_id),
    )


_READERS: dict[str, Callable[[Precondition, Cluster, CliConsole], Precondition]] = {
    SafetyCheck.CONNECTED: _check_connected,
    CONFIGURED: _check_configured_addresses,
    NONE_MOVING: _check_no_hsm_changing,
    APPROVED: _check_approval_possible,
}
