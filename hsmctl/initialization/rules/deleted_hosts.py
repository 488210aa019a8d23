"""Decides whether the client hosts of a deleted cluster are free for another one.

They wait for the restore. If they were pointed at a cluster without the keys, every check would pass again. So they are
free only for a restore, or if an operator has retired their cluster with `cluster delete` (`retired_ids`).
"""

from collections.abc import Sequence

from hsmctl.aws.cluster import Cluster, ClusterState


def may_restore(cluster: Cluster, deleted_id: str, clusters: Sequence[Cluster]) -> bool:
    """Return whether the cluster is a restore that can have the keys of the deleted one.

    All copies of a cluster have its certificate, so only two different certificates rule that out.
    """
    listed = (other for other in clusters if other.cluster_id == deleted_id and other.state is ClusterState.DELETED)
    certificates = {other.certificates.cluster for other in (cluster, *listed) if other.certificates.cluster}
    return bool(cluster.source_backup_id) and len(certificates) <= 1
