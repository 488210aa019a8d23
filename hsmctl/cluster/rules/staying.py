"""Says which HSMs have failed, and which a cluster can rely on after a removal."""

from __future__ import annotations

from collections.abc import Collection

from hsmctl.aws.cluster import Cluster, Hsm


def failed_hsm_ids(cluster: Cluster, unhealthy: Collection[str]) -> frozenset[str]:
    """Return the HSMs with keys that are DEGRADED, or that CloudWatch reports as `unhealthy`."""
    degraded_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.is_degraded_member}
    return frozenset(degraded_ids | {hsm.hsm_id for hsm in cluster.active_hsms if hsm.hsm_id in unhealthy})


def staying_hsms(cluster: Cluster, leaving: Collection[str], unhealthy: Collection[str]) -> list[Hsm]:
    """Return the HSMs that are ACTIVE, not known to be unhealthy, and not leaving."""
    return [hsm for hsm in cluster.active_hsms if hsm.hsm_id not in leaving and hsm.hsm_id not in unhealthy]
