"""The list of steps in the wizard for a new cluster. Each step takes one to three lines, as room allows.

A step's three lines are its title, its summary, and a stroke that connects it to the next step:

    ✓  1 Title of the step
    │    summary of the step
    │

With less room, every step loses its stroke line, and then its summary.

The list is a `Table`, and so has a cursor, a filter and saving, but it draws these lines instead of columns. A *row* is
one step.
"""

from collections.abc import Callable, Hashable, Sequence

from textual import events
from textual.strip import Strip

from hsmctl.screens.widgets.column import TableColumn, fit_spans
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.table import Table


class StepList[Step: Hashable](Table[Step]):
    """A table without a heading. `lines` returns a step's three lines; `columns` serve only filters and saving."""

    def __init__(self, columns: Sequence[TableColumn[Step]], lines: Callable[[Step], Sequence[Spans]]) -> None:
        super().__init__(columns, lambda step: step, id="steps")
        self._step_lines = lines

    @property
    def _lines_per_step(self) -> int:
        """The number of lines, 1 to 3, that each step gets so that all steps fit.

        The height counts one line more than it has, because the last step's stroke line is blank and may be cut off.
        For example, 8 steps get three lines each from a height of 23, and two from a height of 15.
        """
        return max(1, min(3, (self.size.height + 1) // max(1, len(self.rows.items))))

    def watch_cursor(self, old: int, new: int) -> None:
        """Redraw the step that the cursor has left and the step that it has reached."""
        super().watch_cursor(old, new)
        for row in (old, new):
            self.refresh_lines(row * self._lines_per_step, self._lines_per_step)

    async def on_click(self, event: events.Click) -> None:
        """Select the clicked step."""
        event.prevent_default()
        self.action_move(event.y // self._lines_per_step - self.cursor)

    def _arrange(self) -> None:
        """Lay the table out, and leave no room for a heading."""
        super()._arrange()
        self._head_height = 0

    def _line_at(self, y: int, scrolled: int) -> Strip:
        """Draw the line `y` of the widget; `scrolled` is the number of lines that are scrolled out above it."""
        row, line_in_step = divmod(y + scrolled, self._lines_per_step)
        if row >= len(self._shown):
            return self._painter.blank(self.size.width)
        spans = fit_spans(self._step_lines(self._shown[row])[line_in_step], self.size.width)
        is_title_or_summary = line_in_step < 2
        is_highlighted = row == self.cursor and is_title_or_summary
        style_class = "table--cursor" if is_highlighted else ""
        return self._painter.strip(spans, self.size.width, style_class)
