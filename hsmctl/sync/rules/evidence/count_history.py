"""The last hour of one metric, reduced to the gaps that mean something on a quiet or a busy cluster."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.cluster.rules.count_gaps import SETTLED, CountGaps, behind, by_minute, common_minutes, count_gaps, is_quiet
from hsmctl.cluster.rules.lasting_gaps import BUSY_MINUTES, gap_trend, present_gaps
from hsmctl.sync.rules.evidence.cluster_evidence import USER_METRIC, ClusterEvidence


class CountHistory:
    """The counts of keys or users of the ACTIVE HSMs. For users, an HSM with more free slots is behind."""

    def __init__(self, evidence: ClusterEvidence, metric: str) -> None:
        self._evidence = evidence
        self._latest = evidence.counts.get(metric, {})
        self._has_series = metric in evidence.series
        counts = by_minute(evidence.series.get(metric, {}), evidence.active)
        if metric == USER_METRIC:
            self._latest = {hsm_id: -slots for hsm_id, slots in self._latest.items()}
            counts = {hsm_id: {at: -slots for at, slots in values.items()} for hsm_id, values in counts.items()}
        self.trend = gap_trend(counts, evidence.at)
        self._counts = {hsm_id: counts[hsm_id] for hsm_id in counts if hsm_id in self._latest}
        self._minutes = common_minutes(self._counts)
        self.is_quiet = is_quiet(counts.values())

    @property
    def latest_gaps(self) -> dict[str, int]:
        """The HSMs that are behind in the latest counts; without a common minute, behind their neighbors."""
        if not self._latest:
            return {}
        if self._has_series and not self._is_recent:
            now = self._evidence.at
            if now is None or not self._counts or not all(self._counts.values()):
                return {}
            return {hsm_id: gap.size for hsm_id, gap in present_gaps(self._counts, now) if gap.size}
        return {hsm_id: gap for hsm_id, gap in behind(self._latest).items() if gap}

    @property
    def _is_recent(self) -> bool:
        now = self._evidence.at
        if not self._minutes or now is None:
            return False
        at, _ = self._minutes[-1]
        return now - at <= SETTLED

    def last_minute(self) -> CountGaps | None:
        """The gaps of the last minute that the HSMs with recent counts share."""
        if self._is_recent:
            return count_gaps(self._minutes)
        return None

    def settled(self) -> CountGaps | None:
        """The gaps without those that come and go; None unless every HSM has a recent count."""
        last = self.last_minute()
        if last is None or last.counts.keys() != {*self._evidence.active}:
            return None
        if self.is_quiet:
            return last
        last_minutes = self._minutes[-BUSY_MINUTES:]
        first_minute, _ = last_minutes[0]
        gaps = dict.fromkeys(last.gaps, 0)
        beginnings = []
        steady_times = []
        for hsm_id in gaps:
            least = min(behind(counts)[hsm_id] for _, counts in last_minutes)
            if lasting := self.trend.lasting.get(hsm_id):
                gaps[hsm_id] = lasting.size
                beginnings.append(lasting.since)
                steady_times.append(lasting.steady_since)
            elif least >= self.trend.smallest:
                gaps[hsm_id] = least
                beginnings.append(first_minute)
                steady_times.append(first_minute)
        since = max(beginnings, default=last.at)
        # That a count fell says nothing where keys are deleted all the time, so the counts before are left out.
        return replace(last, gaps=gaps, since=since, steady_since=max(steady_times, default=last.at), before=None)
