"""Finds out afterwards whether HSMs had failed, also those that AWS has replaced since."""

from __future__ import annotations

from collections.abc import Collection
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.fanout import run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.rules.hsm_failure import HealthRecord
from hsmctl.cluster.safety_checks import UNHEALTHY
from hsmctl.connection import Service
from hsmctl.state.rules.observation import Observation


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
        roster = self.connection.rosters.of(cluster).with_notes(observations)
        records = {}
        for hsm_id in hsm_ids:
            seen = roster.find(hsm_id)
            records[hsm_id] = HealthRecord(
                samples=samples.get(hsm_id, ()),
                listed_until=min(seen.last_seen, at + timedelta(days=1)) if seen else at,
                was_degraded=bool(seen and seen.degraded_at and seen.degraded_at >= at),
            )
        return records
