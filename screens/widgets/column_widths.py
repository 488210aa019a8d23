"""Compute the widths of a table's columns: columns that can grow share the free room."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Generic, NamedTuple, TypeVar

from hsmctl.screens.widgets.column import TableColumn
from rich.cells import cell_len

from hsmctl.base.text_format import printable

Item = TypeVar("Item")

_SAMPLE = 100
"""Largest number of rows measured; in longer tables, rows at regular distances."""
_WIDE, _TIGHT = 2, 1
"""Spaces between columns, with much and with little room."""


class ColumnLayout(NamedTuple, Generic[Item]):
    """The columns shown, their widths, and the space between them."""

    columns: tuple[tuple[TableColumn[Item], int], ...] = ()
    gap: int = _TIGHT

    def at(self, x: int) -> TableColumn[Item] | None:
        """Return the column at this position."""
        end = 1
        for column, width in self.columns:
            end += width + self.gap
            if x < end:
                return column
        return None


def lay_out(columns: Sequence[TableColumn[Item]], items: Sequence[Item], width: int) -> ColumnLayout[Item]:
    """Lay out the columns in a line of this width. The first character is reserved for marks."""
    room = width - 1
    least = [column.width for column in columns]
    sample = items[:: max(1, len(items) // _SAMPLE)]
    wanted = [_needed(column, sample) if column.grows else column.width for column in columns]
    gap = _WIDE if sum(wanted) + _WIDE * (len(columns) - 1) <= room else _TIGHT
    widths = share_room(least, wanted, room - gap * (len(columns) - 1))
    return ColumnLayout(tuple(zip(columns, widths, strict=True)), gap)


def share_room(least: Sequence[int], wanted: Sequence[int], room: int) -> list[int]:
    """Share the free room; columns that need little are served first, and none gets more than it needs."""
    widths = list(least)
    spare = max(0, room - sum(least))
    hungry = sorted(range(len(least)), key=lambda index: wanted[index] - least[index])
    for rest, index in zip(range(len(hungry), 0, -1), hungry, strict=True):
        more = min(max(0, wanted[index] - least[index]), spare // rest)
        widths[index] += more
        spare -= more
    return widths


def _needed(column: TableColumn[Any], sample: Sequence[Any]) -> int:
    """Return the width of the longest cell."""
    cells = (sum(cell_len(printable(text)) for text, _ in column.spans(item)) for item in sample)
    return max(column.width, *(cell_len(head) for head in column.heading), max(cells, default=0))
