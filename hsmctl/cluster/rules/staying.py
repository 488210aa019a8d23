"""Says which HSMs have failed, which show a sign of life, and so which a cluster can rely on after a removal.

    a sound client host reaches every HSM      all live, apart from those that AWS reports as failed
    it misses more than AWS reports            that many more may be dead, but none with a healthy metric since the miss
    no host is a source                        an HSM lives if it has a recent healthy metric, or has just joined
    no HSM has a recent metric either          there is no source; all count, and the plan says so

A host tells only how many HSMs it reaches. Those that it misses are known by name if their metrics have stopped.
A plan cannot wait for a metric, so `expect_life` says when it may count on one. Its deletion then waits.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.state.rules.observation import NEVER


@dataclass(frozen=True, slots=True)
class HostView:
    """How many HSMs a client host without a known fault of its own is connected to."""

    host: str
    connected: int
    since: datetime | None = None
    """When a deletion first found it so; None for a plan."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthReports:
    """What CloudWatch has of the health of the ACTIVE HSMs."""

    healthy_at: Mapping[str, datetime] = field(default_factory=dict)
    """For each HSM whose last value of the last 15 minutes is healthy, when the minute of that value began."""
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
    missed_at: datetime | None = None
    """Set if a metric from after that time can still rule out the unnamed ones."""
    living_ids: frozenset[str] = frozenset()
    """Those that have such a metric."""
    expectation: str = ""
    """What does not answer, if a plan counts on metrics that are still to come."""
    has_source: bool = True
    reported_at: datetime | None = None
    """Set if only metrics tell: the minute of the newest healthy one, or NEVER while new HSMs have none yet."""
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
    if len(stopped_ids) > unexplained_count:
        return _with_doubt(cluster, view, life, min(missed_count, len(stopped_ids)))
    if len(stopped_ids) == unexplained_count and all(hsm.state.settled for hsm in cluster.hsms):
        return replace(life, mute_ids=stopped_ids)
    life = replace(life, doubtful_ids=stopped_ids)
    living_ids = {hsm_id for hsm_id, at in reports.healthy_at.items() if view.since and at >= view.since}
    unproved_count = len(staying_hsms(cluster, living_ids, life.lifeless_ids))
    unnamed_count = min(unexplained_count - len(stopped_ids), unproved_count)
    if unnamed_count and reports.healthy_at:
        life = replace(life, missed_at=view.since, living_ids=frozenset(living_ids))
    return _with_doubt(cluster, view, life, unnamed_count)


def expect_life(
    cluster: Cluster, reports: HealthReports, view: HostView, life: HsmLife, open_ids: Collection[str]
) -> HsmLife:
    """Return the life on which a plan may count, because the host is probably at fault.

    That covers an HSM whose recent metrics are healthy, if the host reaches no HSM at all or has it among the
    `open_ids`, to which it gets a connection.
    """
    expected_ids = {hsm_id for hsm_id in reports.healthy_at if not view.connected or hsm_id in open_ids}
    unexpected_count = len(staying_hsms(cluster, expected_ids, life.lifeless_ids))
    if unexpected_count >= life.unnamed_count:
        return life
    missed = f"{cluster.member_count - view.connected} of {cluster.member_count} HSMs" if view.connected else "any HSM"
    expectation = f"{view.host} does not connect to {missed}"
    return _with_doubt(cluster, view, replace(life, expectation=expectation), unexpected_count)


def _with_doubt(cluster: Cluster, view: HostView, life: HsmLife, unnamed_count: int) -> HsmLife:
    doubt = ""
    if count := unnamed_count + len(life.doubtful_ids):
        doubt = f"{view.host} reaches {view.connected} of {pluralize(cluster.member_count, 'HSM')}"
        doubt += f", so {count} may be dead"
    return replace(life, unnamed_count=unnamed_count, doubt=doubt)


def _by_metrics(cluster: Cluster, reports: HealthReports, life: HsmLife) -> HsmLife:
    reporting_ids = reports.unhealthy_ids.union(reports.healthy_at)
    if not reporting_ids:
        return replace(life, has_source=False, reported_at=NEVER if reports.new_ids else None)
    life = replace(life, reported_at=max(reports.healthy_at.values(), default=NEVER))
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
