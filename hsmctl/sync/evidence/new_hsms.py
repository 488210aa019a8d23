"""Decides which HSMs are so new that no check may fail because CloudWatch has no values for them.

DescribeClusters does not say when an HSM was created. The roster and hsmctl's journal may know. A machine that knows
nothing asks AWS, which costs requests: CloudTrail has the HSMs that somebody has ordered, and the audit logs and the
metrics show that AWS has replaced one. Finding a new audit log needs `logs:DescribeLogStreams`.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.safety_checks import UNHEALTHY
from hsmctl.connection import Connection
from hsmctl.state.rules.roster import FIRST_METRICS
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.arrivals import recent_arrivals, seen_before, successors_by_metrics


def new_hsms(
    connection: Connection, situation: Situation, hsm_ids: Collection[str], deadline: float | None
) -> frozenset[str]:
    """Return those of the HSMs that are known to have been ordered, or to have joined, within `FIRST_METRICS`."""
    since = situation.now - FIRST_METRICS
    new_ids = recent_arrivals(situation.roster, situation.observations, hsm_ids, situation.now)
    new_ids.update(purchase.hsm_id for purchase in situation.purchases if purchase.began >= since)

    def ask(source: str, read: Callable[[], set[str]]) -> None:
        with suppress(HsmctlError):
            new_ids.update(run_within(read, source, clock=connection.clock, deadline=deadline))

    if not new_ids.issuperset(hsm_ids):
        ask("CloudTrail", partial(_ordered_ids, connection, situation))
    if undated_ids := {*hsm_ids} - new_ids - seen_before(situation.roster, since):
        ask("CloudWatch", partial(_successor_ids, connection, situation, undated_ids))
    return frozenset(new_ids.intersection(hsm_ids))


def _ordered_ids(connection: Connection, situation: Situation) -> set[str]:
    lookup = connection.use(AwsCloudTrail).operation_events("CreateHsm", situation.now - FIRST_METRICS, situation.now)
    return {name for event in lookup.events if not event.error for name in event.mentions}


def _successor_ids(connection: Connection, situation: Situation, hsm_ids: set[str]) -> set[str]:
    """Return those of the HSMs without metrics that have just taken the place of another."""
    cluster = situation.cluster
    log_starts = connection.use(AwsAuditLog).stream_starts(cluster.cluster_id)
    listed_ids = {hsm.hsm_id for hsm in cluster.active_hsms}
    former_ids = {*log_starts, *(seen.hsm_id for seen in situation.roster.hsms)} - listed_ids - {cluster.cluster_id}
    if not former_ids:
        return set()
    read = connection.use(AwsMetrics).samples
    health = read(cluster.cluster_id, sorted(former_ids | hsm_ids), UNHEALTHY, 2 * FIRST_METRICS)
    return successors_by_metrics(hsm_ids, log_starts, health, situation.now)
