"""Finds out which HSMs are behind in CloudWatch's recent counts of keys or users.

On a quiet cluster one minute's gaps are meaningful. On a busy cluster, whose counts change all the time, new keys cause
gaps that come and go, so only those that persist count. The rules use the gaps to name the HSM that lacks a key or
user, and to report losses that no listing shows.
"""

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.cluster.rules.count_gaps import (
    SETTLED,
    CountGaps,
    common_minutes,
    count_gaps,
    counts_by_minute,
    describe_counts,
    gaps_to_highest,
    is_quiet,
)
from hsmctl.cluster.rules.lasting_gaps import BUSY_MINUTES, gap_trend, present_gaps
from hsmctl.sync.rules.evidence.cluster_evidence import USER_METRIC, ClusterEvidence


class CountHistory:
    """The counts of one metric on the ACTIVE HSMs that are not silent, minute by minute.

    The metric for users is the number of free slots. It is negated, so that a lower count always means "behind".

    `_latest` has the newest count of each HSM by its id, and `_counts` the counts of these HSMs by minute. CloudWatch's
    values arrive at different times, so only some minutes have a count for every HSM. `_minutes` lists these common
    minutes as (minute, counts by HSM id), oldest first. `evidence.at` is taken as the current time.
    """

    def __init__(self, evidence: ClusterEvidence, metric: str) -> None:
        self._evidence = evidence
        self._metric = metric
        self._latest = evidence.compared_counts(metric)
        self._has_series = metric in evidence.series
        counts = counts_by_minute(evidence.series.get(metric, {}), evidence.compared)
        if metric == USER_METRIC:
            self._latest = {hsm_id: -slots for hsm_id, slots in self._latest.items()}
            counts = {hsm_id: {minute: -slots for minute, slots in values.items()} for hsm_id, values in counts.items()}
        self.trend = gap_trend(counts, evidence.at)
        self._counts = {hsm_id: counts[hsm_id] for hsm_id in counts if hsm_id in self._latest}
        self._minutes = common_minutes(self._counts)
        self.is_quiet = is_quiet(counts.values())

    @property
    def latest_gaps(self) -> dict[str, int]:
        """The gap of each HSM that is behind in the latest counts, by HSM id.

        Normally the newest counts are compared. But if the history shows that the HSMs have no recent minute in common,
        those counts are from different times, and keys created in between would look like a gap. `present_gaps` then
        compares each count with the other HSM's values before and after it. That needs the current time and a history
        for every HSM; without them no gap is reported.
        """
        if not self._latest:
            return {}
        if self._has_series and not self._has_recent_common_minute:
            now = self._evidence.at
            if now is None or not self._counts or not all(self._counts.values()):
                return {}
            return {hsm_id: gap.size for hsm_id, gap in present_gaps(self._counts, now) if gap.size}
        return self._gaps_in_newest_counts

    def describe_gaps(self, gaps: Mapping[str, int], verb: str) -> str:
        """Quote the newest counts if they show exactly these gaps; otherwise say about how far each HSM is behind.

        The newest counts are added if they show a further loss, which has not lasted yet.
        """
        newest_gaps = self._gaps_in_newest_counts
        if self._latest and gaps == newest_gaps:
            return describe_counts(self._evidence.compared_counts(self._metric))
        direction = "behind"
        if self._metric == USER_METRIC:  # an HSM that lacks users has more free slots
            verb = "has"
            direction = "more"
        says = "; ".join(f"{hsm_id} {verb} about {size:,} {direction}" for hsm_id, size in sorted(gaps.items()))
        if any(gap - gaps.get(hsm_id, 0) >= self.trend.smallest for hsm_id, gap in newest_gaps.items()):
            says += f" (newest counts: {describe_counts(self._evidence.compared_counts(self._metric))})"
        return says

    @property
    def _gaps_in_newest_counts(self) -> dict[str, int]:
        return {hsm_id: gap for hsm_id, gap in gaps_to_highest(self._latest).items() if gap}

    @property
    def _has_recent_common_minute(self) -> bool:
        """Whether the HSMs have counts for a common minute within the last 15 minutes."""
        now = self._evidence.at
        if not self._minutes or now is None:
            return False
        last_minute, _ = self._minutes[-1]
        return now - last_minute <= SETTLED

    def last_minute(self) -> CountGaps | None:
        """Return the gaps of the last minute for which the HSMs have counts in common; None if it is not recent."""
        if self._has_recent_common_minute:
            return count_gaps(self._minutes)
        return None

    def persistent_gaps(self) -> CountGaps | None:
        """Return the gaps without those that come and go; None unless every HSM has a recent count.

        On a quiet cluster these are the gaps of the last minute. On a busy one, an HSM keeps its lasting gap, which is
        the least by which it was behind in the last 15 minutes. Without one, it keeps its smallest gap of the last
        three minutes, if that reaches `trend.smallest` and so stands out from the usual fluctuation. For example, gaps
        of 3, 0 and 2 count as 0.

        In the result, `since` is when the newest of these gaps began, and `steady_since` the time since which none was
        smaller than it is now.
        """
        last_gaps = self.last_minute()
        if last_gaps is None or last_gaps.counts.keys() != {*self._evidence.compared}:
            return None
        if self.is_quiet:
            return last_gaps
        last_minutes = self._minutes[-BUSY_MINUTES:]
        first_minute, _ = last_minutes[0]
        gaps = dict.fromkeys(last_gaps.gaps, 0)
        beginnings = []
        steady_times = []
        for hsm_id in gaps:
            smallest_gap = min(gaps_to_highest(counts)[hsm_id] for _, counts in last_minutes)
            if lasting_gap := self.trend.lasting.get(hsm_id):
                gaps[hsm_id] = lasting_gap.size
                beginnings.append(lasting_gap.since)
                steady_times.append(lasting_gap.steady_since)
            elif smallest_gap >= self.trend.smallest:
                gaps[hsm_id] = smallest_gap
                beginnings.append(first_minute)
                steady_times.append(first_minute)
        since = max(beginnings, default=last_gaps.at)
        # Drop the counts from before the gaps: a fall means nothing where keys are deleted all the time.
        return replace(
            last_gaps, gaps=gaps, since=since, steady_since=max(steady_times, default=last_gaps.at), before=None
        )
