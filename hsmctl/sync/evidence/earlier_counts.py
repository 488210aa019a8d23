"""Reads CloudWatch's counts from around the failure of an HSM, however long ago that was."""

from collections.abc import Sequence
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Sample, Samples
from hsmctl.cluster.io.metrics import LONGEST_RETENTION, AwsMetrics
from hsmctl.cluster.rules.count_gaps import FRESH
from hsmctl.connection import Service
from hsmctl.state.rules.observation import NEVER

_MOST_DAYS = 4


class EarlierCounts(Service):
    """Finds the days that matter, and reads only these by the minute."""

    def recent(self, cluster: Cluster, metric: str) -> Samples:
        """Return the recent values of all HSMs."""
        span = self.context.conveniences.counts_span
        return self.use(AwsMetrics).samples(cluster.cluster_id, _hsm_ids(cluster), metric, span)

    def until_last_of(self, cluster: Cluster, hsm_id: str, metric: str, recent: Samples) -> Samples:
        """Return the `recent` values; if those of that HSM have ended, the values around its last."""
        metrics = self.use(AwsMetrics)
        own_samples = recent.get(hsm_id)
        if own_samples and self.clock.now() - own_samples[-1].at <= FRESH:
            return recent
        if not own_samples:
            own_samples = metrics.samples(cluster.cluster_id, [hsm_id], metric, LONGEST_RETENTION).get(hsm_id)
        if not own_samples:
            return recent
        earlier = metrics.samples_of_day(cluster.cluster_id, _hsm_ids(cluster), metric, own_samples[-1].at)
        return {**recent, **{counted_id: values for counted_id, values in earlier.items() if values}}

    def after_last_change(self, cluster: Cluster, hsm_id: str, metric: str, since: datetime) -> Samples:
        """Return the values of all HSMs on the first days on which one changed, from that HSM's last change on."""
        days_by_hsm = self.use(AwsMetrics).days_of_change(cluster.cluster_id, _hsm_ids(cluster), metric, since)
        first_day = max(days_by_hsm[hsm_id], default=NEVER)
        later_days = sorted({day for days in days_by_hsm.values() for day in days if day >= first_day})
        return self._of_days(cluster, metric, later_days[:_MOST_DAYS])

    def changes_since(self, cluster: Cluster, hsm_id: str, metric: str, since: datetime) -> Sequence[Sample] | None:
        """Return enough values of one HSM to show each change since then; None if it changed on too many days."""
        days = self.use(AwsMetrics).days_of_change(cluster.cluster_id, [hsm_id], metric, since)[hsm_id]
        if len(days) > _MOST_DAYS:
            return None
        return [sample for sample in self._of_days(cluster, metric, days).get(hsm_id, ()) if sample.at >= since]

    def is_last_merged(self, cluster: Cluster, hsm_id: str, metric: str, counts: Samples) -> bool:
        """Return whether the HSM's last count is so old that CloudWatch no longer tells the changes around it apart."""
        own_samples = counts.get(hsm_id)
        if not own_samples or self.clock.now() - own_samples[-1].at <= FRESH:
            return False
        return self.use(AwsMetrics).has_merged_changes(cluster.cluster_id, list(counts), metric, own_samples[-1].at)

    def _of_days(self, cluster: Cluster, metric: str, days: Sequence[datetime]) -> Samples:
        samples: dict[str, list[Sample]] = {}
        for day in days:
            samples_of_day = self.use(AwsMetrics).samples_of_day(cluster.cluster_id, _hsm_ids(cluster), metric, day)
            for counted_id, values in samples_of_day.items():
                known = samples.setdefault(counted_id, [])
                known += [sample for sample in values if not known or sample.at > known[-1].at]
        return samples


def _hsm_ids(cluster: Cluster) -> list[str]:
    return [hsm.hsm_id for hsm in cluster.hsms]
