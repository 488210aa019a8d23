"""CloudWatch's counts of the HSMs over time: how far each HSM is behind the highest count, and since when."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise

from hsmctl.aws.metrics import Sample, Samples

SETTLED = timedelta(minutes=15)
"""How long a difference must last until it is no copy in progress; AWS documents no time."""
FRESH = timedelta(minutes=5)
"""The age up to which counts describe the present."""
_QUIET_CHANGES = 4
"""The most minutes of an hour in which a count of a quiet cluster changes."""

CountsByMinute = Mapping[datetime, int]
"""The counts of one HSM, oldest first."""
Minute = tuple[datetime, Mapping[str, int]]
"""A minute with the count of each HSM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CountGaps:
    """The counts of the newest minute for which every HSM has one."""

    at: datetime
    counts: Mapping[str, int]
    gaps: Mapping[str, int]
    """The highest count minus that of each HSM."""
    since: datetime
    """The first minute with these gaps."""
    before: Mapping[str, int] | None
    """The counts just before that; None if the gaps were there from the first value that was read."""
    steady_since: datetime
    """The gaps have had these sizes since then."""

    @property
    def at_once(self) -> bool:
        """Whether no other gaps were seen just before these."""
        return self.before is None or len(set(self.before.values())) == 1

    def fell(self, hsm_id: str) -> bool:
        """Whether the HSM's count went down when the gaps appeared."""
        return self.before is not None and self.counts[hsm_id] < self.before[hsm_id]


def count_gaps(minutes: Sequence[Minute]) -> CountGaps | None:
    """The gaps in the last of these minutes; None if there is none."""
    if not minutes:
        return None
    at, counts = minutes[-1]
    gaps = behind(counts)
    first = _start_of_last_run([behind(minute_counts) for _, minute_counts in minutes])
    before = None
    if first > 0:
        _, before = minutes[first - 1]
    return CountGaps(
        at=at,
        counts=counts,
        gaps=gaps,
        since=minutes[first][0],
        before=before,
        steady_since=minutes[first][0],
    )


def gap_series(samples: Samples, hsm_ids: Sequence[str]) -> Mapping[str, tuple[Sample, ...]]:
    """The gap of each HSM in every minute for which all have a value, oldest first."""
    minutes = [(at, behind(counts)) for at, counts in common_minutes(by_minute(samples, hsm_ids))]
    return {hsm_id: tuple(Sample(at, gaps[hsm_id]) for at, gaps in minutes) for hsm_id in hsm_ids}


def recent(samples: Samples, now: datetime) -> Samples:
    """The values of the last 15 minutes."""
    return {hsm_id: [sample for sample in values if now - sample.at <= SETTLED] for hsm_id, values in samples.items()}


def latest(samples: Samples) -> Mapping[str, int]:
    """The latest value of each HSM."""
    return {hsm_id: int(values[-1].value) for hsm_id, values in samples.items() if values}


def latest_together(samples: Samples) -> Mapping[str, int]:
    """The values of the last minute that all HSMs with values share; if there is none, the latest of each."""
    latest_counts = latest(samples)
    minutes = common_minutes(by_minute(samples, tuple(latest_counts)))
    if not minutes:
        return latest_counts
    _, counts = minutes[-1]
    return counts


def latest_despite_failures(samples: Samples, failed_ids: Collection[str]) -> Mapping[str, int]:
    """Return `latest_together`, but without the HSMs in `failed_ids` if they hide a change among the others.

    A failed HSM reports nothing, so the last minute that all HSMs share stays the one before its failure.
    """
    all_counts = latest_together(samples)
    working_counts = latest_together({hsm_id: samples[hsm_id] for hsm_id in samples if hsm_id not in failed_ids})
    if not working_counts:
        return all_counts
    counts_before_failure = {hsm_id: all_counts[hsm_id] for hsm_id in working_counts}
    if behind(working_counts) == behind(counts_before_failure):
        return all_counts
    return working_counts


def is_quiet(counts: Iterable[CountsByMinute]) -> bool:
    """Whether the counts change so rarely that the gaps of a single minute mean something."""
    changes = (sum(earlier != later for earlier, later in pairwise(values.values())) for values in counts)
    return max(changes, default=0) <= _QUIET_CHANGES


def odd_ones(counts: Mapping[str, int]) -> str:
    """The counts with their HSMs, rarest count first: `32 on hsm-1; 5,310 on the 2 others`."""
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


def by_minute(samples: Samples, hsm_ids: Sequence[str]) -> Mapping[str, CountsByMinute]:
    """The counts of each of these HSMs."""
    return {hsm_id: {_minute_of(sample): int(sample.value) for sample in samples.get(hsm_id, ())} for hsm_id in hsm_ids}


def common_minutes(counts: Mapping[str, CountsByMinute]) -> list[Minute]:
    """The minutes for which every HSM has a value; values arrive late, and not at once."""
    if not counts:
        return []
    minutes = sorted(set.intersection(*map(set, counts.values())))
    return [(at, {hsm_id: values[at] for hsm_id, values in counts.items()}) for at in minutes]


def behind(counts: Mapping[str, int]) -> Mapping[str, int]:
    """The highest count minus that of each HSM."""
    highest = max(counts.values())
    return {hsm_id: highest - count for hsm_id, count in counts.items()}


def _minute_of(sample: Sample) -> datetime:
    if sample.at.second or sample.at.microsecond:
        return sample.at.replace(second=0, microsecond=0)
    return sample.at


def _start_of_last_run(values: Sequence[object]) -> int:
    """The index from which on all values equal the last one."""
    start = len(values) - 1
    while start > 0 and values[start - 1] == values[-1]:
        start -= 1
    return start
