"""Says which HSMs have failed, which show a sign of life, and so which a cluster can rely on after a removal.

    a sound client host reaches every HSM      all live, apart from those that AWS reports as failed
    it misses more than AWS reports            that many more may be dead
    no host is a source                        an HSM lives if it has a recent healthy metric, or has just joined
    no HSM has a recent metric either          there is no source; all count, and the plan says so

A host tells only how many HSMs it reaches. Those that it misses are known by name if their metrics have stopped.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import list_names, pluralize


@dataclass(frozen=True, slots=True)
class HostView:
    """How many HSMs a client host without a fault of its own is connected to."""

    host: str
    connected: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthReports:
    """What CloudWatch has of the health of the ACTIVE HSMs."""

    healthy_ids: frozenset[str] = frozenset()
    """By their last value of the last 15 minutes."""
    unhealthy_ids: frozenset[str] = frozenset()
    stopped_ids: frozenset[str] = frozenset()
    """Those with older values only, while another HSM has recent ones."""
    new_ids: frozenset[str] = frozenset()
    """Those that AWS has just made ACTIVE, and that have no value yet."""
    error: HsmctlError | None = None
    """Why CloudWatch was not read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmLife:
    """The ACTIVE HSMs that cannot be relied on."""

    unhealthy_ids: frozenset[str] = frozenset()
    mute_ids: frozenset[str] = frozenset()
    """Those that have failed without a report: their metrics have stopped, and a host misses just that many."""
    doubtful_ids: frozenset[str] = frozenset()
    """Those that only lack a sign of life."""
    unnamed_count: int = 0
    """How many of the others may be dead too."""
    doubt: str = ""
    """Why there are doubtful or unnamed ones."""
    has_source: bool = True
    error: HsmctlError | None = None
    """Why CloudWatch was not read."""

    @property
    def failed_ids(self) -> frozenset[str]:
        """Those that a repair replaces."""
        return self.unhealthy_ids | self.mute_ids

    @property
    def lifeless_ids(self) -> frozenset[str]:
        """Those that never count as staying."""
        return self.failed_ids | self.doubtful_ids


def judge_life(cluster: Cluster, reports: HealthReports, view: HostView | None) -> HsmLife:
    """Apply the table at the top; `view` is None if no client host is a source."""
    life = HsmLife(unhealthy_ids=reports.unhealthy_ids, error=reports.error)
    if view is None:
        return _by_metrics(cluster, reports, life)
    missed_count = cluster.member_count - view.connected
    unexplained_count = missed_count - len(failed_hsm_ids(cluster, reports.unhealthy_ids))
    stopped_ids = reports.stopped_ids
    if missed_count <= 0 or (unexplained_count <= 0 and not stopped_ids):
        return life
    doubt = f"{view.host} reaches {view.connected} of {pluralize(cluster.member_count, 'HSM')}"
    if len(stopped_ids) > unexplained_count:
        unnamed_count = min(missed_count, len(stopped_ids))
        return replace(life, unnamed_count=unnamed_count, doubt=f"{doubt}, so {unnamed_count} may be dead")
    if len(stopped_ids) == unexplained_count and all(hsm.state.settled for hsm in cluster.hsms):
        return replace(life, mute_ids=stopped_ids)
    return replace(
        life,
        doubtful_ids=stopped_ids,
        unnamed_count=unexplained_count - len(stopped_ids),
        doubt=f"{doubt}, so {unexplained_count} may be dead",
    )


def _by_metrics(cluster: Cluster, reports: HealthReports, life: HsmLife) -> HsmLife:
    reporting_ids = reports.healthy_ids | reports.unhealthy_ids
    if not reporting_ids:
        return replace(life, has_source=False)
    doubtful_ids = frozenset(hsm.hsm_id for hsm in cluster.active_hsms) - reporting_ids - reports.new_ids
    if not doubtful_ids:
        return life
    doubt = f"CloudWatch has no recent metric of {list_names(sorted(doubtful_ids))}"
    return replace(life, doubtful_ids=doubtful_ids, doubt=doubt)


def failed_hsm_ids(cluster: Cluster, unhealthy: Collection[str]) -> frozenset[str]:
    """Return the HSMs with keys that are DEGRADED, or that are ACTIVE and `unhealthy` or mute."""
    degraded_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.is_degraded_member}
    return frozenset(degraded_ids | {hsm.hsm_id for hsm in cluster.active_hsms if hsm.hsm_id in unhealthy})


def staying_hsms(cluster: Cluster, leaving: Collection[str], lifeless: Collection[str]) -> list[Hsm]:
    """Return the HSMs that are ACTIVE, and neither leaving nor `lifeless`. A deletion also allows for unnamed ones."""
    return [hsm for hsm in cluster.active_hsms if hsm.hsm_id not in leaving and hsm.hsm_id not in lifeless]
