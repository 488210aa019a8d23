"""Draws one-line bar charts of CloudWatch values, and gauges, with block characters.

`values_by_column` spreads samples over the available columns, and `bar_line` draws those.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from math import ceil

from hsmctl.aws.metrics import Sample
from hsmctl.screens.widgets.column import merge_spans
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole

_BLOCKS = "▁▂▃▄▅▆▇█"
Bars = Sequence[float | None]
"""A value for each column; None where nothing was measured."""
_MIN_SAMPLES = 3


def is_worth_plotting(samples: Sequence[Sample]) -> bool:
    """Whether a plot would say more than the newest value does."""
    return len({sample.at for sample in samples}) >= _MIN_SAMPLES and len({sample.value for sample in samples}) > 1


def values_by_column(samples: Sequence[Sample], since: datetime, until: datetime, width: int) -> Bars:
    """Spread values of a minute each over columns. A column has its highest value, so that no peak is lost."""
    bars: list[float | None] = [None] * width
    step = (until - since) / max(1, width)
    for sample in samples:
        first = (sample.at - since) // step
        end = (sample.at + timedelta(minutes=1) - since) // step
        for index in range(max(0, min(first, width - 1)), min(width, max(first + 1, end))):
            bars[index] = max(sample.value, bars[index] or 0)
    return bars


def _scale(bars: Bars, *, alarm: bool) -> tuple[float, float]:
    """Return the values at the bottom and the top of a plot; a constant one is drawn from 0."""
    values = [value for value in bars if value is not None] or [0]
    low = min(values)
    high = max(values)
    if alarm:
        return 0, high or 1
    if low < high:
        return (low, high)
    return (0, 2 * high or 1)


def bar_line(bars: Bars, *, alarm: bool = False) -> Spans:
    """Draw bars in a line; a dot stands for no value, never for 0. With `alarm`, every value above 0 is a problem."""
    low, high = _scale(bars, alarm=alarm)

    def cell(value: float | None) -> Span:
        if value is None:
            return "·", TextRole.LINE
        block = _BLOCKS[round((value - low) / (high - low) * 7)]
        if not alarm:
            return block, TextRole.PLOT
        if value:
            return block, TextRole.BAD
        return block, TextRole.GOOD

    return tuple(merge_spans(map(cell, bars)))


def gauge(part: float, width: int, role: TextRole) -> Spans:
    """Draw a bar that is filled to the fraction `part`, from 0 to 1. Anything above 0 is visible."""
    filled = max(0, min(width, ceil(part * width)))
    return ("━" * filled, role), ("─" * (width - filled), TextRole.LINE)
