"""What a kind of step does to keys, access and other people's things. The guards of a plan follow from that."""

from __future__ import annotations

from enum import Flag, auto

from hsmctl.change.rules.interlock import DISCONNECTED_WAIVER, SafetyCheck
from hsmctl.change.rules.plan import Plan, Precondition, Step

IF_READABLE = "if_readable"
"""The name of an input that lets the check of the connections pass if cloudhsm-cli cannot be asked."""
REPAIR = "repair"
"""The name of an input that marks the repair of a user, which needs no connection to DEGRADED HSMs."""


class Impact(Flag):
    """The effects that a `Runner` declares."""

    NONE = 0
    """It reads, waits, adds something, or sets a value that can be set back."""
    THROUGH_CLI = auto()
    """It changes keys, users or policies with cloudhsm-cli, and so only on the HSMs that the host is connected to.
    All must be connected before and after it."""
    THROUGH_LIBRARY = auto()
    """The same with the PKCS#11 library, on a host that need not have cloudhsm-cli."""
    COMPLETABLE = auto()
    """If it misses an HSM, the same command completes it later. So it may be allowed in an outage."""
    REPAIRABLE = auto()
    """If it misses an HSM, `sync check` finds that and says how to finish. So it may be allowed in an outage."""
    FINAL = auto()
    """It cannot be undone. The plan says so, and a person is asked."""
    DELETES = auto()
    """It deletes keys, HSMs or backups, or lets backups expire. A hold refuses it."""
    REPLACES = auto()
    """It overwrites a file, a rule or a policy. The runner's `checks`, or the step itself, read who else uses that."""
    REMOVES_ACCESS = auto()
    """It takes trust or access away. The runner's `checks`, or the step itself, read who depends on that."""


def guards_of(step: Step, impact: Impact, plan: Plan, *, can_finish_later: bool) -> list[Precondition]:
    """Return the guards that a step needs, without results; their readers supply those.

    A guard is about the cluster and the host in the step's inputs `cluster_id` and `host`. Without these it is about
    the plan's cluster, and the first host that answers.
    """
    cluster_id = step.inputs.get("cluster_id") or plan.cluster_id
    if not cluster_id:
        return []
    guards = []
    if Impact.DELETES in impact:
        what = "the cluster is not on hold"
        guards.append(Precondition(key=SafetyCheck.HOLD, what=what, holds=False, inputs={"cluster_id": cluster_id}))
    if impact & (Impact.THROUGH_CLI | Impact.THROUGH_LIBRARY):
        inputs = {"cluster_id": cluster_id, "host": step.inputs.get("host", "")}
        if Impact.THROUGH_LIBRARY in impact:
            inputs[IF_READABLE] = "yes"
        if plan.noun == "user" and any(REPAIR in check.inputs for check in plan.preconditions):
            inputs[REPAIR] = "yes"
        waiver = DISCONNECTED_WAIVER if can_finish_later else ""
        what = "the client host is connected to all HSMs"
        guards.append(Precondition(key=SafetyCheck.CONNECTED, what=what, holds=False, inputs=inputs, waiver=waiver))
    return guards
