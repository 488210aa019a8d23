"""Sort and filter the items of a table.

`prepared` and `sorted_by` are slow with many items; they use no widget, so they can run on a thread.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from hsmctl.screens.widgets.column import TableColumn

if TYPE_CHECKING:
    from hsmctl.base.row_filter import Filter

Item = TypeVar("Item")

_NUMBER = r"(\d[\d,]*)"


class SortOrder(NamedTuple):
    """A column and the direction."""

    column: str
    descending: bool = False

    @classmethod
    def parse(cls, text: str) -> SortOrder | None:
        """Parse `keys` or `-keys`; None if empty, for the original order."""
        name = text.strip().removeprefix("-").upper()
        return cls(name, text.strip().startswith("-")) if name else None

    def __str__(self) -> str:
        return f"{'-' if self.descending else ''}{self.column.lower()}"


def next_order(order: SortOrder | None, name: str) -> SortOrder | None:
    """Return the order after another click on a column: ascending, descending, original."""
    if order is None or order.column != name:
        return SortOrder(name)
    return None if order.descending else SortOrder(name, descending=True)


class TableRows(Generic[Item]):
    """The items of a table, and those that are shown."""

    def __init__(self, columns: Sequence[TableColumn[Item]]) -> None:
        self.columns = columns
        self.order: SortOrder | None = None
        self.filter: Filter | None = None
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
            self.items, self.columns = items, columns
            self.set_sorted(sorted_by(items, columns, self.order), None)
        self.filter_rows()

    def set_sorted(self, ordered: Sequence[Item], texts: list[str] | None) -> None:
        """Set the sorted items and the text that filters search."""
        self._ordered, self._texts = ordered, texts

    def filter_rows(self) -> None:
        """Apply the filter."""
        wanted = self.filter
        if not wanted:
            self.shown = self._ordered
            return
        if self._texts is None:
            self._texts = filter_texts(self._ordered, self.columns)
        kept = zip(self._ordered, self._texts, strict=True)
        self.shown = [item for item, text in kept if wanted.keeps(text)]

    def sort_work(self) -> Callable[[], tuple[Sequence[Item], list[str]]]:
        """Return a function that sorts the items and prepares their text on a thread."""
        items, columns, order = self.items, self.columns, self.order

        def run() -> tuple[Sequence[Item], list[str]]:
            ordered = sorted_by(items, columns, order)
            return ordered, filter_texts(ordered, columns)

        return run


def sorted_by(items: Sequence[Item], columns: Sequence[TableColumn[Item]], order: SortOrder | None) -> Sequence[Item]:
    """Sort the items; without a matching column, return them unchanged."""
    column = next((column for column in columns if order and column.sortable and column.name == order.column), None)
    if column is None or order is None:
        return items
    key = column.sort_key
    if key is None:
        text = column.text
        return sorted(items, key=lambda item: natural_key(text(item)), reverse=order.descending)
    return sorted(items, key=key, reverse=order.descending)


def filter_texts(items: Sequence[Item], columns: Sequence[TableColumn[Item]]) -> list[str]:
    """Return the text of each item that filters search."""
    from hsmctl.base.row_filter import searchable

    return [searchable(column.text(item) for column in columns) for item in items]


@lru_cache(maxsize=65_536)
def natural_key(text: str) -> tuple[Any, ...]:
    """Return a sort key that compares numbers in texts by value: `key 9` before `key 10`, `900` before `5,310`."""
    parts = re.split(_NUMBER, text.lower())
    return tuple(int(part.replace(",", "")) if index % 2 else part for index, part in enumerate(parts))
