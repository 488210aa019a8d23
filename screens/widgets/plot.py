"""Draws bar charts of CloudWatch values, and gauges, with block characters."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from math import ceil
from typing import NamedTuple

from hsmctl.aws.metrics import Sample
from hsmctl.screens.widgets.column import merge_spans
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole

_BLOCKS = "▁▂▃▄▅▆▇█"
type Bars = Sequence[float | None]
"""A value for each column; None where nothing was measured."""
MIN_SAMPLES = 3
STEPS_PER_LINE = len(_BLOCKS)


class Bar(NamedTuple):
    """A column of a plot, with its height in eighths of a line."""

    steps: int
    role: TextRole


def is_worth_plotting(samples: Sequence[Sample]) -> bool:
    """Whether a plot would say more than the newest value does."""
    return len({sample.at for sample in samples}) >= MIN_SAMPLES and len({sample.value for sample in samples}) > 1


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
    """Draw values in one line, on their own scale. With `alarm`, every value above 0 is a problem."""
    low, high = _scale(bars, alarm=alarm)

    def bar(value: float | None) -> Bar | None:
        if value is None:
            return None
        steps = 1 + round((value - low) / (high - low) * (STEPS_PER_LINE - 1))
        if not alarm:
            return Bar(steps, TextRole.PLOT)
        return Bar(steps, TextRole.BAD if value else TextRole.GOOD)

    return bar_lines([bar(value) for value in bars], 1)[0]


def bar_lines(bars: Sequence[Bar | None], height: int) -> list[Spans]:
    """Draw bars, the top line first. A dot stands for no value, never for 0."""

    def cell(bar: Bar | None, line: int) -> Span:
        if bar is None:
            return " " if line else "·", TextRole.LINE
        steps = min(STEPS_PER_LINE, bar.steps - line * STEPS_PER_LINE)
        return _BLOCKS[steps - 1] if steps > 0 else " ", bar.role

    return [tuple(merge_spans(cell(bar, line) for bar in bars)) for line in reversed(range(height))]


def gauge(part: float, width: int, role: TextRole) -> Spans:
    """Draw a bar that is filled to the fraction `part`, from 0 to 1. Anything above 0 is visible."""
    filled = max(0, min(width, ceil(part * width)))
    return ("━" * filled, role), ("─" * (width - filled), TextRole.LINE)
