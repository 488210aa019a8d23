"""A table whose last column continues on further lines instead of being cut, used by the Sync tab."""

from collections.abc import Sequence

from textual.strip import Strip

from hsmctl.screens.widgets.column import fit_spans, wrap_spans
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.table import Table

_MOST_ROWS = 40
"""A longer list is not wrapped: it fills its panel, and measuring every row would slow it down."""


class WrappedTable[Item](Table[Item]):
    """A `Table` in which a row takes several lines if its last column `fills` the room and needs more."""

    _lines: Sequence[tuple[int, int, Spans]] = ()
    """For each line: its row, its position within the row, and its part of the last cell. Empty if no row wraps."""

    @property
    def full_height(self) -> int:
        """The lines that all rows need, with the heading."""
        self._fit()
        return self._head_height + self._line_count

    @property
    def has_wrapped_rows(self) -> bool:
        """Whether a row takes more than one line."""
        return bool(self._lines)

    def watch_cursor(self, old: int, new: int) -> None:
        """Redraw all lines if rows and lines have different numbers."""
        if self._lines:
            self.refresh()
        super().watch_cursor(old, new)

    @property
    def _line_count(self) -> int:
        return len(self._lines) or len(self._shown)

    def _arrange(self) -> None:
        self._lines = ()
        super()._arrange()
        columns = self._layout.columns
        if not (self.size.width and columns and columns[-1][0].fills and len(self._shown) <= _MOST_ROWS):
            return
        column, width = columns[-1]
        lines = [
            (row, position, part)
            for row, item in enumerate(self._shown)
            for position, part in enumerate(wrap_spans(column.spans(item), width - 1))  # room for a scrollbar
        ]
        if len(lines) > len(self._shown):
            self._lines = lines
            self._arranged_for = self.size.width, self._room

    def _measure(self) -> None:
        self._arrange()
        super()._measure()

    def _row_at(self, y: int) -> int:
        line = super()._row_at(y)
        if 0 <= line < len(self._lines):
            return self._lines[line][0]
        return line

    def _line_at(self, y: int, scrolled: int) -> Strip:
        line = y - self._head_height + scrolled
        if y < self._head_height or line >= len(self._lines):
            return super()._line_at(y, scrolled)
        row, position, part = self._lines[line]
        item = self._shown[row]
        *columns, (_, last_width) = self._layout.columns
        cells = [fit_spans((), width) if position else column.cell(item, width) for column, width in columns]
        is_selected = row == self.cursor and not self.is_selection_gone
        return self._strip([*cells, fit_spans(part, last_width)], "table--cursor" if is_selected else "")

    def _follow(self) -> None:
        """Scroll just enough to show all lines of the selected row."""
        lines = [line for line, (row, _, _) in enumerate(self._lines) if row == self.cursor]
        if not lines:
            super()._follow()
            return
        room = max(1, self.size.height - self._head_height)
        top = min(lines[0], max(lines[-1] - room + 1, self.scroll_offset.y))
        if top != self.scroll_offset.y:
            self.scroll_to(y=top, animate=False)
