"""Finds in CloudWatch's key counts the times at which two HSMs were *out of step*.

    behind   for 25 minutes one counted fewer keys than the other; a key that both get meanwhile ends no gap
    away     one came back after 25 minutes without counts, in which the other's changed

A copy may take 15 minutes, and each HSM is counted at its own moment, perhaps only every five minutes. So only the
lowest and the highest count of each five minutes are compared, which also stay the same when CloudWatch merges old
values. A new HSM may differ for its first half hour.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from itertools import pairwise, permutations

from hsmctl.aws.metrics import PERIOD, Ranges
from hsmctl.state.rules.note_values import OutOfStep
from hsmctl.state.rules.observation import NEVER

_PERIODS = 5
LASTING = _PERIODS * PERIOD
CATCHING_UP = timedelta(minutes=30)
NEARBY = timedelta(hours=6)
"""The time before and after a gap that tells how often these counts differ by chance."""
_NEARBY_PERIODS = NEARBY // PERIOD
_NEGLIGIBLE_CHANCE = 1e-8
"""Two months of three HSMs have a hundred thousand moments at which a gap can begin."""
_FEWEST_WITNESSES = 3
"""How many periods the other HSM must have in an absence. With fewer, CloudWatch itself was silent."""
_DAY = timedelta(days=1)
_WHOLLY = 2
"""The mark of a period in which both the lowest and the highest count were behind. With 1, a gap began or ended."""
_LONG_RUN = re.compile(b"[^\0]{%d,}" % _PERIODS)


def restless_days(daily: Mapping[str, Ranges]) -> list[datetime]:
    """Return the days whose counts must be compared: those around a change, a difference, an arrival or a silence."""
    days = sorted({day for ranges in daily.values() for day in ranges})
    if len({count for ranges in daily.values() for extremes in ranges.values() for count in extremes}) < 2:
        return []
    restless = set()
    for before, day in pairwise((days[0], *days)):
        counts = {count for ranges in daily.values() for at in (before, day) for count in ranges.get(at, ())}
        if len(counts) > 1 or any((before in ranges) != (day in ranges) for ranges in daily.values()):
            restless |= {day - _DAY, day, day + _DAY}
    return sorted(restless.intersection(days))


def find_out_of_step(counts: Mapping[str, Ranges], start: datetime) -> Iterator[OutOfStep]:
    """Yield the last absence and the last gap of each HSM beside each other one.

    Args:
        counts: From `start` on by the period, without the days that are not restless. Earlier days may precede them.
    """
    grown_at = {hsm_id: _grown_at(ranges, start) for hsm_id, ranges in counts.items()}
    silences = {hsm_id: _silences(ranges, start) for hsm_id, ranges in counts.items()}
    for (hsm_id, own), (other_id, other) in permutations(counts.items(), 2):
        returns = (back for left, back in silences[hsm_id] if _has_changed(other, left, back, grown_at[other_id]))
        if returned_at := next(returns, None):
            yield OutOfStep(hsm_id=hsm_id, other_id=other_id, until=returned_at, was_away=True)
        comparison = _Comparison(own, other, [at for at in own if at >= start and at in other])
        if gap := comparison.last_gap(max(grown_at[hsm_id], grown_at[other_id])):
            yield OutOfStep(hsm_id=hsm_id, other_id=other_id, since=gap[0], until=gap[1])


def _grown_at(ranges: Ranges, start: datetime) -> datetime:
    """Return the end of an HSM's first half hour; NEVER if it is older than these counts."""
    first = min(ranges, default=NEVER)
    return first + CATCHING_UP + PERIOD if first > start + PERIOD else NEVER


def _silences(ranges: Ranges, start: datetime) -> list[tuple[datetime, datetime]]:
    """Return the periods before and after each lasting silence that has ended since `start`, the newest first."""
    return [(left, back) for back, left in pairwise(reversed([*ranges])) if back >= start and back - left >= LASTING]


def _has_changed(ranges: Ranges, left: datetime, back: datetime, grown_at: datetime) -> bool:
    """Return whether an HSM was counted between these periods, and its count changed other than by catching up."""
    periods = [at for at in ranges if left <= at <= back]
    if sum(left < at < back for at in periods) < _FEWEST_WITNESSES:
        return False
    has_fallen = any(ranges[later].lowest < ranges[at].highest for at, later in pairwise(periods))
    return has_fallen or len({count for at in periods if at >= grown_at for count in ranges[at]}) > 1


@dataclass(frozen=True)
class _Comparison:
    """How one HSM's counts compare with another's in the periods that both have. A *run* has indexes of `periods`."""

    own: Ranges
    other: Ranges
    periods: Sequence[datetime]

    def last_gap(self, grown_at: datetime) -> tuple[datetime | None, datetime] | None:
        """Return the first and the last period of the last gap. The first is None if no earlier one is known."""
        for run in reversed(self._runs):
            if self._has_lasted(run):
                until = self.periods[self._marks.rindex(_WHOLLY, run.start, run.stop)]
                if until >= grown_at and self._is_real(run):
                    since = self.periods[run.start]
                    return (since if run.start and since >= grown_at else None), until
        return None

    @cached_property
    def _marks(self) -> bytes:
        pairs = zip(map(self.own.__getitem__, self.periods), map(self.other.__getitem__, self.periods), strict=True)
        return bytes([(lowest < low) + (highest < high) for (lowest, highest), (low, high) in pairs])

    @cached_property
    def _runs(self) -> list[range]:
        """The unbroken series of enough periods in which it was at least partly behind."""
        return [range(*match.span()) for match in _LONG_RUN.finditer(self._marks)]

    def _has_lasted(self, run: range) -> bool:
        """Return whether six periods in a row add up to five whole ones; 25 minutes rarely begin with a period."""
        marks = self._marks[run.start : run.stop]
        return any(sum(marks[first : first + _PERIODS + 1]) >= _PERIODS * _WHOLLY for first in range(len(marks)))

    def _is_real(self, run: range) -> bool:
        """Return False if changes between the moments at which the HSMs are counted can explain it."""
        nearby = range(max(0, run.start - _NEARBY_PERIODS), min(len(self.periods), run.stop + _NEARBY_PERIODS))
        periods = self.periods[run.start : run.stop]
        windows = (periods[first : first + _PERIODS] for first in range(len(periods) - _PERIODS + 1))
        is_apart = any(map(self._is_each_count_lower, windows))
        if is_apart and not all(self._is_steady(self.periods[index]) for index in nearby):
            return True  # there are several counts in a period, and so many are not all lower by chance
        return (is_apart or self._has_pause(periods)) and self._chance_of(run, nearby) <= _NEGLIGIBLE_CHANCE

    def _is_each_count_lower(self, periods: Sequence[datetime]) -> bool:
        return max(self.own[at].highest for at in periods) < min(self.other[at].lowest for at in periods)

    def _is_steady(self, at: datetime) -> bool:
        return all(ranges[at].lowest == ranges[at].highest for ranges in (self.own, self.other))

    def _has_pause(self, periods: Sequence[datetime]) -> bool:
        """Return whether neither count has changed for five minutes, so that growth does not explain the gap."""
        return any(
            self._is_steady(at) and all(ranges[at].lowest in ranges[before] for ranges in (self.own, self.other))
            for before, at in pairwise(periods)
        )

    def _chance_of(self, run: range, nearby: range) -> float:
        """Estimate how likely so many periods in a row are, from how often it was as far behind for a short time."""
        leads = sorted(self._lead(index) for index in run if self._marks[index] == _WHOLLY)
        marks = _LONG_RUN.sub(lambda long: bytes(len(long[0])), self._marks[nearby.start : nearby.stop])
        brief_leads = [self._lead(index) for index, mark in zip(nearby, marks, strict=True) if mark]
        period_count = max(_NEARBY_PERIODS, len(nearby) - len(run))
        return min(
            (sum(lead >= series[0] for lead in brief_leads) / period_count) ** len(series)
            for series in (leads, leads[-_PERIODS:])
        )

    def _lead(self, index: int) -> float:
        own, other = self.own[self.periods[index]], self.other[self.periods[index]]
        return min(other.lowest - own.lowest, other.highest - own.highest)
