"""Tells a lost key from normal fluctuation in the key counts that HSMs report to CloudWatch.

The input is a `CountsByMinute` for each HSM: its key count by minute, oldest first. The *fullest* HSM is the one with
the highest counts recently, and another HSM's *gap* is how far its count is below that. `gap_trend` finds gaps that
have lasted for 15 minutes (`SETTLED`), and `present_gaps` those that exist now. The sync check and the safety checks of
changes both judge counts by this module.

Counts differ even on a healthy cluster: a key may not have been copied yet, and AWS does not say that it counts all
HSMs at the same second. Such gaps come and go, whereas the gap of a lost key stays. So a gap counts only if it stays
above what its own variation from minute to minute, and the growth of the cluster, can explain. For example, constant
counts of 100 and 99 mean a lost key. If the gap keeps jumping between 0 and 3, a gap of 1 means nothing.

Two classes with the same public members compare a pair of HSMs. `_GapSeries` subtracts the counts of the same minute.
AWS does not say that HSMs report in the same minutes; where two do not, `_NeighborComparison` compares each count with
the other HSM's counts before and after it.

A pair of HSMs is *quiet* (`is_quiet`) if neither count has changed more than four times, and *busy* otherwise. The gap
of a single minute means something only for a quiet pair.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import pairwise, takewhile
from math import sqrt
from statistics import median_low

from hsmctl.cluster.rules.count_gaps import SETTLED, CountsByMinute, is_quiet

_MINUTE = timedelta(minutes=1)
_VALUES_PER_PERIOD = SETTLED // _MINUTE
"""The number of values in the time for which a gap must last."""
_FEWEST_VALUES = 8
"""How many values of that period must have arrived if the counts are changing."""
_VALUES_FOR_VARIANCE = 2 * _VALUES_PER_PERIOD
"""Fewer gaps than this, as of an HSM that has just joined, can by chance vary far less than they usually do."""
_MEDIAN_WINDOW = 7
"""The number of consecutive gaps whose median is taken to smooth them."""
_LONGEST_DELAY = 3
"""The most minutes of growth by which a healthy HSM is taken to be behind."""
_ALARM_DEVIATIONS = 2.0
"""By how many standard deviations of its movement a gap must exceed what growth explains."""
BUSY_MINUTES = 3
"""For how many values an HSM of a busy cluster must be behind before it is suspected of lacking a key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LastingGap:
    """How far one HSM is behind."""

    size: int
    """The least by which it was behind in the last 15 minutes."""
    since: datetime
    """The first minute of the gap."""
    steady_since: datetime
    """The gap has not been smaller than its size since then."""
    is_young: bool = False
    """Whether the counts began less than 15 minutes ago, so that a slow copy can explain them all."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GapTrend:
    """What the counts show over time."""

    lasting: Mapping[str, LastingGap] = field(default_factory=dict)
    """The lasting gaps, by HSM id; HSMs without one are left out."""
    smallest: int = 1
    """The smallest loss that these counts would show."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PresentGap:
    """How far one HSM is behind another now, however long that has lasted."""

    size: int
    """The number of missing keys; 0 if the gap is within this cluster's normal fluctuation."""
    smallest: int
    """The smallest gap that these counts would show."""
    is_doubtful: bool
    """Whether it was behind in every value, but they are too few to say what that means."""


def present_gap(ahead: CountsByMinute, counts: CountsByMinute, now: datetime) -> PresentGap:
    """Compare the counts of one HSM with those of another, which may be ahead."""
    return _compare(ahead, counts, _Growth(ahead)).present_gap(now)


def present_gaps(counts: Mapping[str, CountsByMinute], now: datetime) -> list[tuple[str, PresentGap]]:
    """Return (HSM id, gap) for each HSM against the fullest one, and for the fullest against each.

    Both directions are needed, because another HSM may just have overtaken the fullest.
    """
    fullest_id = _fullest_hsm_id(counts)
    gaps = []
    for hsm_id in sorted(counts.keys() - {fullest_id}):
        gaps.append((hsm_id, present_gap(counts[fullest_id], counts[hsm_id], now)))
        gaps.append((fullest_id, present_gap(counts[hsm_id], counts[fullest_id], now)))
    return gaps


def gap_trend(counts: Mapping[str, CountsByMinute], now: datetime | None) -> GapTrend:
    """Find the lasting gaps of all HSMs to the fullest one.

    Args:
        counts: The counts of each HSM, by its id.
        now: The current time; None means the time of the fullest HSM's last value.
    """
    counts = {hsm_id: values for hsm_id, values in counts.items() if values}
    if len(counts) < 2:
        return GapTrend()
    fullest = counts.pop(_fullest_hsm_id(counts))
    growth = _Growth(fullest)
    usual_variance = _usual_variance(fullest, counts)
    comparisons = {hsm_id: _compare(fullest, values, growth, usual_variance) for hsm_id, values in counts.items()}
    overshoots = sum(comparison.overshoots for comparison in comparisons.values())
    now = now or max(fullest)
    lasting = {}
    for hsm_id, comparison in comparisons.items():
        if gap := comparison.lasting_gap(now, overshoots):
            lasting[hsm_id] = gap
    return GapTrend(lasting=lasting, smallest=max(comparison.smallest_loss for comparison in comparisons.values()))


def _usual_variance(fullest: CountsByMinute, others: Mapping[str, CountsByMinute]) -> float:
    """Return the smallest variance of those HSMs' gaps that have enough values to tell; 0 if there is none."""
    variances = []
    for counts in others.values():
        gaps = [fullest[minute] - count for minute, count in counts.items() if minute in fullest]
        if len(gaps) >= _VALUES_FOR_VARIANCE:
            variances.append(_gap_variance(gaps, ignored_changes=2))
    return min(variances, default=0.0)


def _compare(
    fullest: CountsByMinute, counts: CountsByMinute, growth: _Growth, usual_variance: float = 0.0
) -> _GapSeries | _NeighborComparison:
    """Compare two HSMs minute by minute if they report in the same minutes, else by adjacent values."""
    if _share_minutes(fullest, counts):
        return _GapSeries(fullest, counts, growth, usual_variance)
    return _NeighborComparison(fullest, counts)


def _share_minutes(first: CountsByMinute, second: CountsByMinute) -> bool:
    """Return whether most recent values of one HSM have a value of the same minute in the other."""
    end = min(max(first), max(second))
    start = end - SETTLED
    first_minutes = {minute for minute in first if start <= minute <= end}
    second_minutes = {minute for minute in second if start <= minute <= end}
    return 2 * len(first_minutes & second_minutes) > min(len(first_minutes), len(second_minutes))


def _fullest_hsm_id(counts: Mapping[str, CountsByMinute]) -> str:
    """Return the id of the HSM with the highest recent counts, with which the others are compared.

    An HSM is established if it has reported both before and during the last 15 minutes; if none has, all that report
    now are. If the established HSMs report in the same minutes, the counts are ranked minute by minute. Otherwise the
    established HSM with the highest mean of the last 15 minutes is chosen.
    """
    start = max(max(values) for values in counts.values()) - SETTLED
    reporting = {hsm_id: values for hsm_id, values in counts.items() if max(values) >= start}
    established = {hsm_id: values for hsm_id, values in reporting.items() if min(values) <= start} or reporting
    if all(_share_minutes(first, second) for first, second in pairwise(established.values())):
        return _least_behind_hsm_id(counts)
    recent_means = {
        hsm_id: _mean([count for minute, count in values.items() if minute >= start])
        for hsm_id, values in established.items()
    }
    return max(recent_means, key=recent_means.__getitem__)


def _least_behind_hsm_id(counts: Mapping[str, CountsByMinute]) -> str:
    """Return the id of the HSM with the smallest mean gap in the last 15 reported minutes.

    An HSM that began to report during these minutes, or has too few values in them, ranks last, unless there are not
    yet 15 minutes of values at all. Of equal HSMs, the one with more values wins.
    """
    recent_minutes = sorted({minute for values in counts.values() for minute in values})[-_VALUES_PER_PERIOD:]
    highest = {
        minute: max(values[minute] for values in counts.values() if minute in values) for minute in recent_minutes
    }
    ranks = {}
    for hsm_id, values in counts.items():
        gaps = [count - values[minute] for minute, count in highest.items() if minute in values]
        if gaps:
            has_few_values = len(gaps) < _FEWEST_VALUES or min(values) > recent_minutes[0]
            is_passed_over = has_few_values and len(recent_minutes) == _VALUES_PER_PERIOD
            ranks[hsm_id] = (is_passed_over, sum(gaps) / len(gaps), -len(values))
    return min(ranks, key=ranks.__getitem__)


class _Growth:
    """How the count of one HSM changes from minute to minute.

    `_rate` is the size of the mean change in keys per minute, and `_variance` the variance of the changes, both over
    all counts. `_recent_rate` is the rate over the last 15 changes. `_is_regular` says that keys have recently changed
    in a fixed rhythm, such as ten in every minute.
    """

    def __init__(self, counts: CountsByMinute) -> None:
        minutes = pairwise(counts.items())
        changes = [
            (count - previous_count) / ((minute - previous_minute) / _MINUTE)
            for (previous_minute, previous_count), (minute, count) in minutes
        ]
        # The extremes can be a loss and its repair.
        usual_changes = sorted(changes)[1:-1]
        recent_changes = sorted(changes[-_VALUES_PER_PERIOD:])[1:-1]
        self._rate = abs(_mean(usual_changes))
        self._variance = _variance(usual_changes)
        self._recent_rate = abs(_mean(recent_changes))
        # Keys that arrive at random moments give a variance about as large as the rate; a far smaller one means a fixed
        # rhythm.
        self._is_regular = _variance(recent_changes) < self._recent_rate / 6

    def explained_gap(self, gap_variance: float) -> float:
        """Return the gap that a healthy HSM has if it is counted, or gets new keys, a little later.

        If keys change at random moments, such a delay also makes the gap vary. The ratio of the gap's variance to that
        of the counts is then the delay in minutes; it is doubled, because it is an estimate. Keys that are created at
        regular intervals cause no variation, so there the delay can be a whole minute plus the time of a copy.
        """
        delay = 0.0
        if self._variance:
            delay = min(2 * gap_variance / self._variance, _LONGEST_DELAY)
        if self._is_regular:
            return max(delay * self._rate, 1.25 * self._recent_rate)
        return delay * self._rate


class _GapSeries:
    """The gap of one HSM in each minute for which it and the fullest HSM have a value.

    The *alarm threshold* is the smallest gap that counts. It is just above the sum of two parts: the steady lag that
    growth or constant copying can explain, and a margin of two standard deviations of the gap. If the counts never
    change, both parts are 0, so a single key counts. `_medians` is the gap smoothed over seven values, and `_is_static`
    says that neither HSM's count has ever changed.
    """

    def __init__(self, fullest: CountsByMinute, counts: CountsByMinute, growth: _Growth, usual_variance: float) -> None:
        self._pair = (fullest, counts)
        self._minutes = [minute for minute in counts if minute in fullest]
        self._gaps = [fullest[minute] - counts[minute] for minute in self._minutes]
        self._medians = _medians(self._gaps)
        self._is_static = len({*fullest.values()}) == len({*counts.values()}) == 1
        self._has_short_history = _is_history_short(fullest, counts)
        variance = max(
            _gap_variance(self._gaps, ignored_changes=2),
            _gap_variance(self._gaps[-_VALUES_PER_PERIOD:], ignored_changes=1),
            usual_variance,
        )
        by_growth = growth.explained_gap(variance)
        margin = _ALARM_DEVIATIONS * sqrt(variance)
        # Where keys are always being copied, one HSM may be the last to get each, and never catch up.
        by_copies = margin if margin >= 1 else 0.0
        self._alarm_threshold = int(max(by_growth, by_copies) + margin) + 1
        # A loss must exceed that in nearly all minutes, even if the HSM is otherwise ahead and the estimates vary.
        self._reliably_detected_loss = self._alarm_threshold + int(by_growth / 2 + by_copies + margin)

    @property
    def overshoots(self) -> int:
        """The number of minutes in which the gap was above its median.

        Such peaks show that changes are being copied, which can also lower the gap for a moment.
        """
        return sum(gap > median for gap, median in zip(self._gaps, self._medians, strict=True))

    @property
    def smallest_loss(self) -> int:
        """The smallest loss that is found in nearly every case; 1 if too little is known."""
        if len(self._gaps) < _FEWEST_VALUES:
            return 1
        return self._reliably_detected_loss

    def lasting_gap(self, now: datetime, overshoots: int) -> LastingGap | None:
        """Return the gap if it is still there and has lasted 15 minutes, or since the counts began.

        Counts that ended more than 15 minutes ago show no gap. Otherwise the smoothed gap must have stayed at or above
        the alarm threshold for long enough.

        Smoothing hides *dips*, single gaps below the threshold, so these are judged separately. One dip in the last 15
        values is tolerated, and two more for each overshoot. The gap has closed if the last value is a dip; where there
        are overshoots, the last two must be.

        Args:
            overshoots: The number of short peaks in the gaps, of this HSM or of all. They show that keys are being
                copied. If the fullest HSM is the one that gets a key late, that causes a dip without repairing
                anything.
        """
        if not self._gaps or now - self._minutes[-1] > SETTLED:
            return None
        start = self._start_of_run(self._alarm_threshold)
        if start is None or not self._has_lasted(start):
            return None
        dips = [gap < self._alarm_threshold for gap in self._gaps[start:][-_VALUES_PER_PERIOD:]]
        has_closed = dips[-1] and (not overshoots or all(dips[-2:]))
        if has_closed or sum(dips) > 1 + 2 * overshoots:
            return None
        size = min(self._medians[start:][-_VALUES_PER_PERIOD:])
        steady_start = self._start_of_run(size) or 0
        return LastingGap(
            size=size,
            since=self._minutes[start],
            steady_since=self._minutes[steady_start],
            is_young=self._has_short_history,
        )

    def present_gap(self, now: datetime) -> PresentGap:
        """Return the lasting gap, or else that of the last values unless copies in progress explain it.

        On a quiet cluster, whose counts rarely change, the last value is the gap. But if the gap has jumped for a
        single minute before, a gap of one key must show in the last two values.

        On a busy cluster with too few values to estimate the variation, the last three gaps must each exceed the
        largest change of a count between two values. A smaller gap that shows in every value is doubtful.

        On a busy cluster with enough values, the last gap counts at once if it is far above the alarm threshold.
        Otherwise the smallest of the last three must reach the threshold.
        """
        if lasting := self.lasting_gap(now, self.overshoots):
            return PresentGap(size=lasting.size, smallest=self.smallest_loss, is_doubtful=False)
        if is_quiet(self._pair):
            # Three gaps in a row such as 0, 1, 0 show a jump that lasted a single minute.
            triples = zip(self._gaps, self._gaps[1:], self._gaps[2:], strict=False)
            size = self._gaps[-1]
            if size == 1 and any(before == after != gap for before, gap, after in triples):
                size = min(self._gaps[-2:])  # here a change can show a minute later on one HSM
            return PresentGap(size=max(0, size), smallest=1, is_doubtful=False)
        largest_steps = [max(_steps(counts), default=0) for counts in self._pair]
        if len(self._gaps) < _FEWEST_VALUES:
            # How much the gap moves is not known yet; it can be all that changes in a minute.
            size = min(self._gaps[-BUSY_MINUTES:])
            smallest = max(largest_steps) + 1
            if size >= smallest:
                return PresentGap(size=size, smallest=smallest, is_doubtful=False)
            return PresentGap(size=0, smallest=smallest, is_doubtful=min(self._gaps) > 0)
        size = self._gaps[-1]
        # "Far above" is by more than twice the largest change in the counts of the steadier HSM.
        if size <= self._alarm_threshold + 2 * min(largest_steps):
            size = min(self._gaps[-BUSY_MINUTES:])
        if size < self._alarm_threshold:
            size = 0
        return PresentGap(size=size, smallest=self.smallest_loss, is_doubtful=False)

    def _has_lasted(self, start: int) -> bool:
        """Return whether a gap that began at index `start` has enough values and has lasted long enough.

        Counts that began less than 15 minutes ago and never changed are accepted at once; the gap is then `is_young`.
        """
        if self._is_static and self._has_short_history:
            return True
        has_enough_values = self._is_static or len(self._gaps) - start >= _FEWEST_VALUES
        return has_enough_values and self._minutes[-1] - self._minutes[start] >= SETTLED - _MINUTE

    def _start_of_run(self, size: int) -> int | None:
        """Return the index from which on the gap had at least this size; None if it is smaller now.

        The run reaches back as far as the smoothed gaps have this size, so a single dip does not end it. It starts at
        the first index in that range whose actual gap has the size too, because a median can rise before the gap does.
        """
        start = None
        for index in reversed(range(len(self._gaps))):
            if self._medians[index] < size:
                break
            if self._gaps[index] >= size:
                start = index
        return start


class _NeighborComparison:
    """Compares two HSMs that report in different minutes, by pairs of values that are adjacent in time.

    Each gap is the fullest HSM's count minus the other's, for one such pair. A change between two values enlarges one
    gap and not the next, and growth enlarges every other one. A loss enlarges all.

    The *alarm threshold*, the smallest gap that counts, is just above the usual change between two values. `_run` holds
    the unbroken series of the latest gaps that reach it, newest first.
    """

    overshoots = 0

    def __init__(self, fullest: CountsByMinute, counts: CountsByMinute) -> None:
        """Pair each count with the next one in time, if that is the other HSM's, and set the thresholds.

        For example, if the fullest HSM reports 100 at 12:00 and 102 at 12:02, and the other 101 at 12:01, the gaps are
        -1 and 1. `smallest_loss`, the smallest loss that these counts would show, is the alarm threshold plus the
        amount by which ordinary changes can lower a gap.
        """
        self._pair = (fullest, counts)
        reports = sorted([(minute, True) for minute in fullest] + [(minute, False) for minute in counts])
        self._minutes: list[datetime] = []
        self._gaps: list[int] = []
        for (earlier, is_earlier_fullest), (later, is_later_fullest) in pairwise(reports):
            if is_earlier_fullest == is_later_fullest:
                continue
            self._minutes.append(later)
            if is_earlier_fullest:
                self._gaps.append(fullest[earlier] - counts[later])
            else:
                self._gaps.append(fullest[later] - counts[earlier])
        # Applications move the counts of both HSMs, a loss only those of one.
        moving = [values for values in self._pair if len(values) > 1]
        usual_step = min((_usual_step(values) for values in moving), default=0.0)
        recent_step = min((_largest_recent_step(values) for values in moving), default=0)
        self._alarm_threshold = round(usual_step) + 1
        self.smallest_loss = self._alarm_threshold + max(recent_step, round(3 * usual_step))
        self._run = list(takewhile(lambda gap: gap >= self._alarm_threshold, reversed(self._gaps)))

    def lasting_gap(self, now: datetime, _overshoots: int) -> LastingGap | None:
        """Return the gap if every value of 15 minutes shows it, or every value since the counts began.

        The second case applies only to counts that span less than half an hour and have never changed, so that no
        change can explain the gap. It is then `is_young`. The size is the median of the last seven gaps. There is no
        gap if either HSM has not reported for 15 minutes.
        """
        if not self._run or now - min(map(max, self._pair)) > SETTLED:
            return None
        since = self._minutes[-len(self._run)]
        spans_short_history = len(self._run) == len(self._gaps) and _is_history_short(*self._pair, period=2 * SETTLED)
        has_lasted = self._minutes[-1] - since >= SETTLED - _MINUTE
        is_static = not any(step for counts in self._pair for step in _steps(counts))
        if not (has_lasted or (spans_short_history and is_static)):
            return None
        size = median_low(self._run[:_MEDIAN_WINDOW])
        steady_run = list(takewhile(lambda gap: gap >= size, self._run))
        steady_since = self._minutes[-max(len(steady_run), 1)]
        return LastingGap(size=size, since=since, steady_since=steady_since, is_young=not has_lasted)

    def present_gap(self, now: datetime) -> PresentGap:
        """Return the smallest of the latest gaps if they all reach the alarm threshold; otherwise the size is 0.

        A quiet pair needs two such gaps in a row, which compare one count with the other HSM's counts before and after
        it. A busy pair needs four, which cover three counts, or two if the gap is also a lasting one. A gap that does
        not count is doubtful if the HSM was behind in every comparison.
        """
        needed_values = 2 if is_quiet(self._pair) else BUSY_MINUTES + 1
        size = 0
        if len(self._run) >= needed_values or (len(self._run) > 1 and self.lasting_gap(now, 0)):
            size = min(self._run[:needed_values])
        return PresentGap(size=size, smallest=self.smallest_loss, is_doubtful=not size and min(self._gaps) > 0)


def _is_history_short(first: CountsByMinute, second: CountsByMinute, period: timedelta = SETTLED) -> bool:
    """Return whether all values of the two HSMs together span less than this period."""
    return max(max(first), max(second)) - min(min(first), min(second)) < period - _MINUTE


def _steps(counts: CountsByMinute) -> list[int]:
    """Return the absolute change from each count to the next."""
    return [abs(later - earlier) for earlier, later in pairwise(counts.values())]


def _usual_step(counts: CountsByMinute) -> float:
    """Return the root mean square of the changes between counts, ignoring the largest.

    The largest change can be a bulk import of keys.
    """
    return sqrt(_mean([step**2 for step in sorted(_steps(counts))[:-1]]))


def _largest_recent_step(counts: CountsByMinute) -> int:
    start = max(counts) - SETTLED
    return max(step for minute, step in zip(list(counts)[1:], _steps(counts), strict=True) if minute >= start)


def _medians(gaps: Sequence[int]) -> Sequence[int]:
    """Return for each gap the median of those around it; too few gaps are returned unchanged."""
    if len(gaps) < _VALUES_PER_PERIOD or len({*gaps}) == 1:
        return gaps
    middle = _MEDIAN_WINDOW // 2
    medians = [sorted(gaps[first : first + _MEDIAN_WINDOW])[middle] for first in range(len(gaps) - _MEDIAN_WINDOW + 1)]
    return [medians[0]] * middle + medians + [medians[-1]] * middle


def _gap_variance(gaps: Sequence[int], *, ignored_changes: int) -> float:
    """Estimate the variance of a gap from its changes between consecutive minutes.

    Args:
        ignored_changes: How many of the largest changes to leave out, because they can be a loss and its repair.
    """
    squares = sorted((later - earlier) ** 2 for earlier, later in pairwise(gaps))
    # The difference of two independent values has twice the variance of one.
    return _mean(squares[:-ignored_changes]) / 2


def _mean(values: Sequence[float]) -> float:
    return sum(values) / max(len(values), 1)


def _variance(values: Sequence[float]) -> float:
    mean = _mean(values)
    return _mean([(value - mean) ** 2 for value in values])
