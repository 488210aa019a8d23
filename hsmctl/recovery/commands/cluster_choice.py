"""The cluster that a command about recovery is about."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster
from hsmctl.connection import Connection
from hsmctl.status.rules.drill_leftovers import TAG


def lasting_cluster(connection: Connection, cluster_id: str | None) -> Cluster:
    """The cluster with this id, or the only one that is not the temporary cluster of a drill."""
    lasting = [] if cluster_id else [each for each in connection.account.clusters() if TAG not in each.tags]
    if len(lasting) == 1:
        return lasting[0]
    return connection.account.only(cluster_id)
