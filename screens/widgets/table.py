"""The table widget of all screens, whose cursor stays on its item across refreshes, sorting and filtering.

`TableRows` holds, sorts and filters the items, `TableView` draws them, and `Table` adds the cursor, marks and mouse. An
item is recognized by its *identity*, the result of a function that the screen supplies. Once the list is complete,
the cursor never moves by itself: if a refresh removes its item, nothing is selected until the user selects again, so
that a command cannot hit the wrong row.

`sorted_by` and `filter_texts` are slow with many items; they use no widget, so they can run on a thread.
"""

import re
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain, repeat
from time import monotonic
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

from textual import events
from textual.binding import Binding, BindingType
from textual.cache import LRUCache
from textual.filter import LineFilter
from textual.geometry import Region, Size
from textual.message import Message
from textual.reactive import reactive
from textual.scroll_view import ScrollView
from textual.strip import Strip

from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.words.capitals import heading_text
from hsmctl.screens.widgets.column import ColumnLayout, TableColumn, fit_spans, lay_out, wrap_spans
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, needed_filters
from hsmctl.screens.widgets.span_painter import SpanPainter

if TYPE_CHECKING:
    from hsmctl.base.row_filter import Filter, FilterTerm


_NUMBER = r"(\d[\d,]*)"


class SortOrder(NamedTuple):
    """A column and the direction."""

    column: str
    descending: bool = False

    @classmethod
    def parse(cls, text: str) -> SortOrder | None:
        """Parse `keys` or `-keys`; None if empty, for the original order."""
        name = text.strip().removeprefix("-").upper()
        if name:
            return cls(name, text.strip().startswith("-"))
        return None

    def __str__(self) -> str:
        if self.descending:
            return f"-{self.column.lower()}"
        return self.column.lower()


def next_order(order: SortOrder | None, name: str) -> SortOrder | None:
    """Return the order after another click on a column: ascending, descending, original."""
    if order is None or order.column != name:
        return SortOrder(name)
    if order.descending:
        return None
    return SortOrder(name, descending=True)


@dataclass(frozen=True, slots=True)
class RowProperties[Item]:
    """Lets a filter test properties of items that are not columns, such as a key's age."""

    names: Collection[str]
    matching: Callable[[Sequence[FilterTerm], Sequence[Item]], tuple[Sequence[Item], str]]
    """Returns the items that meet the conditions, and a note about items for which that is unknown."""


class TableRows[Item]:
    """The items of a table, and those that are shown."""

    def __init__(self, columns: Sequence[TableColumn[Item]]) -> None:
        self.columns = columns
        self.order: SortOrder | None = None
        self.filter: Filter | None = None
        self.query = ""
        self.properties: RowProperties[Item] | None = None
        self.filter_note = ""
        """What is wrong with the filter, or what it cannot know."""
        self.items: Sequence[Item] = ()
        """In the original order."""
        self.shown: Sequence[Item] = ()
        self._ordered: Sequence[Item] = ()
        self._texts: list[str] | None = None
        """The text of each sorted item that filters search."""

    @property
    def names(self) -> list[str]:
        """Names of the columns."""
        return [column.name for column in self.columns]

    @property
    def sortable(self) -> list[str]:
        """Names of the columns that the table can be sorted by."""
        return [column.name for column in self.columns if column.name and column.sortable]

    def set_items(self, items: Sequence[Item], columns: Sequence[TableColumn[Item]]) -> None:
        """Set new items or columns."""
        if items is not self.items or self.columns is not columns:
            self.items = items
            self.columns = columns
            self.set_sorted(sorted_by(items, columns, self.order), None)
        self.filter_rows()

    def set_sorted(self, ordered: Sequence[Item], texts: list[str] | None) -> None:
        """Set the sorted items and the text that filters search."""
        self._ordered = ordered
        self._texts = texts

    def filter_rows(self) -> None:
        """Apply the filter."""
        row_filter = self.filter
        self.filter_note = ""
        if not row_filter:
            self.shown = self._ordered
            return
        if self._texts is None:
            self._texts = filter_texts(self._ordered, self.columns)
        items_with_text = zip(self._ordered, self._texts, strict=True)
        self.shown = [item for item, text in items_with_text if row_filter.keeps(text)]
        if self.properties and row_filter.conditions:
            self.shown, self.filter_note = self.properties.matching(row_filter.conditions, self.shown)
        if term := self.unknown_column():
            self.filter_note = f"unknown column in {term}"

    def unknown_column(self) -> str | None:
        """Return the filter term that names a column which does not exist and matches no row as plain text."""
        if self.filter and self._texts:
            return self.filter.unknown_column(self._texts)
        return None

    def sort_work(self) -> Callable[[], tuple[Sequence[Item], list[str]]]:
        """Return a function that sorts the items and prepares their text on a thread."""
        items = self.items
        columns = self.columns
        order = self.order

        def run() -> tuple[Sequence[Item], list[str]]:
            ordered = sorted_by(items, columns, order)
            return ordered, filter_texts(ordered, columns)

        return run


def sorted_by[Item](
    items: Sequence[Item], columns: Sequence[TableColumn[Item]], order: SortOrder | None
) -> Sequence[Item]:
    """Sort the items; without a matching column, return them unchanged."""
    if order is None:
        return items
    column = next((column for column in columns if column.sortable and column.name == order.column), None)
    if column is None:
        return items
    key = column.sort_key
    if key is None:
        text = column.text
        return sorted(items, key=lambda item: natural_key(text(item)), reverse=order.descending)
    return sorted(items, key=key, reverse=order.descending)


def filter_texts[Item](items: Sequence[Item], columns: Sequence[TableColumn[Item]]) -> list[str]:
    """Return the text of each item that filters search."""
    from hsmctl.base.row_filter import searchable_text

    return [searchable_text(column.text(item) for column in columns) for item in items]


@lru_cache(maxsize=65_536)
def natural_key(text: str) -> tuple[Any, ...]:
    """Return a sort key that compares numbers in texts by value: `key 9` before `key 10`, `900` before `5,310`."""
    parts: list[Any] = re.split(_NUMBER, text.lower())
    # The split puts the numbers at the odd positions.
    parts[1::2] = [int(number.replace(",", "")) for number in parts[1::2]]
    return tuple(parts)


_MARKED: Span = ("•", TextRole.ACCENT)
_NEW: Span = ("+", TextRole.STRONG)
NEW_SECONDS = 8.0
"""How long a row is shown as new."""


class TableView[Item](ScrollView):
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
        """Create the view. `identity` identifies an item across refreshes; `empty` is shown if there are no items."""
        super().__init__(id=id)
        self.rows: TableRows[Item] = TableRows(tuple(columns))
        self.marked: frozenset[Hashable] = frozenset()
        """Identities of the marked items."""
        self._new_identities: frozenset[Hashable] = frozenset()
        self.hidden: frozenset[str] = frozenset()
        """Names of the hidden columns."""
        self.is_selection_gone = False
        """Whether a refresh took the selected item away. The cursor keeps its place, but is not shown."""
        self._identity = identity
        self._empty = tuple(empty)
        self._wrapped_empty: dict[int, Sequence[Spans]] = {}
        """Its lines for each width."""
        self._layout: ColumnLayout[Item] = ColumnLayout()
        self._arranged_for = 0, 0
        self._head_height = _heading_height(columns)
        self._painter = SpanPainter(self)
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
        self._painter.forget()
        self._strips.clear()

    def set_empty_text(self, empty: Sequence[Spans]) -> None:
        """Set the text shown if there are no items."""
        if tuple(empty) == self._empty:
            return
        self._empty = tuple(empty)
        self._wrapped_empty.clear()
        self._arrange()
        self._measure()
        self.refresh()

    def render_lines(self, crop: Region) -> list[Strip]:
        """Return the visible lines from the cache.

        Textual's own method adds border and padding to each line at every key press; this table has neither.
        """
        self._fit()  # a table that appears again at its old size gets no Resize event
        filters = self.get_line_filters()
        (_, background) = self.background_colors
        width = self.region.width
        scrolled = self.scroll_offset.y
        plain = self._painter.style(TextRole.PLAIN)
        strips = [self._line_at(y, scrolled).adjust_cell_length(width, plain) for y in crop.line_range]
        for line_filter in filters:
            strips = [strip.apply_filter(line_filter, background) for strip in strips]
        if crop.column_span == (0, width):
            return strips
        return [strip.crop(*crop.column_span) for strip in strips]

    def render_line(self, y: int) -> Strip:
        """Draw a line of the heading, a row, or the text for an empty table."""
        return self._line_at(y, self.scroll_offset.y)

    def watch_scroll_y(self, old_value: float, new_value: float) -> None:
        """Redraw the rows, and the scrollbar only when it moves visibly: it costs more than all rows."""
        step = max(1, self.virtual_size.height // max(1, 2 * self.size.height))
        if self.show_vertical_scrollbar:
            position = new_value
            if position < self.max_scroll_y:
                position = position // step * step
            self.vertical_scrollbar.position = position
        if round(old_value) != round(new_value):
            self.refresh(self.size.region)

    def _line_at(self, y: int, scrolled: int) -> Strip:
        """Return a line; `scrolled` is the number of rows above the first visible one."""
        if y < self._head_height:
            return self._heading_strip(y)
        row = y - self._head_height + scrolled
        if row < len(self._shown):
            return self._row_strip(row, at_cursor=row == self.cursor and not self.is_selection_gone)
        if not self._shown and row < len(self._empty_lines):
            return self._strip([self._empty_lines[row]])
        return self._painter.blank(self.size.width)

    @property
    def _shown(self) -> Sequence[Item]:
        return self.rows.shown

    @property
    def _line_count(self) -> int:
        """Number of lines below the heading."""
        return len(self._shown)

    @property
    def _empty_lines(self) -> Sequence[Spans]:
        if self.rows.filter and self.rows.items:
            return ((("no row matches the filter; esc removes it", TextRole.MUTED),),)
        width = self.size.width - 2
        if width not in self._wrapped_empty:
            self._wrapped_empty[width] = [line for paragraph in self._empty for line in wrap_spans(paragraph, width)]
        return self._wrapped_empty[width]

    def _measure(self) -> None:
        """Set the scrollable size to that of the heading and all lines."""
        below = self._line_count or len(self._empty_lines)
        self.virtual_size = Size(self.size.width, self._head_height + below)

    def _arrange(self) -> None:
        """Choose the visible columns and their widths."""
        columns = [column for column in self.rows.columns if self._is_visible(column)]
        self._strips.clear()
        if self._empty and not self.rows.items:
            self._head_height = 0
        else:
            self._head_height = _heading_height(self.rows.columns)
        self._layout = lay_out(columns, self.rows.items, self._room)
        self._arranged_for = self.size.width, self._room

    @property
    def filling_width(self) -> int:
        """The width that the column which takes the spare room (`fills`) has beside a scrollbar.

        The scrollbar's width is subtracted even if none is shown, so the result stays the same when one appears.
        """
        self._fit()
        width = sum(width for column, width in self._layout.columns if column.fills)
        return width + self.size.width - self._room - self.styles.scrollbar_size_vertical

    def _fit(self) -> None:
        """Arrange the columns again if their room has changed."""
        if self._arranged_for != (self.size.width, self._room):
            self._arrange()

    @property
    def _room(self) -> int:
        """Width of a line without the scrollbar, which appears if not all rows fit."""
        overflows = self._head_height + self._line_count > self.size.height
        if overflows:
            return self.size.width - self.scrollbar_size_vertical
        return self.size.width

    def _is_visible(self, column: TableColumn[Item]) -> bool:
        """Return whether the column is not hidden, and the table has the least width it asks for."""
        return self.size.width >= column.from_width and column.name not in self.hidden

    def _heading_strip(self, y: int) -> Strip:
        # `~y` is -1, -2 and so on, which keeps the heading apart from the rows in the cache.
        strip = self._strips.get((~y, False))
        height = self._head_height
        if strip is None:
            heads = (
                fit_spans(((self._title(column, y, height), TextRole.MUTED),), width, right=column.align_right)
                for column, width in self._layout.columns
            )
            strip = self._strips[~y, False] = self._strip(heads, "table--head")
        return strip

    def _title(self, column: TableColumn[Item], y: int, height: int) -> str:
        """Return a line of a heading; the last line has an arrow if the table is sorted by this column."""
        title = heading_text(column.head(y, height))
        order = self.rows.order
        sorted_here = order is not None and column.sortable and order.column == column.name
        if order is None or not sorted_here or y != height - 1:
            return title
        arrow = "↓" if order.descending else "↑"
        return f"{title}{arrow}"

    def _row_strip(self, row: int, *, at_cursor: bool) -> Strip:
        strip = self._strips.get((row, at_cursor))
        if strip is None:
            item = self._shown[row]
            cells = (column.cell(item, width) for column, width in self._layout.columns)
            style_class = "table--cursor" if at_cursor else ""
            strip = self._strip(cells, style_class, self._lead(item))
            self._strips[row, at_cursor] = strip
        return strip

    def _lead(self, item: Item) -> Span:
        if self.marked and self._identity(item) in self.marked:
            return _MARKED
        if self._new_identities and self._identity(item) in self._new_identities:
            return _NEW
        return SPACE

    def _strip(self, cells: Iterable[Iterable[Span]], over: str = "", first: Span = SPACE) -> Strip:
        """Join cells to a line as wide as the table; `first` is the mark before them.

        `over` is a component class whose style is applied on top.
        """
        leads = chain((first,), repeat((" " * self._layout.gap, TextRole.PLAIN)))
        spans = (span for lead, cell in zip(leads, cells, strict=False) for span in (lead, *cell))
        return self._painter.strip(spans, self.size.width, over)


def _heading_height(columns: Sequence[TableColumn[Any]]) -> int:
    """Return the height of the heading."""
    return max((len(column.heading) for column in columns), default=0)


class Table[Item](TableView[Item], can_focus=True):
    """A table with a cursor that keys and the mouse move.

    The item at the cursor is the selected one. If a refresh removes that item, `is_selection_gone` is set and
    `_gone_identity` remembers the item. Nothing is selected then, until the item returns, another is selected, or the
    user sorts or filters.

    A screen can also ask for an item that is not listed yet, with `select_when_listed`, `select_result` or
    `select_returned`. There is one such request at a time (`_awaited`), and it is tried again after every `show`. It
    ends when the item is selected, or when the user moves the cursor, clicks a row or changes the filter.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("up,k", "move(-1)", "one row up", show=False),
        Binding("down,j", "move(1)", "one row down", show=False),
        Binding("pageup,ctrl+b", "page(-1)", "one page up", show=False),
        Binding("pagedown,ctrl+f", "page(1)", "one page down", show=False),
        Binding("home,g", "move(-1_000_000)", "first row", show=False),
        Binding("end,G", "move(1_000_000)", "last row", show=False),
    ]

    class Moved(Message):
        """The cursor is on another item, or the selected item was refreshed."""

        def __init__(self, lines: Table[Any]) -> None:
            super().__init__()
            self.lines = lines

        @property
        def control(self) -> Table[Any]:
            """The table, for `@on` selectors."""
            return self.lines

        def can_replace(self, message: Message) -> bool:
            """Return whether this message replaces an earlier one of the same table."""
            return type(message) is type(self) and message.lines is self.lines

    class Opened(Moved):
        """An item was double-clicked."""

    class Clicked(Moved):
        """An item was clicked."""

    class Left(Message):
        """The user has moved up from the first row, or down from the last."""

        def __init__(self, *, upwards: bool) -> None:
            super().__init__()
            self.upwards = upwards

    class MenuWanted(Moved):
        """An item was clicked with the right button."""

    def __init__(
        self,
        columns: Sequence[TableColumn[Item]],
        identity: Callable[[Item], Hashable],
        *,
        id: str,
        empty: Sequence[Spans] = (),
    ) -> None:
        """Create the table. `identity` identifies an item across refreshes; `empty` is shown without items."""
        super().__init__(columns, identity, id=id, empty=empty)
        self.on_arranged: Callable[[Table[Item]], None] = lambda _: None
        """Called after the sort order or the hidden columns have changed."""
        self.shows_newest = False
        """Whether new items arrive at the top and should be in sight, even if that scrolls the cursor out of it."""
        self.lists_targets = False
        """Whether its items can be deleted. Then no other takes the selection, even after the table was empty."""
        self.is_first_reading = False
        """Whether the rows are still arriving, or being put in their order."""
        self.filled_at: float | None = None
        """When the first rows of that reading were shown, on the monotonic clock."""
        self._stays_on_first_row = False
        self._gone_identity: Hashable = None
        self._first_identity: Hashable = None
        self._listed_identities: frozenset[Hashable] | None = None
        self._expects_other_items = False
        self._awaited: Callable[[], Hashable] | None = None
        """Returns the identity of the item to select as soon as it is listed."""

    @property
    def current(self) -> Item | None:
        """The selected item."""
        if self.cursor < len(self._shown) and not self.is_selection_gone:
            return self._shown[self.cursor]
        return None

    @property
    def current_identity(self) -> Hashable:
        """The identity of the selected item; None if there is none."""
        if self.current is None:
            return None
        return self._identity(self.current)

    @property
    def marked_items(self) -> tuple[Item, ...]:
        """The marked items that still exist, including filtered ones."""
        if self.marked:
            return tuple(item for item in self.rows.items if self._identity(item) in self.marked)
        return ()

    @property
    def hidden_marks(self) -> int:
        """The number of marked items that the filter hides."""
        return len(self.marked_items) - sum(self._identity(item) in self.marked for item in self._shown)

    def mark(self, items: Iterable[Item]) -> None:
        """Mark these items, or unmark them if all are marked."""
        identities = frozenset(map(self._identity, items))
        self._stays_on_first_row = False
        if identities <= self.marked:
            self.marked -= identities
        else:
            self.marked |= identities
        self.redraw()

    @property
    def counts(self) -> tuple[int, int]:
        """Number of items shown, and of all."""
        return len(self._shown), len(self.rows.items)

    def show(self, items: Sequence[Item], columns: Sequence[TableColumn[Item]] | None = None) -> None:
        """Show these items and keep the cursor on its item. `columns` replaces the columns.

        If all marked items are gone, the marks are dropped and nothing is selected. Otherwise a command meant for them
        would act on the row under the cursor.
        """
        selected = self._selected_identity
        if items and self.filled_at is None:
            self.filled_at = monotonic()
        if columns is None:
            self.rows.set_items(items, self.rows.columns)
        else:
            self.rows.set_items(items, tuple(columns))
        if items and self.marked and not self.marked_items:  # the row at the cursor must not take their place
            selected = next(iter(self.marked))
            self.marked = frozenset()
        self._arrange()
        self._place_cursor(selected, user_requested=self._expects_other_items)
        self._expects_other_items = False
        self._select_awaited()

    def begin_first_reading(self) -> None:
        """Note that rows will arrive in any order. Until a row is chosen, the cursor stays on whichever is first."""
        self.is_first_reading = True
        if not self.rows.items:
            self.filled_at = None
            self._stays_on_first_row = not self.is_selection_gone

    def end_first_reading(self) -> None:
        """Let the cursor stay on its item from now on."""
        self.is_first_reading = False
        self._stays_on_first_row = False

    def reveal_new_first_row(self) -> None:
        """Scroll to a row that has just become the first, which is the worst. A cursor too far below moves to it."""
        earlier = self._first_identity
        self._first_identity = self._identity(self._shown[0]) if self._shown else None
        if earlier in (None, self._first_identity) or not self._shown:
            return
        if self.cursor >= max(1, self.size.height - self._head_height):
            self._select_row(0)
        self.scroll_to(y=0, animate=False)

    def point_out_new_rows(self) -> None:
        """Briefly show a sign at the rows that have come since the last call. Call it only with a complete list."""
        earlier = self._listed_identities
        self._listed_identities = frozenset(map(self._identity, self.rows.items))
        if earlier is not None and (added := self._listed_identities - earlier):
            self._show_as_new(self._new_identities | added)
            self.set_timer(NEW_SECONDS, lambda: self._show_as_new(self._new_identities - added))

    def _show_as_new(self, identities: frozenset[Hashable]) -> None:
        self._new_identities = identities
        self._strips.clear()
        self.refresh()

    async def prepare(self) -> None:
        """Sort the items and prepare their text for filters, on a thread."""
        rows = self.rows
        items = rows.items
        columns = rows.columns
        order = rows.order
        ordered, texts = await call(rows.sort_work())
        if items is rows.items and columns is rows.columns and order == rows.order:
            rows.set_sorted(ordered, texts)

    async def sort(self, order: SortOrder | None) -> None:
        """Sort by a column; None restores the original order."""
        self.rows.order = order
        await self.prepare()
        selected = self._selected_identity
        self.rows.filter_rows()
        self._place_cursor(selected, user_requested=True)
        self.on_arranged(self)

    def select(self, identity: Hashable) -> bool:
        """Select the item with this identity and return whether it exists."""
        index = self._index_of(identity, -1)
        if index >= 0:
            self._select_row(index)
        return index >= 0

    def select_when_listed(self, identity: Hashable) -> None:
        """Select an item now or as soon as it is listed, unless the cursor is moved before.

        An identity with several parts is also found by its first.
        """

        def find_identity() -> Hashable:
            for candidate in map(self._identity, self._shown):
                if candidate == identity or (isinstance(candidate, tuple) and candidate[:1] == (identity,)):
                    return candidate
            return None

        self._awaited = None if identity is None else find_identity
        self._select_awaited()

    def select_result(self, name: str, earlier: Iterable[Item]) -> None:
        """Select the item that a command has just given this name, once it is listed.

        Items in `earlier` that already had the name are ignored.
        """
        name_of = self.rows.columns[0].text
        namesakes = {self._identity(item) for item in earlier if name_of(item) == name}

        def find_identity() -> Hashable:
            identities = {self._identity(item) for item in self._shown if name_of(item) == name} - namesakes
            if len(identities) == 1:
                return identities.pop()
            return None

        self._awaited = find_identity
        self._select_awaited()

    def select_returned(self, returned_ids: Callable[[], Iterable[str]]) -> None:
        """Select the first new item whose identity a running command returns, once it is listed."""
        earlier_identities = set(map(self._identity, self.rows.items))

        def find_identity() -> Hashable:
            added = set(map(self._identity, self._shown)) - earlier_identities
            return next((identity for identity in returned_ids() if identity in added), None)

        self._awaited = find_identity
        self._select_awaited()

    def clear(self) -> None:
        """Remove all rows; the selected one is selected again when it returns."""
        selected = self.current_identity
        self.show(())
        self.begin_first_reading()
        if self._awaited is None and not self.lists_targets:
            self.select_when_listed(selected)

    def expect_other_items(self) -> None:
        """Note that the user asked for different items in the next `show`.

        If the selected item is not among them, the one in its place is selected.
        """
        self._expects_other_items = True

    def keep_selection(self) -> None:
        """Cancel a pending request to select an item once it is listed."""
        self._awaited = None

    def hold_selection(self) -> None:
        """Keep the cursor on its item, because a command is about to act on it."""
        self.keep_selection()
        self._stays_on_first_row = False

    def _select_awaited(self) -> None:
        if self._awaited and (identity := self._awaited()) is not None and self.select(identity):
            self._awaited = None

    def _select_row(self, row: int) -> None:
        """Select a row. If the cursor is there already but was not shown, redraw it and post `Moved`."""
        was_gone = self.is_selection_gone
        self._stays_on_first_row = False
        self.is_selection_gone = False
        if was_gone and row == self.cursor:
            self.watch_cursor(row, row)
        self.cursor = row

    def hide(self, hidden: Iterable[str]) -> None:
        """Hide these columns and show all others."""
        self.hidden = frozenset(hidden)
        self._arrange()
        self.refresh()
        self.on_arranged(self)

    def filter_rows(self, query: str) -> None:
        """Show only the items that match the query."""
        from hsmctl.base.row_filter import Filter

        selected = self._selected_identity
        properties = self.rows.properties.names if self.rows.properties else ()
        if query != self.rows.query:
            self.keep_selection()
        self.rows.query = query
        self.rows.filter = Filter.parse(query, self.rows.names, properties)
        self.rows.filter_rows()
        self._place_cursor(selected, user_requested=True)

    def action_move(self, by: int) -> None:
        """Move the cursor by rows, and post `Left` if a single step would leave the table.

        If the selected item is gone, the item after it already stands at the cursor, so a move down is one row shorter.
        """
        self.keep_selection()
        if self.is_selection_gone and by > 0:
            by -= 1
        elif not self.is_selection_gone and abs(by) == 1 and not 0 <= self.cursor + by < len(self._shown):
            self.post_message(self.Left(upwards=by < 0))
        self._select_row(max(0, min(len(self._shown) - 1, self.cursor + by)))

    def action_page(self, by: int) -> None:
        """Move the cursor by pages."""
        self.action_move(by * max(1, self.size.height - self._head_height - 1))

    def watch_cursor(self, old: int, new: int) -> None:
        """Redraw the two affected lines and scroll to the cursor."""
        for row in (old, new):
            self.refresh_lines(row + self._head_height)
        self._follow()
        self.post_message(self.Moved(self))

    def on_mount(self) -> None:
        """Set the right height before the first frame."""
        self._arrange()
        self._measure()

    def on_resize(self) -> None:
        """Fit the columns to the new width."""
        self._fit()
        self._measure()
        self._follow()

    async def on_click(self, event: events.Click) -> None:
        """Select the clicked item, open it on a double click, or sort by the clicked heading."""
        row = self._row_at(event.y)
        if event.y < self._head_height:
            await self._sort_at(event.x)
        elif row < len(self._shown):
            self.keep_selection()
            self._select_row(row)
            if event.button == 3:
                self.post_message(self.MenuWanted(self))
            elif event.chain == 2:
                self.post_message(self.Opened(self))
            else:
                self.post_message(self.Clicked(self))

    def _row_at(self, y: int) -> int:
        """Return the index of the row at a screen line."""
        return y - self._head_height + self.scroll_offset.y

    async def _sort_at(self, x: int) -> None:
        """Sort by the clicked column; a second click reverses the order, a third restores the original one."""
        column = self._layout.column_at(x)
        if column is not None and column.name in self.rows.sortable:
            await self.sort(next_order(self.rows.order, column.name))

    @property
    def _selected_identity(self) -> Hashable:
        """The identity of the selected item, even while the item is gone, because it may come back.

        It is None while the cursor stays on the first row, whatever item that has.
        """
        if self._stays_on_first_row:
            return None
        if self.is_selection_gone:
            return self._gone_identity
        return self.current_identity

    def _place_cursor(self, selected: Hashable, *, user_requested: bool) -> None:
        """Put the cursor back on the item with the identity `selected`, after the rows have changed.

        Args:
            user_requested: Whether the user caused the change, for example by filtering or sorting.
        """
        index = self._index_of(selected, -1)
        is_missing = selected is not None and index < 0
        self.is_selection_gone = is_missing and (self.lists_targets or bool(self._shown)) and not user_requested
        self._gone_identity = selected
        if index < 0:
            index = self.cursor
        self.set_reactive(Table.cursor, max(0, min(index, len(self._shown) - 1)))
        self._measure()
        if user_requested or not self.shows_newest or self.scroll_offset.y:
            self._follow()
        self.redraw()
        self.call_later(self._announce)

    def _announce(self) -> None:
        """Post `Moved`.

        Callers defer this, because a message posted while the screen handles another of this table would be lost.
        """
        self.post_message(self.Moved(self))

    def _index_of(self, identity: Hashable, default: int) -> int:
        """Return the row of the item with this identity."""
        indexes = (row for row, item in enumerate(self._shown) if self._identity(item) == identity)
        return next(indexes, default)

    def _follow(self) -> None:
        """Scroll just enough to show the cursor."""
        room = max(1, self.size.height - self._head_height)
        top = max(self.cursor - room + 1, min(self.scroll_offset.y, self.cursor))
        if top != self.scroll_offset.y:
            self.scroll_to(y=top, animate=False)
