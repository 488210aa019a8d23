"""What a kind of step does to keys, access and other people's things. The guards of a plan follow from that."""

from dataclasses import dataclass
from enum import Flag, auto

from hsmctl.base.command import Command
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import DISCONNECTED_WAIVER, SafetyCheck
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepAccess

MISSES_HSM = "misses_hsm"
"""The name of a final result that marks a change which may not have reached every HSM."""
REPEAT = "run the same command again"


class Impact(Flag):
    """The effects that an `Action` declares."""

    NONE = 0
    """It reads, waits, adds something, or sets a value that can be set back."""
    THROUGH_CLI = auto()
    """It changes keys, users or policies with cloudhsm-cli, and so only on the HSMs that the host is connected to.
    All must be connected before and after it."""
    THROUGH_LIBRARY = auto()
    """The same with the PKCS#11 library, on a host that need not have cloudhsm-cli."""
    FINAL = auto()
    """It cannot be undone. The plan says so, and a person is asked."""
    DELETES = auto()
    """It deletes keys, HSMs or backups, or lets backups expire. A hold refuses it."""
    REPLACES = auto()
    """It overwrites a file, a rule or a policy. The action's `checks` read who else uses that, if no planner did."""
    REMOVES_ACCESS = auto()
    """It takes trust or access away. The action's `checks` read who depends on that, if no planner did."""


THROUGH_HOST = Impact.THROUGH_CLI | Impact.THROUGH_LIBRARY
AFFECTS_OTHERS = Impact.REPLACES | Impact.REMOVES_ACCESS


@dataclass(frozen=True, kw_only=True)
class GuardInputs(Inputs):
    """What a guard is about."""

    cluster_id: str = ""
    host: str | None = None
    if_readable: bool = False
    """Whether the check of the connections passes if cloudhsm-cli cannot be asked."""
    repair: bool = False
    """Whether a user is repaired, which needs no connection to DEGRADED HSMs."""


@dataclass(frozen=True, kw_only=True)
class HoldTerms(Inputs):
    """The inputs by which a step that deletes narrows its guard of the hold."""

    own_hold: str | None = None
    """The `identity` of the one hold that the step passes."""
    stops_only_step: str | None = None
    """Set if the steps before it are too urgent to be refused for a hold."""


def finish_by_sync_check(plan: Plan) -> str:
    """Return the advice for a change whose absence from an HSM a check finds, and prints the repair for."""
    return Command("sync check", cluster=plan.cluster_id)


def is_user_repair(plan: Plan) -> bool:
    """Return whether a plan unlocks or repairs a user."""
    return plan.noun == "user" and any(GuardInputs.of(check.inputs).repair for check in plan.preconditions)


def guards_of(step: Step, impact: Impact, plan: Plan, *, can_finish_later: bool) -> list[Precondition]:
    """Return the guards that a step needs, without results; their readers supply those.

    If the step names no cluster and host, a guard is about the plan's cluster, and the first host that answers.
    """
    access = StepAccess.of(step.inputs)
    cluster_id = access.cluster_id or plan.cluster_id
    if not cluster_id:
        return []
    guards = []
    if Impact.DELETES in impact:
        what = "the cluster is not on hold"
        inputs = GuardInputs(cluster_id=cluster_id).stored() | HoldTerms.of(step.inputs).stored()
        guards.append(Precondition(key=SafetyCheck.HOLD, what=what, holds=False, inputs=inputs))
    if impact & THROUGH_HOST:
        if_readable = Impact.THROUGH_LIBRARY in impact
        inputs = GuardInputs(
            cluster_id=cluster_id, host=access.host, if_readable=if_readable, repair=is_user_repair(plan)
        ).stored()
        waiver = DISCONNECTED_WAIVER if can_finish_later else ""
        what = "the client host is connected to all HSMs"
        guards.append(Precondition(key=SafetyCheck.CONNECTED, what=what, holds=False, inputs=inputs, waiver=waiver))
    return guards
