"""Finds in CloudWatch's key counts the times at which an HSM may have got a key that no other has.

Equal counts today do not rule that out, because the HSM can have missed another key. Two things raise that doubt:

    it was away         it sent no count for ten minutes between two of its own, while the others' changed
    it stood apart      its count differed from that of every other HSM for five minutes in which no count changed

The same holds if all the others were away while its own count changed. A doubt is forgiven if the lower count then rose
to the higher one, and the audit logs show no new key: AWS has then copied what was missing.

For the time before any HSM that stays was counted, the HSMs of that time stand in. Replacing them ends no doubt.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import groupby, pairwise

from hsmctl.aws.metrics import Samples
from hsmctl.base.text_format import instant
from hsmctl.cluster.rules.count_gaps import FRESH, CountsByMinute, counts_by_minute

DOUBTS_LAST = timedelta(days=14)
"""CloudWatch keeps each minute's count for a day longer."""
_AWAY = timedelta(minutes=10)
_MINUTE = timedelta(minutes=1)
_LAG = timedelta(minutes=2)
"""How far a count can be from the change that it shows, and how long it stands in for counts that were dropped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rise:
    """A period in which a lower count has come closer to the higher one, by a copy or by a new key."""

    start: datetime
    end: datetime
    away_ids: Collection[str] = ()
    """The HSMs whose counts were unknown before it. A key that one of them has made since `away_since` counts too."""
    away_since: datetime | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Period:
    """A time with known counts: those of minutes without a change, or those at the end of an absence."""

    start: datetime
    end: datetime
    own: int
    other: int
    """Of the others' counts, the nearest to its own."""
    away_ids: Collection[str] = ()

    @property
    def gap(self) -> int:
        return self.own - self.other


def past_doubt(samples: Samples, hsm_id: str, other_ids: Collection[str], is_copy: Callable[[Rise], bool]) -> str:
    """Say what has put an HSM in doubt, as words to follow its id; empty if nothing has.

    Args:
        samples: The key counts by the minute, also of former HSMs. Times at which no count changed may be left out.
        other_ids: The HSMs that stay.
        is_copy: Whether the audit logs can be read, and show no new key.
    """
    own = counts_by_minute(samples, [hsm_id])[hsm_id]
    others = counts_by_minute(samples, sorted(other_ids))
    stand_ins = _counts_before(others, counts_by_minute(samples, sorted(samples.keys() - {hsm_id, *other_ids})))
    compared = [*others.values(), *stand_ins.values()]
    periods = [*_still_periods(own, compared), *_own_absences(hsm_id, own, compared)]
    periods += _absences_of_others(own, {**others, **stand_ins})
    periods.sort(key=lambda period: (period.end, not period.away_ids))
    rises = []
    for period, later in zip(periods, [*periods[1:], None], strict=False):
        if not (period.gap or period.away_ids):
            continue
        if later is None or not _has_only_risen(period, later):
            return _describe(period, hsm_id)
        if period.away_ids or abs(later.gap) < abs(period.gap):
            rises.append((period, _rise(period, later)))
    return next((_describe(period, hsm_id) for period, rise in rises if not is_copy(rise)), "")


def _counts_before(
    staying: Mapping[str, CountsByMinute], former: Mapping[str, CountsByMinute]
) -> dict[str, CountsByMinute]:
    """Return the counts of the former HSMs from before the first count of an HSM that stays."""
    first = min((minute for counts in staying.values() for minute in counts), default=None)
    return {
        hsm_id: {minute: count for minute, count in counts.items() if first is None or minute < first}
        for hsm_id, counts in former.items()
    }


def _has_only_risen(period: _Period, later: _Period) -> bool:
    """Return whether the gap has stayed on its side, and has not narrowed by a fall of the higher count."""
    if not period.gap or period.gap * later.gap < 0:
        return False
    return abs(later.gap) >= abs(period.gap) or max(later.own, later.other) >= max(period.own, period.other)


def _rise(period: _Period, later: _Period) -> Rise:
    away_since = period.start - _LAG if period.away_ids else None
    return Rise(start=period.end - _LAG, end=later.start + _LAG, away_ids=period.away_ids, away_since=away_since)


def _describe(period: _Period, hsm_id: str) -> str:
    if hsm_id in period.away_ids:
        return f"was away from {instant(period.start)} while the keys changed"
    if period.away_ids:
        return f"changed its keys while the others were away from {instant(period.start)}"
    return f"had another key count than the others at {instant(period.start)}"


def _still_periods(own: CountsByMinute, others: Sequence[CountsByMinute]) -> list[_Period]:
    """Return the periods of five minutes or more in which no count changed, and the last one however short it is."""
    states = []
    for minute, count in own.items():
        other_counts = {_count_at(counts, minute) for counts in others} - {None}
        if other_counts:
            states.append((minute, count, sorted(other for other in other_counts if other is not None)))
    periods = []
    for (count, other_values), group in groupby(states, lambda state: state[1:]):
        minutes = [state[0] for state in group]
        periods.append(_Period(start=minutes[0], end=minutes[-1], own=count, other=_nearest(other_values, count)))
    lasting = [period for period in periods if period.end - period.start + _MINUTE >= FRESH]
    last_equal = next((period for period in reversed(periods) if not period.gap), None)
    if last_equal and not (lasting and lasting[-1].end >= last_equal.end):
        lasting.append(last_equal)
    return lasting


def _count_at(counts: CountsByMinute, minute: datetime) -> int | None:
    if minute in counts:
        return counts[minute]
    return counts.get(minute - _MINUTE, counts.get(minute - _LAG))


def _nearest(counts: Collection[int], own: int) -> int:
    return min(counts, key=lambda count: abs(count - own))


def _own_absences(hsm_id: str, own: CountsByMinute, others: Sequence[CountsByMinute]) -> Iterator[_Period]:
    """Yield each time in which the HSM was away while the others' keys changed, with its count from before."""
    for left, back in _silences(list(own)):
        if changed := [count for counts in others if (count := _changed_to(counts, left, back)) is not None]:
            yield _Period(start=left, end=back, own=own[left], other=_nearest(changed, own[left]), away_ids=(hsm_id,))


def _absences_of_others(own: CountsByMinute, others: Mapping[str, CountsByMinute]) -> Iterator[_Period]:
    """Yield each time in which all the others were away while the HSM's keys changed, with their count from before.

    One of them must have come back. If all have left and new ones have joined, the HSM was merely alone.
    """
    spans = [(min(counts), max(counts)) for counts in others.values() if counts]
    for left, back in _silences(sorted({minute for counts in others.values() for minute in counts})):
        has_returned = any(first <= left and back <= last for first, last in spans)
        if has_returned and (count := _changed_to(own, left, back)) is not None:
            before = {other_id: counts[left] for other_id, counts in others.items() if left in counts}
            yield _Period(start=left, end=back, own=count, other=_nearest(before.values(), count), away_ids=(*before,))


def _silences(minutes: Sequence[datetime]) -> list[tuple[datetime, datetime]]:
    return [(left, back) for left, back in pairwise(minutes) if back - left > _AWAY]


def _changed_to(counts: CountsByMinute, left: datetime, back: datetime) -> int | None:
    """Return the last count before `back`, if it has changed since `left`. Both may have been silent."""
    minutes = list(counts)
    between = minutes[bisect_left(minutes, left - _LAG) : bisect_right(minutes, back)]
    has_reported = sum(left < minute < back for minute in between) >= FRESH / _MINUTE
    if has_reported and len({counts[minute] for minute in between}) > 1:
        return counts[between[-1]]
    return None
