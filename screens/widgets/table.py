"""A table with a cursor that stays on its item when the items are refreshed, sorted or filtered."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, ClassVar, TypeVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.glyph import Spans
from hsmctl.screens.widgets.table_rows import SortOrder, next_order
from hsmctl.screens.widgets.table_view import TableView
from textual import events
from textual.binding import Binding, BindingType
from textual.message import Message

Item = TypeVar("Item")


class Table(TableView[Item], can_focus=True):
    """The table."""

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
        """`identity` identifies an item across refreshes; `empty` is shown if there are no items."""
        super().__init__(columns, identity, id=id, empty=empty)
        self.on_arranged: Callable[[Table[Item]], None] = lambda _: None
        """Called after the sort order or the hidden columns have changed."""
        self._moved = False
        self._awaited: Callable[[Hashable], bool] | None = None
        """Recognizes the identity of the item to select as soon as it is listed."""

    @property
    def current(self) -> Item | None:
        """The selected item."""
        return self._shown[self.cursor] if self.cursor < len(self._shown) else None

    @property
    def current_identity(self) -> Hashable:
        """The identity of the selected item; None if there is none."""
        return None if self.current is None else self._identity(self.current)

    @property
    def marked_items(self) -> tuple[Item, ...]:
        """The marked items that still exist, including filtered ones."""
        return tuple(item for item in self.rows.items if self._identity(item) in self.marked) if self.marked else ()

    def mark(self, items: Iterable[Item]) -> None:
        """Mark these items, or unmark them if all are marked."""
        identities = frozenset(map(self._identity, items))
        self.marked = self.marked - identities if identities <= self.marked else self.marked | identities
        self.redraw()

    @property
    def counts(self) -> tuple[int, int]:
        """Number of items shown, and of all."""
        return len(self._shown), len(self.rows.items)

    def show(self, items: Sequence[Item], columns: Sequence[TableColumn[Item]] | None = None) -> None:
        """Show these items and keep the cursor on its item. `columns` replaces the columns."""
        current = self.current
        self.rows.set_items(items, self.rows.columns if columns is None else tuple(columns))
        self._arrange()
        self._place_cursor(current)
        self._select_awaited()

    async def prepare(self) -> None:
        """Sort the items and prepare their text for filters, on a thread."""
        rows = self.rows
        items, columns, order = rows.items, rows.columns, rows.order
        ordered, texts = await call(rows.sort_work())
        if items is rows.items and columns is rows.columns and order == rows.order:
            rows.set_sorted(ordered, texts)

    async def sort(self, order: SortOrder | None) -> None:
        """Sort by a column; None restores the original order."""
        current, self.rows.order = self.current, order
        await self.prepare()
        self.rows.filter_rows()
        self._place_cursor(current)
        self.on_arranged(self)

    def select(self, identity: Hashable) -> bool:
        """Select the item with this identity and return whether it exists."""
        index = self._index_of(identity, -1)
        if index >= 0:
            self._moved = True
            self.cursor = index
        return index >= 0

    def select_when_listed(self, identity: Hashable) -> None:
        """Select an item now or as soon as it is listed, unless the cursor is moved before."""
        self._awaited = None if identity is None else lambda each: each == identity
        self._select_awaited()

    def select_next_new(self) -> None:
        """Select the next item that is added, unless the cursor is moved before."""
        known = frozenset(map(self._identity, self.rows.items))
        self._awaited = lambda each: each not in known

    def keep_selection(self) -> None:
        """Let the cursor stay with its item from now on, whatever is listed."""
        self._moved, self._awaited = bool(self._shown), None

    def _select_awaited(self) -> None:
        found = next(filter(self._awaited, map(self._identity, self._shown)), None) if self._awaited else None
        if found is not None:
            self._awaited = None
            self.select(found)

    def hide(self, hidden: Iterable[str]) -> None:
        """Hide these columns and show all others."""
        self.hidden = frozenset(hidden)
        self._arrange()
        self.refresh()
        self.on_arranged(self)

    def filter_rows(self, query: str) -> None:
        """Show only the items that match the query."""
        from hsmctl.base.row_filter import Filter

        current = self.current
        self.rows.filter = Filter.parse(query, self.rows.names)
        self.rows.filter_rows()
        self._place_cursor(current)

    def action_move(self, by: int) -> None:
        """Move the cursor by rows. From then on it stays with its item."""
        self.keep_selection()
        self.cursor = max(0, min(len(self._shown) - 1, self.cursor + by))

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
        self._arrange()
        self._measure()
        self._follow()

    async def on_click(self, event: events.Click) -> None:
        """Select the clicked item, open it on a double click, or sort by the clicked heading."""
        row = event.y - self._head_height + self.scroll_offset.y
        if event.y < self._head_height:
            await self._sort_at(event.x)
        elif row < len(self._shown):
            self.keep_selection()
            self.cursor = row
            kind = self.MenuWanted if event.button == 3 else self.Opened if event.chain == 2 else self.Clicked
            self.post_message(kind(self))

    async def _sort_at(self, x: int) -> None:
        """Sort by the clicked column; a second click reverses the order, a third restores the original one."""
        column = self._layout.at(x)
        if column is not None and column.name in self.rows.sortable:
            await self.sort(next_order(self.rows.order, column.name))

    def _place_cursor(self, current: Item | None) -> None:
        """Keep the cursor on its item once it was moved; before that, on the first row, which is the worst."""
        self._measure()
        index = self.cursor
        if current is not None and self._moved:
            index = self._index_of(self._identity(current), index)
        self.set_reactive(Table.cursor, max(0, min(index, len(self._shown) - 1)))
        self._follow()
        self.redraw()
        self.call_later(self._announce)

    def _announce(self) -> None:
        """Send the message later: one sent while the screen handles a message of this table would be lost."""
        self.post_message(self.Moved(self))

    def _index_of(self, identity: Hashable, otherwise: int) -> int:
        """Return the row of the item with this identity."""
        indexes = (row for row, item in enumerate(self._shown) if self._identity(item) == identity)
        return next(indexes, otherwise)

    def _follow(self) -> None:
        """Scroll just enough to show the cursor."""
        room = max(1, self.size.height - self._head_height)
        top = max(self.cursor - room + 1, min(self.scroll_offset.y, self.cursor))
        if top != self.scroll_offset.y:
            self.scroll_to(y=top, animate=False)
