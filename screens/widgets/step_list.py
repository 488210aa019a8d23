"""The list of steps in the wizard for a new cluster. Each step takes one to three lines, as room allows.

It is a `Table`, and so has a cursor, a filter and saving, but it draws the lines that a callback returns instead of
columns. `self._shown` is the base class's list of visible items.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import TypeVar

from hsmctl.screens.widgets.column import TableColumn, fit_spans
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.table import Table
from textual import events
from textual.strip import Strip

Step = TypeVar("Step", bound=Hashable)


class StepList(Table[Step]):
    """A table without a heading. `lines` returns a step's three lines; `columns` serve only filters and saving."""

    def __init__(self, columns: Sequence[TableColumn[Step]], lines: Callable[[Step], Sequence[Spans]]) -> None:
        super().__init__(columns, lambda step: step, id="steps")
        self._step_lines = lines

    @property
    def _lines_per_step(self) -> int:
        return max(1, min(3, (self.size.height + 1) // max(1, len(self.rows.items))))

    def watch_cursor(self, old: int, new: int) -> None:
        """Redraw the lines of both steps."""
        super().watch_cursor(old, new)
        for row in (old, new):
            self.refresh_lines(row * self._lines_per_step, self._lines_per_step)

    async def on_click(self, event: events.Click) -> None:
        """Select the clicked step."""
        event.prevent_default()
        self.action_move(event.y // self._lines_per_step - self.cursor)

    def _arrange(self) -> None:
        super()._arrange()
        self._head_height = 0

    def _line_at(self, y: int, scrolled: int) -> Strip:
        row, part = divmod(y + scrolled, self._lines_per_step)
        if row >= len(self._shown):
            return self._painter.blank(self.size.width)
        spans = fit_spans(self._step_lines(self._shown[row])[part], self.size.width)
        is_highlighted = row == self.cursor and part < 2
        style_class = "table--cursor" if is_highlighted else ""
        return self._painter.strip(spans, self.size.width, style_class)
