"""Draws an hour of one count for each HSM of a cluster, with the same scale and the same minutes for all."""

from __future__ import annotations

from datetime import datetime, timedelta
from itertools import takewhile

from hsmctl.aws.metrics import Samples
from hsmctl.cluster.rules.count_gaps import FRESH, counts_by_minute
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.plot import STEPS_PER_LINE, Bar, bar_lines

_MINUTES = 60
_LATE_MINUTES = FRESH // timedelta(minutes=1)
_SMALLEST_RANGE = 3
"""The keys that a plot spans at least, so that one new key is a step and no cliff."""
_HEADROOM = 2
"""The steps that stay free, so that a plot does not touch the line above it."""


class CountPlots:
    """The counts of all HSMs by minute. The hour ends with CloudWatch's newest value, unless that is overdue."""

    def __init__(self, samples: Samples, read_at: datetime) -> None:
        counts = counts_by_minute(samples, tuple(samples))
        end = max((max(values) for values in counts.values() if values), default=read_at)
        if read_at - end > FRESH:
            end = read_at.replace(second=0, microsecond=0)
        minutes = [end - timedelta(minutes=back) for back in reversed(range(_MINUTES))]
        self._counts = {
            hsm_id: {index: values[minute] for index, minute in enumerate(minutes) if minute in values}
            for hsm_id, values in counts.items()
        }
        self._highest: dict[int, int] = {}
        for values in self._counts.values():
            for index, count in values.items():
                self._highest[index] = max(count, self._highest.get(index, 0))
        for values in filter(None, self._counts.values()):  # a late value must not close the gap of another HSM
            newest = max(values)
            for index in self._highest.keys() & range(newest + 1, newest + 1 + _LATE_MINUTES):
                self._highest[index] = max(values[newest], self._highest[index])
        self.low = min((min(values.values()) for values in self._counts.values() if values), default=0)
        self.high = max(self._highest.values(), default=0)

    def load_lines(self, hsm_id: str, width: int, height: int) -> list[Spans]:
        """Draw from zero, so that twice the load is twice as high. A column has the peak of its minutes."""
        counts = self._counts.get(hsm_id, {})
        top = height * STEPS_PER_LINE - _HEADROOM

        def bar(minutes: list[int]) -> Bar:
            peak = max(counts[minute] for minute in minutes)
            if not peak:
                return Bar(1, TextRole.LINE)
            return Bar(max(1, round(top * peak / self.high)), TextRole.PLOT)

        return bar_lines([bar(minutes) if minutes else None for minutes in self._columns(hsm_id, width)], height)

    def gap_lines(self, hsm_id: str, width: int, height: int, gap_role: TextRole) -> list[Spans]:
        """Draw from the lowest count. An HSM with one key fewer than another is lower, however wide the scale is.

        Only a gap that is still open gets `gap_role`: on a busy cluster, others come and go.
        """
        counts = self._counts.get(hsm_id, {})
        open_gap = set(takewhile(lambda minute: counts[minute] < self._highest[minute], reversed(counts)))
        top = height * STEPS_PER_LINE - _HEADROOM
        bottom = max(2, top // 6)

        def steps_of(count: int) -> int:
            share = (count - (self.low + self.high) / 2) / max(_SMALLEST_RANGE, self.high - self.low)
            return round((top + bottom) / 2 + (top - bottom) * share)

        def bar(minute: int) -> Bar:
            steps = steps_of(counts[minute])
            if counts[minute] < self._highest[minute]:
                steps = min(steps, steps_of(self._highest[minute]) - 1)
            return Bar(steps, gap_role if minute in open_gap else TextRole.KEY_PLOT)

        return bar_lines([bar(minutes[-1]) if minutes else None for minutes in self._columns(hsm_id, width)], height)

    def _columns(self, hsm_id: str, width: int) -> list[list[int]]:
        """Return for each column those of its minutes in which the HSM has a value."""
        counts = self._counts.get(hsm_id, {})
        columns = []
        for column in range(width):
            first = column * _MINUTES // width
            end = max(first + 1, (column + 1) * _MINUTES // width)
            columns.append([minute for minute in range(first, end) if minute in counts])
        return columns
