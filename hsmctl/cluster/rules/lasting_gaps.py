"""Which HSMs have been behind the fullest one for 15 minutes, while applications create and delete keys.

Only values of the same minute are compared. Even those differ on a healthy cluster: a key can be on its way, and AWS
does not say that it counts all HSMs at the same second. Such gaps come and go, and the gap of a lost key stays. So the
gap must stay above what its own movement from minute to minute, and the growth of the cluster, can explain.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import pairwise
from math import sqrt

from hsmctl.cluster.rules.count_gaps import SETTLED, CountsByMinute

_MINUTE = timedelta(minutes=1)
_PERIOD = SETTLED // _MINUTE
"""The number of values in the time for which a gap must last."""
_FEWEST_VALUES = 8
"""How many of these must have arrived while the counts change."""
_NEIGHBORS = 7
"""A gap is the median of so many values."""
_LONGEST_DELAY = 3
"""The most minutes of growth by which a healthy HSM is taken to be behind."""
_ALARM_DEVIATIONS = 2.0
"""By how many standard deviations of its movement a gap must exceed what growth explains."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LastingGap:
    """How far one HSM is behind."""

    size: int
    """The least by which it was behind in the last 15 minutes."""
    since: datetime
    """The first minute of the gap."""
    steady_since: datetime
    """The gap has not been smaller than its size since then."""
    is_single_minute: bool = False
    """Whether the counts of one minute are all that can be compared."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GapTrend:
    """What the counts show over time."""

    lasting: Mapping[str, LastingGap] = field(default_factory=dict)
    """By HSM."""
    smallest: int = 1
    """The smallest loss that these counts would show."""


def gap_trend(counts: Mapping[str, CountsByMinute], now: datetime | None) -> GapTrend:
    """Compare each HSM with the fullest one."""
    counts = {hsm_id: values for hsm_id, values in counts.items() if values}
    if len(counts) < 2:
        return GapTrend()
    fullest = counts.pop(_fullest(counts))
    growth = _Growth(fullest)
    comparisons = {hsm_id: _Comparison(fullest, values, growth) for hsm_id, values in counts.items()}
    overshoots = sum(comparison.overshoots for comparison in comparisons.values())
    now = now or max(fullest)
    lasting = {}
    for hsm_id, comparison in comparisons.items():
        if gap := comparison.lasting_gap(now, overshoots):
            lasting[hsm_id] = gap
    return GapTrend(lasting=lasting, smallest=max(comparison.smallest_loss for comparison in comparisons.values()))


def _fullest(counts: Mapping[str, CountsByMinute]) -> str:
    """The HSM that was least behind recently, among those that have been counted for long enough."""
    recent_minutes = sorted({minute for values in counts.values() for minute in values})[-_PERIOD:]
    highest = {
        minute: max(values[minute] for values in counts.values() if minute in values) for minute in recent_minutes
    }
    ranks = {}
    for hsm_id, values in counts.items():
        gaps = [count - values[minute] for minute, count in highest.items() if minute in values]
        if gaps:
            has_few_values = len(gaps) < _FEWEST_VALUES or min(values) > recent_minutes[0]
            is_passed_over = has_few_values and len(recent_minutes) == _PERIOD
            ranks[hsm_id] = (is_passed_over, sum(gaps) / len(gaps), -len(values))
    return min(ranks, key=ranks.__getitem__)


class _Growth:
    """How the count of one HSM changes from minute to minute."""

    def __init__(self, counts: CountsByMinute) -> None:
        minutes = pairwise(counts.items())
        changes = [(count - earlier) / ((at - before) / _MINUTE) for (before, earlier), (at, count) in minutes]
        # The extremes can be a loss and its repair.
        usual_changes = sorted(changes)[1:-1]
        recent_changes = sorted(changes[-_PERIOD:])[1:-1]
        self._rate = abs(_mean(usual_changes))
        self._variance = _variance(usual_changes)
        self._recent_rate = abs(_mean(recent_changes))
        self._is_regular = _variance(recent_changes) < self._recent_rate / 6

    def explains(self, gap_variance: float) -> float:
        """The gap that an HSM has if it is counted, or gets new keys, a little later than this one.

        If keys change at random moments, such a delay also moves the gap, and its share of the movement of the counts
        is the delay in minutes; it is doubled, because it is an estimate. Keys that are made by the clock move
        nothing, so there the delay can be the whole minute and the time of a copy.
        """
        delay = 0.0
        if self._variance:
            delay = min(2 * gap_variance / self._variance, _LONGEST_DELAY)
        if self._is_regular:
            return max(delay * self._rate, 1.25 * self._recent_rate)
        return delay * self._rate


class _Comparison:
    """The gap of one HSM in each minute for which it and the fullest HSM have a value."""

    def __init__(self, fullest: CountsByMinute, counts: CountsByMinute, growth: _Growth) -> None:
        self._minutes = [minute for minute in counts if minute in fullest]
        self._gaps = [fullest[minute] - counts[minute] for minute in self._minutes]
        self._medians = _medians(self._gaps)
        self._is_static = len({*fullest.values()}) == len({*counts.values()}) == 1
        self._is_all_there_is = max(max(fullest), max(counts)) - min(min(fullest), min(counts)) < SETTLED - _MINUTE
        variance = max(_movement(self._gaps, without=2), _movement(self._gaps[-_PERIOD:], without=1))
        by_growth = growth.explains(variance)
        margin = _ALARM_DEVIATIONS * sqrt(variance)
        # Where keys are always on their way, one HSM may be the last to get each, and never catch up.
        by_copies = margin if margin >= 1 else 0.0
        self._least_alarming = int(max(by_growth, by_copies) + margin) + 1
        # A loss must exceed that in nearly all minutes, even if the HSM is otherwise ahead and the estimates vary.
        self._surely_alarming = self._least_alarming + int(by_growth / 2 + by_copies + margin)

    @property
    def overshoots(self) -> int:
        """How often the gap was larger for a moment. That shows changes on their way, which can also lower it."""
        return sum(gap > median for gap, median in zip(self._gaps, self._medians, strict=True))

    @property
    def smallest_loss(self) -> int:
        """The smallest loss that is found in nearly every case; 1 if too little is known."""
        if len(self._gaps) < _FEWEST_VALUES:
            return 1
        return self._surely_alarming

    def lasting_gap(self, now: datetime, overshoots: int) -> LastingGap | None:
        """The gap, if it is still there and has lasted for 15 minutes, or for as long as there are counts at all."""
        if not self._gaps or now - self._minutes[-1] > SETTLED:
            return None
        start = self._start_of_run(self._least_alarming)
        if start is None or not self._has_lasted(start):
            return None
        dips = [gap < self._least_alarming for gap in self._gaps[start:][-_PERIOD:]]
        has_closed = dips[-1] and (not overshoots or all(dips[-2:]))
        if has_closed or sum(dips) > 1 + 2 * overshoots:
            return None
        size = min(self._medians[start:][-_PERIOD:])
        steady_start = self._start_of_run(size) or 0
        return LastingGap(
            size=size,
            since=self._minutes[start],
            steady_since=self._minutes[steady_start],
            is_single_minute=len(self._gaps) == 1,
        )

    def _has_lasted(self, start: int) -> bool:
        if self._is_static and self._is_all_there_is:
            return True
        has_enough_values = self._is_static or len(self._gaps) - start >= _FEWEST_VALUES
        return has_enough_values and self._minutes[-1] - self._minutes[start] >= SETTLED - _MINUTE

    def _start_of_run(self, size: int) -> int | None:
        """The index from which on the gap had at least this size; None if it has not now."""
        start = None
        for index in reversed(range(len(self._gaps))):
            if self._medians[index] < size:
                break
            if self._gaps[index] >= size:
                start = index
        return start


def _medians(gaps: Sequence[int]) -> Sequence[int]:
    """For each value the median of those around it. Too few values are taken as they are."""
    if len(gaps) < _PERIOD or len({*gaps}) == 1:
        return gaps
    middle = _NEIGHBORS // 2
    medians = [sorted(gaps[first : first + _NEIGHBORS])[middle] for first in range(len(gaps) - _NEIGHBORS + 1)]
    return [medians[0]] * middle + medians + [medians[-1]] * middle


def _movement(gaps: Sequence[int], *, without: int) -> float:
    """The variance of a gap, from its steps. The largest are left out: they can be a loss and its repair."""
    squares = sorted((later - earlier) ** 2 for earlier, later in pairwise(gaps))
    return _mean(squares[:-without]) / 2


def _mean(values: Sequence[float]) -> float:
    return sum(values) / max(len(values), 1)


def _variance(values: Sequence[float]) -> float:
    mean = _mean(values)
    return _mean([(value - mean) ** 2 for value in values])
