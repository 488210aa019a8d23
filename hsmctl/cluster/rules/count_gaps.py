"""Compares the HSMs of a cluster by the counts, such as of keys, that they report to CloudWatch.

The HSMs of a healthy cluster have the same count. An HSM's *gap* is the highest count minus its own: counts of 50, 50
and 47 give gaps of 0, 0 and 3.

The functions here align the samples by minute, and say how large the gaps are and when they began. The sync check and
the safety checks of changes build on them; `lasting_gaps.py` decides whether a gap on a busy cluster means a loss.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise

from hsmctl.aws.metrics import Sample, Samples

SETTLED = timedelta(minutes=15)
"""How long a difference must last before it no longer counts as a copy in progress. AWS documents no time for that."""
FRESH = timedelta(minutes=5)
"""The age up to which counts describe the present."""
_QUIET_CHANGES = 4
"""In how many minutes of an hour a count may change if the cluster is to count as quiet."""

type CountsByMinute = Mapping[datetime, int]
"""The counts of one HSM, oldest first."""
type Minute = tuple[datetime, Mapping[str, int]]
"""A minute with the count of each HSM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CountGaps:
    """The counts and gaps by HSM id in the newest minute, `at`, for which every HSM has a count."""

    at: datetime
    counts: Mapping[str, int]
    gaps: Mapping[str, int]
    """The highest count minus that of each HSM."""
    since: datetime
    """The minute in which these gaps began."""
    before: Mapping[str, int] | None
    """The counts in the minute before `since`; None if the gaps were there from the first value that was read."""
    steady_since: datetime
    """The minute since which the gaps have had their present sizes. `count_gaps` sets it to `since`. The two can differ
    only in the copy that the sync check makes for a busy cluster."""

    @property
    def at_once(self) -> bool:
        """Whether the gaps appeared in one step: before them all counts were equal, or are not known."""
        return self.before is None or len(set(self.before.values())) == 1

    def count_fell(self, hsm_id: str) -> bool:
        """Return whether the HSM's count went down when the gaps appeared."""
        return self.before is not None and self.counts[hsm_id] < self.before[hsm_id]


def count_gaps(minutes: Sequence[Minute]) -> CountGaps | None:
    """Return the gaps in the last of these minutes, which may all be 0; None if there are no minutes."""
    if not minutes:
        return None
    last_minute, counts = minutes[-1]
    gaps = gaps_to_highest(counts)
    run_start = _start_of_last_run([gaps_to_highest(minute_counts) for _, minute_counts in minutes])
    before = None
    if run_start > 0:
        _, before = minutes[run_start - 1]
    return CountGaps(
        at=last_minute,
        counts=counts,
        gaps=gaps,
        since=minutes[run_start][0],
        before=before,
        steady_since=minutes[run_start][0],
    )


def gap_series(samples: Samples, hsm_ids: Sequence[str]) -> Mapping[str, tuple[Sample, ...]]:
    """Return by HSM id its gaps, oldest first. A minute needs a value of every HSM that had reported by then."""
    counts = counts_by_minute(samples, hsm_ids)
    first_minutes = {hsm_id: min(values) for hsm_id, values in counts.items() if values}
    series: dict[str, list[Sample]] = {hsm_id: [] for hsm_id in hsm_ids}
    for minute in sorted({minute for values in counts.values() for minute in values}):
        member_ids = [hsm_id for hsm_id, first in first_minutes.items() if first <= minute]
        has_peers = len(member_ids) >= min(2, len(hsm_ids))
        if has_peers and all(minute in counts[hsm_id] for hsm_id in member_ids):
            for hsm_id, gap in gaps_to_highest({name: counts[name][minute] for name in member_ids}).items():
                series[hsm_id].append(Sample(minute, gap))
    return {hsm_id: tuple(gaps) for hsm_id, gaps in series.items()}


def select_recent(samples: Samples, now: datetime) -> Samples:
    """Return only the samples of the last 15 minutes."""
    return {hsm_id: [sample for sample in values if now - sample.at <= SETTLED] for hsm_id, values in samples.items()}


def latest_hsm_counts(samples: Samples) -> Mapping[str, int]:
    """Return the latest value of each HSM that has one."""
    return {hsm_id: int(values[-1].value) for hsm_id, values in samples.items() if values}


def latest_common_counts(samples: Samples) -> Mapping[str, int]:
    """Return the counts of the last minute that all HSMs with values share.

    If they share no minute, return the latest count of each.
    """
    latest_counts = latest_hsm_counts(samples)
    minutes = common_minutes(counts_by_minute(samples, tuple(latest_counts)))
    if not minutes:
        return latest_counts
    _, counts = minutes[-1]
    return counts


def latest_counts_despite_failures(samples: Samples, failed_ids: Collection[str]) -> Mapping[str, int]:
    """Return `latest_common_counts`, but without the failed HSMs if they hide a change among the others.

    A failed HSM reports nothing, so the last minute that all HSMs share stays the one before its failure. The counts of
    that minute are returned as long as the gaps among the working HSMs are still the same. Once those gaps have
    changed, only the newer counts of the working HSMs are returned.
    """
    all_counts = latest_common_counts(samples)
    working_counts = latest_common_counts({hsm_id: samples[hsm_id] for hsm_id in samples if hsm_id not in failed_ids})
    if not working_counts:
        return all_counts
    counts_before_failure = {hsm_id: all_counts[hsm_id] for hsm_id in working_counts}
    if gaps_to_highest(working_counts) == gaps_to_highest(counts_before_failure):
        return all_counts
    return working_counts


def end_of_copy(samples: Samples, now: datetime, *, is_listed: bool = False) -> datetime | None:
    """Return by when the counts will agree again, if they differ only for as long as a copy may take; else None.

    That takes counts from before that time, and a moment at which they were equal.

    Args:
        is_listed: Whether a listing shows a new key on its way, which the counts may not show yet.
    """
    reporting_ids = latest_hsm_counts(select_recent(samples, now))
    reports = sorted((sample.at, hsm_id, sample.value) for hsm_id in reporting_ids for sample in samples[hsm_id])
    if not reports or now - reports[0][0] <= SETTLED:
        return None
    counted_until = min(samples[hsm_id][-1].at for hsm_id in reporting_ids)
    latest: dict[str, float] = {}
    began = None
    for at, hsm_id, value in reports:
        latest[hsm_id] = value
        if len({*latest.values()}) > 1:
            began = began or at
        elif at <= counted_until:  # a gap has not ended before every HSM is counted again
            began = None
    began = began or (now if is_listed else None)
    if began is None or began - reports[0][0] <= FRESH or counted_until - began >= SETTLED:
        return None
    return max(began + SETTLED, now) + FRESH


def is_quiet(counts: Iterable[CountsByMinute]) -> bool:
    """Return whether the counts change so rarely that the gaps of a single minute are meaningful."""
    changes = (sum(earlier != later for earlier, later in pairwise(values.values())) for values in counts)
    return max(changes, default=0) <= _QUIET_CHANGES


def describe_counts(counts: Mapping[str, int]) -> str:
    """Describe which HSMs have which count, rarest count first: `32 on hsm-1; 5,310 on the 2 others`."""
    holders: dict[int, list[str]] = {}
    for hsm_id, number in sorted(counts.items()):
        holders.setdefault(number, []).append(hsm_id)
    *rare_counts, usual_count = sorted(holders, key=lambda count: (len(holders[count]), count))
    parts = [f"{count:,} on {', '.join(holders[count])}" for count in rare_counts]
    others = holders[usual_count]
    if len(others) == 1:
        parts.append(f"{usual_count:,} on {others[0]}")
    else:
        parts.append(f"{usual_count:,} on the {len(others)} others")
    return "; ".join(parts)


def counts_by_minute(samples: Samples, hsm_ids: Sequence[str]) -> Mapping[str, CountsByMinute]:
    """Return the counts of each of these HSMs, keyed by the minute of the sample."""
    return {hsm_id: {_minute_of(sample): int(sample.value) for sample in samples.get(hsm_id, ())} for hsm_id in hsm_ids}


def common_minutes(counts: Mapping[str, CountsByMinute]) -> list[Minute]:
    """Return the minutes for which every HSM has a value, with the counts, oldest first.

    The newest minutes are often incomplete, because values arrive late and at different times.
    """
    if not counts:
        return []
    minutes = sorted(set.intersection(*map(set, counts.values())))
    return [(minute, {hsm_id: values[minute] for hsm_id, values in counts.items()}) for minute in minutes]


def gaps_to_highest(counts: Mapping[str, int]) -> Mapping[str, int]:
    """Return the gap of each HSM: the highest count minus its own."""
    highest = max(counts.values())
    return {hsm_id: highest - count for hsm_id, count in counts.items()}


def _minute_of(sample: Sample) -> datetime:
    if sample.at.second or sample.at.microsecond:
        return sample.at.replace(second=0, microsecond=0)
    return sample.at


def _start_of_last_run(values: Sequence[object]) -> int:
    """Return the index from which on all values equal the last one."""
    start = len(values) - 1
    while start > 0 and values[start - 1] == values[-1]:
        start -= 1
    return start
