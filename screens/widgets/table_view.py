"""Draw only the visible rows of a table: 16,666 rows are as fast as ten. Text is never read as markup."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import chain, repeat
from typing import Any, ClassVar, Generic, TypeVar

from hsmctl.screens.widgets.column import TableColumn, fit_spans, wrap_spans
from hsmctl.screens.widgets.column_widths import ColumnLayout, lay_out
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, needed_filters
from hsmctl.screens.widgets.span_painter import SpanPainter
from hsmctl.screens.widgets.table_rows import TableRows
from textual.cache import LRUCache
from textual.filter import LineFilter
from textual.geometry import Region, Size
from textual.reactive import reactive
from textual.scroll_view import ScrollView
from textual.strip import Strip

Item = TypeVar("Item")
_SPACE: Span = (" ", TextRole.PLAIN)
_MARKED: Span = ("•", TextRole.ACCENT)


class TableView(ScrollView, Generic[Item]):
    """The heading and the rows of a table."""

    COMPONENT_CLASSES: ClassVar[set[str]] = {"table--cursor", "table--head"}
    cursor: reactive[int] = reactive(0, repaint=False)

    def __init__(
        self,
        columns: Sequence[TableColumn[Item]],
        identity: Callable[[Item], Hashable],
        *,
        id: str,
        empty: Sequence[Spans] = (),
    ) -> None:
        """`identity` identifies an item across refreshes; `empty` is shown if there are no items."""
        super().__init__(id=id)
        self.rows: TableRows[Item] = TableRows(tuple(columns))
        self.marked: frozenset[Hashable] = frozenset()
        """Identities of the marked items."""
        self.hidden: frozenset[str] = frozenset()
        """Names of the hidden columns."""
        self._identity = identity
        self._empty = tuple(empty)
        self._layout: ColumnLayout[Item] = ColumnLayout()
        self._head_height = _height(columns)
        self._brush = SpanPainter(self)
        self._strips: LRUCache[tuple[int, bool], Strip] = LRUCache(512)
        """Drawn lines by row and whether the cursor is there. Lines of the heading have negative numbers."""

    def redraw(self) -> None:
        """Redraw everything, because values such as ages have changed."""
        self._arrange()
        self.refresh()

    def get_line_filters(self) -> Sequence[LineFilter]:
        """Return only the filters that our styles need."""
        return needed_filters(super().get_line_filters())

    def notify_style_update(self) -> None:
        """Drop lines drawn in old colours."""
        super().notify_style_update()
        self._brush.forget()
        self._strips.clear()

    def set_empty_text(self, empty: Sequence[Spans]) -> None:
        """Set the text shown if there are no items."""
        self._empty = tuple(empty)
        self._arrange()
        self._measure()
        self.refresh()

    def render_lines(self, crop: Region) -> list[Strip]:
        """Return the visible lines from the cache.

        Textual's own method adds border and padding to each line at every key press; this table has neither.
        """
        filters, (_, background), width = self.get_line_filters(), self.background_colors, self.region.width
        scrolled, plain = self.scroll_offset.y, self._brush.style(TextRole.PLAIN)
        strips = [self._at(y, scrolled).adjust_cell_length(width, plain) for y in crop.line_range]
        for each in filters:
            strips = [strip.apply_filter(each, background) for strip in strips]
        return strips if crop.column_span == (0, width) else [strip.crop(*crop.column_span) for strip in strips]

    def render_line(self, y: int) -> Strip:
        """Draw a line of the heading, a row, or the text for an empty table."""
        return self._at(y, self.scroll_offset.y)

    def watch_scroll_y(self, old_value: float, new_value: float) -> None:
        """Redraw the rows, and the scrollbar only when it moves visibly: it costs more than all rows."""
        step = max(1, self.virtual_size.height // max(1, 2 * self.size.height))
        if self.show_vertical_scrollbar:
            self.vertical_scrollbar.position = new_value if new_value >= self.max_scroll_y else new_value // step * step
        if round(old_value) != round(new_value):
            self.refresh(self.size.region)

    def _at(self, y: int, scrolled: int) -> Strip:
        """Return a line; `scrolled` is the number of rows above the first visible one."""
        if y < self._head_height:
            return self._head(y)
        row = y - self._head_height + scrolled
        if row < len(self._shown):
            return self._line(row, at_cursor=row == self.cursor)
        if not self._shown and row < len(self._words):
            return self._strip([self._words[row]])
        return self._brush.blank(self.size.width)

    @property
    def _shown(self) -> Sequence[Item]:
        return self.rows.shown

    @property
    def _words(self) -> Sequence[Spans]:
        if self.rows.filter and self.rows.items:
            return ((("no row matches the filter; esc removes it", TextRole.MUTED),),)
        return [line for each in self._empty for line in wrap_spans(each, self.size.width - 2)]

    def _measure(self) -> None:
        below = len(self._shown) or len(self._words)
        self.virtual_size = Size(self.size.width, self._head_height + below)

    def _arrange(self) -> None:
        """Choose the visible columns and their widths."""
        columns = [column for column in self.rows.columns if self._wanted(column)]
        self._strips.clear()
        self._head_height = _height(self.rows.columns) if self.rows.items or not self._empty else 0
        self._layout = lay_out(columns, self.rows.items, self._room)

    @property
    def _room(self) -> int:
        """Width of a line without the scrollbar, which appears if not all rows fit."""
        overflows = self._head_height + len(self._shown) > self.size.height
        return self.size.width - (self.scrollbar_size_vertical if overflows else 0)

    def _wanted(self, column: TableColumn[Item]) -> bool:
        """Return whether there is room for the column and it is not hidden."""
        return self.size.width >= column.from_width and column.name not in self.hidden

    def _head(self, y: int) -> Strip:
        strip, height = self._strips.get((~y, False)), self._head_height
        if strip is None:
            heads = (
                fit_spans(((self._title(column, y, height), TextRole.MUTED),), width, right=column.align_right)
                for column, width in self._layout.columns
            )
            strip = self._strips[~y, False] = self._strip(heads, "table--head")
        return strip

    def _title(self, column: TableColumn[Item], y: int, height: int) -> str:
        """Return a line of a heading; the last line has an arrow if the table is sorted by this column."""
        order = self.rows.order
        sorted_here = order is not None and column.sortable and order.column == column.name and y == height - 1
        arrow = ("↓" if order.descending else "↑") if order and sorted_here else ""
        return f"{column.head(y, height)}{arrow}"

    def _line(self, row: int, *, at_cursor: bool) -> Strip:
        strip = self._strips.get((row, at_cursor))
        if strip is None:
            item = self._shown[row]
            cells = (
                fit_spans(column.spans(item), width, right=column.align_right) for column, width in self._layout.columns
            )
            picked = bool(self.marked) and self._identity(item) in self.marked
            strip = self._strip(cells, "table--cursor" if at_cursor else "", _MARKED if picked else _SPACE)
            self._strips[row, at_cursor] = strip
        return strip

    def _strip(self, cells: Iterable[Iterable[Span]], over: str = "", first: Span = _SPACE) -> Strip:
        """Join cells to a line as wide as the table; `first` is the mark before them.

        `over` is a component class whose style is applied on top.
        """
        leads = chain((first,), repeat((" " * self._layout.gap, TextRole.PLAIN)))
        spans = (span for lead, cell in zip(leads, cells, strict=False) for span in (lead, *cell))
        return self._brush.strip(spans, self.size.width, over)


def _height(columns: Sequence[TableColumn[Any]]) -> int:
    """Return the height of the heading."""
    return max((len(column.heading) for column in columns), default=0)
