"""Builds the warning for a cluster that is initialized but not yet activated.

In that state anyone who reaches the HSM can set the first admin's password, and so take the cluster over. Commands show
the warning when they end or are interrupted. It is derived from the cluster's state in AWS, or from the steps of an
operation.
"""

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.change.rules.operation import Operation, StepState
from hsmctl.cluster.rules.actions import ClusterAction

_OPEN_STATES = (ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED)
_DANGER = "open to takeover: until it is activated, anyone who reaches its HSM can set the admin's password"


def takeover_warning(cluster: Cluster) -> str:
    """Return the warning for a cluster that is open to takeover; empty for any other cluster.

    A cluster that is restored from a backup gets no warning, because its users come from the backup.
    """
    if cluster.state in _OPEN_STATES and not cluster.source_backup_id:
        return f"{cluster.cluster_id} is {_DANGER}"
    return ""


def leaves_open_to_takeover(operation: Operation) -> bool:
    """Return whether the operation's cluster is, or may be, initialized and not activated.

    That is so if InitializeCluster was, or may have been, called and the activation is not done. An operation that only
    activates began with an initialized cluster, so it leaves the risk until that step is done.
    """
    records = {record.step.action: record for record in operation.steps}
    submission = records.get(ClusterAction.INITIALIZE)
    activation = records.get(ClusterAction.ACTIVATE)
    if activation is not None and activation.state is StepState.DONE:
        return False
    if submission is not None:
        return submission.changed
    return activation is not None


def takeover_warning_after(operation: Operation) -> str:
    """Return the takeover warning for an operation's cluster; empty if there is no risk.

    Only the journal is used, because the operation may have stopped when AWS did not answer.
    """
    if not leaves_open_to_takeover(operation):
        return ""
    deciding_actions = (ClusterAction.INITIALIZE, ClusterAction.ACTIVATE)
    records = (record for record in operation.steps if record.step.action in deciding_actions)
    if any(record.state is StepState.UNCERTAIN for record in records):
        return f"{operation.target} may be {_DANGER}"
    return f"{operation.target} is {_DANGER}"
