"""An interrupted operation in the journal of a world in memory."""

from support.world import ACCOUNT, NOW, REGION, ZONES, World

from hsmctl.aws.cluster import ClusterState
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import HsmCreation

BEGUN = "01KAT3Y7Q0000000000000000A"
OTHER = "cluster-zzzzzzzzzzz"


def with_operation(world: World, cluster_id: str = OTHER, *, is_resumable: bool = False) -> World:
    """Add an operation to the world's journal that was interrupted in its second step.

    Only a resumable one has the inputs that the engine needs.
    """
    inputs = HsmCreation(zone=ZONES[0], wanted=2, name="hsm_0").stored() if is_resumable else {}
    plan = Plan(
        title=f"add 1 HSM to {cluster_id}",
        region=REGION,
        account=ACCOUNT,
        made_at=NOW,
        cluster_id=cluster_id,
        preconditions=(Precondition(what="no HSM is being added or removed", holds=True),),
        steps=(
            Step(
                action=ClusterAction.CREATE_HSM,
                says="create an HSM",
                inputs=inputs,
                states=frozenset({ClusterState.ACTIVE}),
            ),
            Step(action=ClusterAction.WAIT_HSM, says="wait until it is ACTIVE", effect=Effect.WAIT, inputs=inputs),
        ),
    )
    journal = world.journal
    journal.append("operation-started", {"operation": BEGUN, "plan": plan, "caller": "arn:aws:iam::1:user/ops"})
    journal.append("step-started", {"operation": BEGUN, "number": 1, "before": {}})
    journal.append("step-done", {"operation": BEGUN, "number": 1, "found": {"hsm_0": "hsm-new00000000"}})
    journal.append("step-started", {"operation": BEGUN, "number": 2, "before": {}})
    journal.append("step-failed", {"operation": BEGUN, "number": 2, "error": "no answer", "certain": False})
    return world
