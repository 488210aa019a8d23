"""Tells a cluster that an operator has retired from one that was lost."""

from collections.abc import Iterable

from hsmctl.change.rules.operation import Operation
from hsmctl.cluster.rules.actions import ClusterAction


def retired_ids(operations: Iterable[Operation]) -> set[str]:
    """Return the clusters for which `cluster delete` has sent the deletion."""
    return {
        operation.target
        for operation in operations
        if operation.plan.noun == "cluster"
        and any(record.changed and record.step.action == ClusterAction.DELETE_CLUSTER for record in operation.steps)
    }
