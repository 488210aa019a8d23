"""A table without column headings whose rows are grouped under headings, used by the actions menu.

A *row* is an item that the cursor can select. A *line* is a row or a group's heading: the groups `{"Keys": [a, b],
"Users": [c]}` have the lines `["Keys", 0, 1, "Users", 2]`. So this class overrides the methods of `Table` that map
lines to rows.
"""

from collections.abc import Mapping, Sequence

from textual.strip import Strip

from hsmctl.screens.widgets.column import fit_spans
from hsmctl.screens.widgets.glyph import TextRole
from hsmctl.screens.widgets.table import Table


class GroupedTable[Item](Table[Item]):
    """A `Table` with group titles, which the cursor skips."""

    _lines: Sequence[int | str] = ()
    """For each line, the number of its row or the text of its heading."""

    def show_groups(self, groups: Mapping[str, Sequence[Item]]) -> None:
        """Show items by their headings; an empty heading takes no line."""
        items: list[Item] = []
        lines: list[int | str] = []
        for heading, members in groups.items():
            if heading:
                lines.append(heading)
            lines += range(len(items), len(items) + len(members))
            items += members
        self._lines = lines
        self.show(items)

    def watch_cursor(self, old: int, new: int) -> None:
        """Redraw all lines, because rows and lines have different numbers."""
        self.refresh()
        super().watch_cursor(old, new)

    @property
    def _line_count(self) -> int:
        return len(self._lines)

    def _row_at(self, y: int) -> int:
        """Return the index of the row at a screen line; for a title or an empty line, an index past the last row."""
        line = y + self.scroll_offset.y
        if line < len(self._lines) and isinstance(row := self._lines[line], int):
            return row
        return len(self._shown)

    def _line_at(self, y: int, scrolled: int) -> Strip:
        """Draw screen line `y`, given that `scrolled` lines are above the visible area.

        The base class draws the row with the index `y + scrolled`, so a row is drawn by passing its index and 0. Past
        the last line, the base class draws a blank or the text for an empty table.
        """
        if y + scrolled >= len(self._lines):
            return super()._line_at(y, scrolled)
        line = self._lines[y + scrolled]
        if isinstance(line, int):
            return super()._line_at(line, 0)
        return self._painter.strip(fit_spans(((line, TextRole.HEADING),), self._room), self.size.width)

    def _follow(self) -> None:
        """Scroll just enough to show the cursor and the line above it, which may be its heading.

        The top line stays if it can. It moves up to `line - 1` if that is above the view, and down until the cursor is
        on the last visible line if the cursor is below the view.
        """
        if self.cursor not in self._lines:
            return
        line = self._lines.index(self.cursor)
        top = max(0, line - max(2, self.size.height) + 1, min(self.scroll_offset.y, line - 1))
        if top != self.scroll_offset.y:
            self.scroll_to(y=top, animate=False)
