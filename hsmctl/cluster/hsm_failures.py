"""Finds out afterwards whether HSMs had failed, also those that AWS has replaced since."""

import logging
from collections.abc import Collection
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.rules.hsm_failure import HealthRecord
from hsmctl.cluster.safety_checks import UNHEALTHY
from hsmctl.connection import Service
from hsmctl.state.rules.noted_rosters import with_noted_rosters
from hsmctl.state.rules.observation import Observation

_logger = logging.getLogger(__name__)


class HsmFailures(Service):
    """Reads old values of CloudWatch."""

    def records(
        self,
        cluster: Cluster,
        hsm_ids: Collection[str],
        at: datetime,
        observations: Collection[Observation],
        deadline: float | None,
    ) -> dict[str, HealthRecord]:
        """Return each HSM's health in the day from `at`; raises HsmctlError if CloudWatch cannot be read."""
        read = partial(self.use(AwsMetrics).samples_of_day, cluster.cluster_id, sorted(hsm_ids), UNHEALTHY, at)
        samples = run_within(read, "CloudWatch", clock=self.clock, deadline=deadline_for_extras(self.clock, deadline))
        roster = with_noted_rosters(self.connection.rosters.of(cluster), observations)
        successor_ids = {old.hsm_id: new.hsm_id for old, new in roster.replacements() if old.hsm_id in hsm_ids}
        log_starts = self._log_starts(cluster.cluster_id, deadline) if successor_ids else {}
        records = {}
        for hsm_id in hsm_ids:
            seen = roster.find(hsm_id)
            replaced_at = log_starts.get(successor_ids.get(hsm_id, ""), at)
            listed_until = max(seen.last_seen if seen else at, replaced_at)
            records[hsm_id] = HealthRecord(
                samples=samples.get(hsm_id, ()),
                listed_until=min(listed_until, at + timedelta(days=1)),
                was_degraded=bool(seen and seen.degraded_at and seen.degraded_at >= at),
            )
        return records

    def _log_starts(self, cluster_id: str, deadline: float | None) -> dict[str, datetime]:
        """Return when each HSM began to log, which dates a replacement that nobody has watched; none if unreadable."""
        read = partial(self.use(AwsAuditLog).stream_starts, cluster_id)
        try:
            return run_within(
                read, "CloudWatch Logs", clock=self.clock, deadline=deadline_for_extras(self.clock, deadline)
            )
        except HsmctlError as error:
            _logger.info("the audit logs were not listed: %s", error)
            return {}
