"""Table columns, and functions that cut or wrap text to a width."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from textwrap import wrap
from typing import Any, Generic, NamedTuple, TypeVar

from hsmctl.screens.widgets.glyph import FILLED, Span, Spans, TextRole
from rich.cells import cell_len, set_cell_size

from hsmctl.base.text_format import printable, shortened

Item = TypeVar("Item")

_ID = r" *[a-z]+-[0-9a-z]{8,17}"
"""An id as AWS writes it; its end distinguishes it from others."""
_TELLING = 8
"""Width below which a shortened id says nothing."""
_LONGEST = 24
"""Longest word that is dropped rather than cut in half; ids are shorter."""


class TableColumn(NamedTuple, Generic[Item]):
    """One column: its heading, its width, and how it shows an item."""

    heading: tuple[str, ...]
    """The lines of the heading, aligned at the bottom. Filters and `:sort` use the first."""
    text: Callable[[Item], str]
    """The text that filters search. It is also what is shown, unless `draw` is given."""
    width: int
    """Width in characters; the minimum if `grows` is set."""
    role: TextRole = TextRole.PLAIN
    draw: Callable[[Item], Spans] | None = None
    """Draws an item with several styles."""
    grows: bool = False
    """Whether the column becomes wider if its content needs it and there is room."""
    fills: bool = False
    """Whether the column takes all the room that the others leave."""
    align_right: bool = False
    """Whether the text is aligned to the right, as numbers are."""
    from_width: int = 0
    """The column is shown only if the table is at least this wide."""
    sort_key: Callable[[Item], Any] | None = None
    """The sort key, if sorting by the text would be wrong, as with ages."""
    sortable: bool = True
    """Whether the table can be sorted by this column."""
    saved: Callable[[Item], Mapping[str, str]] | None = None
    """The names and values written to a saved file, if that is more than the text."""

    @property
    def name(self) -> str:
        """The name used by filters, sorting and saved files."""
        return self.heading[0] if self.heading else ""

    def spans(self, item: Item) -> Spans:
        """Draw the item's cell."""
        return self.draw(item) if self.draw else ((self.text(item), self.role),)

    def head(self, line: int, height: int) -> str:
        """Return one line of a heading that is `height` lines high."""
        index = line - height + len(self.heading)
        return self.heading[index] if index >= 0 else ""


def fit_spans(spans: Spans, width: int, *, right: bool = False) -> Iterator[Span]:
    """Cut or pad spans to exactly this width. Cut text ends with an ellipsis."""
    spans = tuple((printable(text), role) for text, role in spans)
    spare = width - sum(cell_len(text) for text, _ in spans)
    if spare < 0:
        yield from _cut(spans, width - 1)
        return
    if right:
        yield " " * spare, TextRole.PLAIN
    yield from spans
    if not right:
        yield " " * spare, TextRole.PLAIN


def apart(left: Spans, right: Spans, width: int) -> Spans:
    """Put spans at both ends of a line; the left ones are cut if there is no room."""
    room = width - sum(cell_len(text) for text, _ in right)
    return (*fit_spans(left, max(1, room - 1)), (" ", TextRole.PLAIN), *right) if right else left


def wrap_spans(spans: Spans, width: int, most: int | None = None) -> Iterator[Spans]:
    """Wrap spans to this width and at `most` so many lines; continuation lines are indented below the last span."""
    *lead, (says, role) = spans or (("", TextRole.PLAIN),)
    text = says.lstrip()
    margin = sum(cell_len(before) for before, _ in lead) + len(says) - len(text)
    room = max(_LONGEST, width - margin)
    first, *more = wrap(text, room, break_on_hyphens=False, max_lines=most, placeholder=" …") or [""]
    yield *lead, (says[: len(says) - len(text)] + first, role)
    yield from (((" " * margin, TextRole.PLAIN), (line, role)) for line in more)


def merge_spans(spans: Iterable[Span]) -> Iterator[Span]:
    """Join spaces to the text before them: the terminal draws a line of few pieces faster."""
    whole, its = "", TextRole.PLAIN
    for text, role in spans:
        if role is its or (text.isspace() and its not in FILLED and role not in FILLED):
            whole += text
        else:
            if whole:
                yield whole, its
            whole, its = text, role
    if whole:
        yield whole, its


def _cut(spans: Spans, room: int) -> Iterator[Span]:
    """Cut spans to this width and add an ellipsis, between two words if possible."""
    for text, role in spans:
        if cell_len(text) > room:
            if re.fullmatch(_ID, text) and room > _TELLING:
                yield shortened(text, room + 1), role
                return
            kept = _between_words(text, set_cell_size(text, room))
            yield kept + "…" + " " * (room - cell_len(kept)), role
            return
        yield text, role
        room -= cell_len(text)


def _between_words(text: str, kept: str) -> str:
    """Drop the beginning of a word that does not fit, because half an id would name something else."""
    if text[len(kept) : len(kept) + 1] in ("", " "):
        return kept
    head, blank, tail = kept.rpartition(" ")
    return head + blank if blank and head.strip() and len(tail) <= _LONGEST else kept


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
    spare = max(0, room - 1 - gap * (len(columns) - 1) - sum(widths))
    widths = [width + spare * column.fills for column, width in zip(columns, widths, strict=True)]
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
