"""The last hour of one metric, reduced to the gaps that mean something on a quiet or a busy cluster."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.cluster.rules.count_gaps import (
    SETTLED,
    CountGaps,
    behind,
    by_minute,
    common_minutes,
    count_gaps,
    is_quiet,
)
from hsmctl.cluster.rules.lasting_gaps import gap_trend
from hsmctl.sync.rules.evidence.cluster_evidence import USER_METRIC, ClusterEvidence

_BUSY_MINUTES = 3
"""For how many minutes an HSM of a busy cluster must be behind before it is suspected of lacking a listed key."""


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
        self._minutes = common_minutes({hsm_id: counts[hsm_id] for hsm_id in counts if hsm_id in self._latest})
        self.is_quiet = is_quiet(counts)

    @property
    def latest_gaps(self) -> dict[str, int]:
        """The HSMs that are behind in the latest counts; none if those are of different minutes."""
        if not self._latest or (self._has_series and not self._is_recent):
            return {}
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
        last_minutes = self._minutes[-_BUSY_MINUTES:]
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
