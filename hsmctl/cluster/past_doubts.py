"""Reads the key counts and audit logs of the last two weeks, to tell whether they put an HSM in doubt."""

from collections.abc import Collection
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Sample, Samples
from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.metrics import LONGEST_RETENTION, AwsMetrics
from hsmctl.cluster.rules.audit_log import CREATES
from hsmctl.cluster.rules.count_gaps import FRESH
from hsmctl.cluster.rules.log_search import LogSearch
from hsmctl.cluster.rules.past_doubts import DOUBTS_LAST, Rise, past_doubt
from hsmctl.cluster.safety_checks import KEY_COUNT_METRIC
from hsmctl.cluster.successors import Successors
from hsmctl.connection import Service
from hsmctl.state.rules.observation import NEVER

_NEW_KEYS = LogSearch(any_of=tuple(sorted(CREATES)))


class PastDoubt(NamedTuple):
    """What has put an HSM in doubt."""

    says: str = ""
    """Words to follow its id; empty if nothing has."""
    awaits_logs: bool = False
    """Whether it is forgiven unless audit logs that are still on their way show a new key."""


class PastDoubts(Service):
    """A cluster whose key counts have not changed costs two small requests."""

    def find(
        self, cluster: Cluster, cleared_at: dict[str, datetime], staying_ids: Collection[str]
    ) -> dict[str, PastDoubt]:
        """Compare HSMs with those that stay; raise if CloudWatch's counts cannot be read.

        Args:
            cleared_at: For each HSM to be judged, when a listing of all keys has last ended its doubts.
        """
        samples = self._counts(cluster, cleared_at)
        return {
            hsm_id: self._judge(cluster, _since(samples, since), hsm_id, {*staying_ids} - {hsm_id})
            for hsm_id, since in cleared_at.items()
        }

    def doubted_ids(self, cluster: Cluster) -> set[str]:
        """Return the ACTIVE HSMs that are in doubt beside all others. It only guides a choice, and raises nothing."""
        active_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        with suppress(HsmctlError):
            doubts = self.find(cluster, dict.fromkeys(active_ids, self.clock.now() - DOUBTS_LAST), active_ids)
            return {hsm_id for hsm_id, doubt in doubts.items() if doubt.says}
        return set()

    def reaches_back_to(self, cluster: Cluster, hsm_id: str, moment: datetime) -> bool:
        """Return whether `find` sees a count of this HSM from before that moment; raise if none can be read."""
        metrics = self.use(AwsMetrics)
        since = self.clock.now() - DOUBTS_LAST
        daily = metrics.samples(cluster.cluster_id, [hsm_id], KEY_COUNT_METRIC, DOUBTS_LAST).get(hsm_id, ())
        first_day = max([since, *(sample.at for sample in daily[:1])])
        counts = metrics.samples_of_day(cluster.cluster_id, [hsm_id], KEY_COUNT_METRIC, first_day).get(hsm_id, ())
        return any(since <= sample.at < moment for sample in counts)

    def is_counted_since(self, cluster: Cluster, hsm_id: str, moment: datetime) -> bool:
        """Return whether an HSM, also a former one, may have sent a count since then; raise if none can be read."""
        if self.clock.now() - moment > LONGEST_RETENTION:
            return True
        metrics = self.use(AwsMetrics)
        daily = metrics.samples(cluster.cluster_id, [hsm_id], KEY_COUNT_METRIC, self.clock.now() - moment)
        last_day = max([moment, *(sample.at for sample in daily.get(hsm_id, ()))])
        counts = metrics.samples_of_day(cluster.cluster_id, [hsm_id], KEY_COUNT_METRIC, last_day).get(hsm_id, ())
        return any(sample.at > moment for sample in counts)

    def _judge(self, cluster: Cluster, samples: Samples, hsm_id: str, other_ids: Collection[str]) -> PastDoubt:
        judge = partial(past_doubt, samples, hsm_id, other_ids)
        if says := judge(partial(self._is_copy, cluster.cluster_id)):
            return PastDoubt(says)
        logged_until = self.clock.now() - FRESH
        says = judge(lambda rise: rise.end <= logged_until) if self.context.conveniences.late_counts else ""
        return PastDoubt(says, awaits_logs=bool(says))

    def _counts(self, cluster: Cluster, cleared_at: dict[str, datetime]) -> Samples:
        """Read the days on which a count changed. An absence can be longer, so read each HSM's first and last too."""
        metrics = self.use(AwsMetrics)
        cluster_id = cluster.cluster_id
        hsm_ids = [*(hsm.hsm_id for hsm in cluster.hsms), *self._former_ids(cluster, cleared_at)]
        now = self.clock.now()
        since = max(now - DOUBTS_LAST, min(cleared_at.values()))
        changes = metrics.days_of_change(cluster_id, hsm_ids, KEY_COUNT_METRIC, since)
        days = {day for own_days in changes.values() for day in own_days}
        if not days:
            return {}
        daily = metrics.samples(cluster_id, hsm_ids, KEY_COUNT_METRIC, DOUBTS_LAST)
        first_change = min(days)
        days.update(max(values[0].at, since) for values in daily.values() if values and values[0].at < first_change)
        answers = [metrics.samples_of_day(cluster_id, hsm_ids, KEY_COUNT_METRIC, day) for day in sorted(days)]
        answers.append(metrics.samples(cluster_id, hsm_ids, KEY_COUNT_METRIC, self.context.conveniences.counts_span))
        samples: dict[str, list[Sample]] = {hsm_id: [] for hsm_id in hsm_ids}
        for answer in answers:
            for hsm_id, values in answer.items():
                known = samples[hsm_id]
                known += [sample for sample in values if not known or sample.at > known[-1].at]
        return _since(samples, since)

    def _former_ids(self, cluster: Cluster, judged_ids: Collection[str]) -> list[str]:
        """Return the HSMs that have left, and were last seen after one of these had been ordered."""
        roster = self.use(Successors).roster(cluster)
        present_ids = {hsm.hsm_id for hsm in cluster.hsms}
        joined = (seen.joined_after or NEVER for seen in roster.hsms if seen.hsm_id in judged_ids)
        since = min(joined, default=NEVER)
        return [seen.hsm_id for seen in roster.hsms if seen.hsm_id not in present_ids and seen.last_seen >= since]

    def _is_copy(self, cluster_id: str, rise: Rise) -> bool:
        """Return whether the logs of that time can be read and are still kept, and show no new key."""
        logs = self.use(AwsAuditLog)
        first_at = rise.away_since or rise.start
        try:
            starts = logs.stream_starts(cluster_id)
            pages = [
                logs.entries(
                    cluster_id, stream, first_at if stream in rise.away_ids else rise.start, rise.end, search=_NEW_KEYS
                )
                for stream in logs.streams(cluster_id, first_at)
            ]
        except HsmctlError:
            return False
        is_kept = any(start <= first_at for start in starts.values())
        is_whole = is_kept and not any(page.cut_at or page.unreadable for page in pages)
        return is_whole and not any(entry.opcode in CREATES for page in pages for entry in page.entries)


def _since(samples: Samples, since: datetime) -> Samples:
    return {hsm_id: [sample for sample in values if sample.at >= since] for hsm_id, values in samples.items()}
