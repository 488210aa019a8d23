"""From its initialization until its activation, anyone who reaches the HSM can take a cluster over."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.change.rules.operation import Operation, StepState
from hsmctl.cluster.rules.actions import ClusterAction

_OPEN_STATES = (ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED)
_DANGER = "open to takeover: until it is activated, anyone who reaches its HSM can set the admin's password"


def risk_of(cluster: Cluster) -> str:
    """The sentence about a cluster that is open to takeover; empty for any other."""
    if cluster.state in _OPEN_STATES and not cluster.source_backup_id:
        return f"{cluster.cluster_id} is {_DANGER}"
    return ""


def leaves_open(operation: Operation) -> bool:
    """Whether the operation's cluster is, or may be, initialized and not activated."""
    records = {record.step.action: record for record in operation.steps}
    submission = records.get(ClusterAction.INITIALIZE)
    activation = records.get(ClusterAction.ACTIVATE)
    if activation is not None and activation.state is StepState.DONE:
        return False
    if submission is not None:
        return submission.changed
    return activation is not None


def risk_after(operation: Operation) -> str:
    """The same sentence by the journal alone, because AWS may be what did not answer."""
    if not leaves_open(operation):
        return ""
    deciding_actions = (ClusterAction.INITIALIZE, ClusterAction.ACTIVATE)
    records = (record for record in operation.steps if record.step.action in deciding_actions)
    if any(record.state is StepState.UNCERTAIN for record in records):
        return f"{operation.target} may be {_DANGER}"
    return f"{operation.target} is {_DANGER}"
