"""Draws the sessions of the last hour for each HSM of a cluster, with the same scale and the same minutes for all."""

from datetime import datetime, timedelta

from textual.geometry import Size

from hsmctl.aws.metrics import Samples
from hsmctl.cluster.rules.count_gaps import FRESH, counts_by_minute
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.plot import STEPS_PER_LINE, Bar, bar_lines

_MINUTES = 60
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
        self.high = max((max(values.values()) for values in self._counts.values() if values), default=0)
        self._drawn: dict[tuple[str, Size], list[Spans]] = {}

    @property
    def legend(self) -> str:
        """What the plots show, their range and their span of time."""
        return f"sessions, last hour: 0 to {self.high:,}"

    def lines(self, hsm_id: str, size: Size) -> list[Spans]:
        """Return an HSM's plot. Each is drawn once, because a moving selection redraws the cards."""
        if (hsm_id, size) not in self._drawn:
            self._drawn[hsm_id, size] = self._draw(hsm_id, size)
        return self._drawn[hsm_id, size]

    def _draw(self, hsm_id: str, size: Size) -> list[Spans]:
        """Draw from zero, so that twice the load is twice as high. A column has the peak of its minutes."""
        counts = self._counts.get(hsm_id, {})
        top = size.height * STEPS_PER_LINE - _HEADROOM

        def bar(column: int) -> Bar | None:
            first = column * _MINUTES // size.width
            end = max(first + 1, (column + 1) * _MINUTES // size.width)
            peak = max((counts[minute] for minute in range(first, end) if minute in counts), default=None)
            if peak is None:
                return None
            if not peak:
                return Bar(1, TextRole.LINE)
            return Bar(max(1, round(top * peak / self.high)), TextRole.PLOT)

        return bar_lines([bar(column) for column in range(size.width)], size.height)
