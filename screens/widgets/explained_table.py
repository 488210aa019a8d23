"""A table without a heading that shows extra lines, an explanation, directly below the selected row.

The problem lists use it to expand the selected problem. It overrides the methods of `Table` that map screen lines to
rows, because the explanation pushes the later rows down. `self._shown` is the base class's list of visible items.
"""

from collections.abc import Callable, Hashable, Sequence

from textual.geometry import Size
from textual.strip import Strip

from hsmctl.screens.widgets.column import fit_spans
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.table import Table


class ExplainedTable[Item](Table[Item]):
    """A `Table` whose `explain` callback takes the selected item and a width, and returns the lines below it."""

    def __init__(
        self, identity: Callable[[Item], Hashable], explain: Callable[[Item, int], Sequence[Spans]], *, id: str
    ) -> None:
        """Create an empty table. `identity` returns what identifies an item across refreshes."""
        super().__init__((), identity, id=id)
        self._explain = explain
        self._explanation: Sequence[Spans] = ()

    def explain_again(self) -> None:
        """Rebuild the explanation of the selected item, and redraw."""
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
        """Rebuild the explanation, and set the scrollable height to include it."""
        self._explanation = ()
        if self.cursor < len(self._shown):
            self._explanation = self._explain(self._shown[self.cursor], self.size.width - self.scrollbar_size_vertical)
        self.virtual_size = Size(self.size.width, self._line_count or len(self._empty_lines))

    def _row_at(self, y: int) -> int:
        """Return the index of the row at a screen line. The explanation counts as part of the selected row."""
        line = y + self.scroll_offset.y
        if line <= self.cursor:
            return line
        return max(self.cursor, line - len(self._explanation))

    def _line_at(self, y: int, scrolled: int) -> Strip:
        """Draw screen line `y`, given that `scrolled` lines are above the visible area."""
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
