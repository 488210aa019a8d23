"""A panel that plots one CloudWatch metric over time, such as an HSM's sessions or keys.

The Overview tab, the HSMs tab and the HSM screen pass it one `Sample` for each minute. It hides itself, with the CSS
class `-silent`, while the values are too few or too constant to be worth a plot.
"""

from collections.abc import Sequence
from datetime import datetime

from textual.geometry import Size
from textual.widgets import Sparkline

from hsmctl.aws.metrics import Sample
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, clock_time
from hsmctl.screens.widgets.column import align_left_and_right
from hsmctl.screens.widgets.detail import Detail, note_lines
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, sign
from hsmctl.screens.widgets.panel import Panel
from hsmctl.screens.widgets.plot import is_worth_plotting, values_by_column

_PLOT_POINTS = 480
"""Number of values given to the plot; more than any terminal has room for."""


class MeasurePanel(Panel):
    """Shows the newest value, a Sparkline and a time axis.

    A Sparkline cannot show missing values, so the axis has a dot for each.
    """

    def __init__(self, title: str, *, id: str) -> None:
        self._head = Detail(classes="head")
        self._plot = Sparkline(summary_function=max)
        self._axis = Detail(classes="axis")
        super().__init__(title, self._head, self._plot, self._axis, note="CloudWatch", id=id, classes="-silent")

    @property
    def is_silent(self) -> bool:
        """Whether it has neither a plot nor an error to show."""
        return self.has_class("-silent")

    def show_error(self, mark: Mark, why: str) -> None:
        """Show why there is no plot, in its place."""
        self.remove_class("-silent")
        self._plot.visible = False
        self._head.draw(lambda room: note_lines(sign(mark), why, room.width))
        self._axis.show([])

    def show(self, samples: Sequence[Sample], since: datetime, until: datetime, beside: str = "") -> None:
        """Plot the values of a period. The scale starts just below the lowest, so that one key more is visible.

        Args:
            beside: A text to append to the newest value.
        """
        self.set_class(not is_worth_plotting(samples), "-silent")
        if self.is_silent:
            return
        low = min(sample.value for sample in samples)
        high = max(sample.value for sample in samples)
        floor = max(0.0, low - (high - low) / 2)
        bars = values_by_column(samples, since, until, _PLOT_POINTS)
        self._plot.visible = True
        self._plot.data = [floor, *(floor if value is None else value for value in bars)]
        latest = (
            (f" {samples[-1].value:,.0f}", TextRole.STRONG),
            (f" at {clock_time(until, samples[-1].at)}{beside}", TextRole.PLAIN),
        )
        span = f"{low:,.0f} to {high:,.0f}"
        self._head.draw(lambda room: [align_left_and_right(latest, ((span, TextRole.MUTED),), room.width)])

        def axis(room: Size) -> list[Spans]:
            line = "".join(
                "·" if value is None else "─" for value in values_by_column(samples, since, until, room.width - 1)
            )
            legend = "   · no value" if "·" in line else ""
            ends = (f" {age(until, since)} ago", TextRole.MUTED), (legend, TextRole.MUTED)
            return [(SPACE, (line, TextRole.MUTED)), align_left_and_right(ends, (("now", TextRole.MUTED),), room.width)]

        self._axis.draw(axis)
