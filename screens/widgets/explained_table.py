"""A table without a heading, in which the selected row has more lines right below it."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import TypeVar

from hsmctl.screens.widgets.column import fit_spans
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size
from textual.strip import Strip

Item = TypeVar("Item")


class ExplainedTable(Table[Item]):
    """`explain` returns the lines below an item, for a width."""

    def __init__(
        self, identity: Callable[[Item], Hashable], explain: Callable[[Item, int], Sequence[Spans]], *, id: str
    ) -> None:
        super().__init__((), identity, id=id)
        self._explain = explain
        self._explanation: Sequence[Spans] = ()

    def explain_again(self) -> None:
        """Make the lines below the selected item again."""
        self._measure()
        self.refresh()

    def watch_cursor(self, old: int, new: int) -> None:
        """Redraw all lines, because the explanation moves too."""
        self.explain_again()
        super().watch_cursor(old, new)

    @property
    def _line_count(self) -> int:
        return len(self._shown) + len(self._explanation)

    def _measure(self) -> None:
        self._explanation = ()
        if self.cursor < len(self._shown):
            self._explanation = self._explain(self._shown[self.cursor], self.size.width - self.scrollbar_size_vertical)
        self.virtual_size = Size(self.size.width, self._line_count or len(self._empty_lines))

    def _row_at(self, y: int) -> int:
        line = y + self.scroll_offset.y
        if line <= self.cursor:
            return line
        return max(self.cursor, line - len(self._explanation))

    def _line_at(self, y: int, scrolled: int) -> Strip:
        below_cursor = y + scrolled - self.cursor - 1
        if below_cursor < 0:
            return super()._line_at(y, scrolled)
        if below_cursor < len(self._explanation):
            return self._painter.strip(fit_spans(self._explanation[below_cursor], self._room), self.size.width)
        return super()._line_at(y, scrolled - len(self._explanation))

    def _follow(self) -> None:
        """Scroll just enough to show the selected row and its explanation."""
        end = self.cursor + 1 + len(self._explanation)
        top = min(self.cursor, max(end - self.size.height, self.scroll_offset.y))
        if top != self.scroll_offset.y:
            self.scroll_to(y=top, animate=False)
