"""Reads what a running change would leave behind if it were stopped now."""

from typing import NamedTuple

from hsmctl.app.plans import leaves_behind, playbook_of
from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection
from hsmctl.screens.state.facts.running_change import RunningChange


class StopEffects(NamedTuple):
    """What the operator should know before stopping a change."""

    risk: str = ""
    """A sentence about a danger, such as a cluster that anybody can activate."""
    billed: tuple[str, ...] = ()
    """What the change has bought, each with its cost."""
    is_ordering: bool = False
    """Whether its present step orders an HSM, which a stop does not take back."""
    is_held: bool = False
    error: HsmctlError | None = None
    """Why the effects are unknown."""


def read_stop_effects(connection: Connection, run: RunningChange) -> StopEffects:
    """Read the journal and the holds. A change that the journal does not have yet has bought nothing."""
    effects = StopEffects()
    try:
        if run.operation_id:
            operation = connection.operations.find(run.operation_id)
            things = leaves_behind(connection, operation, ask_aws=False)
            effects = StopEffects(
                risk=playbook_of(connection, run.plan.noun).risk(operation),
                billed=tuple(f"{thing.says} ({thing.cost})" for thing in things if thing.is_billed),
                is_ordering=any(step.action == ClusterAction.CREATE_HSM for step in run.plan.steps[run.done :][:1]),
            )
        return effects._replace(is_held=any(hold.cluster_id == run.plan.cluster_id for hold in connection.holds.all()))
    except HsmctlError as error:
        return effects._replace(error=error)
