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
_SHORTEST_ID = 8
"""Width below which a shortened id says nothing."""
_LONGEST_WORD = 24
"""Longest word that is dropped rather than cut in half; ids are shorter."""
_SENTENCE_WORDS = 4
_SHORTEST_SENTENCE = 24
"""Least number of words of a text that is cut in the middle, and least width of what remains."""
_LONG_ID = re.compile(r"\b([a-z]+-)[0-9a-f]{13}([0-9a-f]{4})\b")
_TRAILING_CODE = re.compile(r" \([A-Z0-9_]+\)$")
_AFTERTHOUGHT = re.compile(r"[;.] (?:(?![;.:] ).)+$")
"""A last clause or sentence that has no cause."""
_GAP = " … "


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
        if self.heading:
            return self.heading[0]
        return ""

    def spans(self, item: Item) -> Spans:
        """Draw the item's cell."""
        if self.draw:
            return self.draw(item)
        return ((self.text(item), self.role),)

    def head(self, line: int, height: int) -> str:
        """Return one line of a heading that is `height` lines high."""
        index = line - height + len(self.heading)
        if index >= 0:
            return self.heading[index]
        return ""


def fit_spans(spans: Spans, width: int, *, right: bool = False) -> Iterator[Span]:
    """Cut or pad spans to exactly this width. A sentence is cut in the middle, other text at its end."""
    spans = tuple((printable(text), role) for text, role in spans)
    spare = width - sum(cell_len(text) for text, _ in spans)
    if spare < 0:
        spans = _with_sentence_cut(spans, -spare)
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
    if right:
        return (*fit_spans(left, max(1, room - 1)), (" ", TextRole.PLAIN), *right)
    return left


def wrap_spans(spans: Spans, width: int, most: int | None = None) -> Iterator[Spans]:
    """Wrap spans to this width and at `most` so many lines; continuation lines are indented below the last span."""
    *lead, (last_text, role) = spans or (("", TextRole.PLAIN),)
    text = last_text.lstrip()
    indent = last_text.removesuffix(text)
    margin = sum(cell_len(lead_text) for lead_text, _ in lead) + len(indent)
    room = max(_LONGEST_WORD, width - margin)
    lines = wrap(text, room, break_on_hyphens=False) or [""]
    if most and len(lines) > most:
        lines[most - 1 :] = [cut_sentence(" ".join(lines[most - 1 :]), room)]
    first, *more = lines
    yield *lead, (indent + first, role)
    yield from (((" " * margin, TextRole.PLAIN), (line, role)) for line in more)


def merge_spans(spans: Iterable[Span]) -> Iterator[Span]:
    """Join spaces to the text before them: the terminal draws a line of few pieces faster."""
    merged = ""
    merged_role = TextRole.PLAIN
    for text, role in spans:
        if role is merged_role or (text.isspace() and merged_role not in FILLED and role not in FILLED):
            merged += text
        else:
            if merged:
                yield merged, merged_role
            merged = text
            merged_role = role
    if merged:
        yield merged, merged_role


def cut_sentence(text: str, width: int) -> str:
    """Cut a sentence in the middle: it begins with its subject and ends with its cause, often after a colon."""
    if cell_len(text) > width:
        text = _TRAILING_CODE.sub("", text)
    while cell_len(text) > width and (afterthought := _AFTERTHOUGHT.search(text)):
        text = text[: afterthought.start()] + " …"
    if cell_len(text) > width:
        text = _LONG_ID.sub(r"\1…\2", text)
    if cell_len(text) <= width:
        return text
    room = width - len(_GAP)
    if room < _SHORTEST_ID:
        return shortened(text, max(1, width))
    subject, _, cause = text.rpartition(": ")
    if not subject:
        beginning = _first_words(text, room // 2)
        return beginning + _GAP + _last_words(text, room - cell_len(beginning))
    beginning = _first_words(subject, max(room * 2 // 5, room - cell_len(cause)))
    separator = ": " if beginning == subject else _GAP
    return beginning + separator + cut_sentence(cause, width - cell_len(beginning + separator))


def _first_words(text: str, width: int) -> str:
    if cell_len(text) <= width:
        return text
    return _between_words(text, set_cell_size(text, max(0, width))).rstrip(" ,;:")


def _last_words(text: str, width: int) -> str:
    return _first_words(text[::-1], width)[::-1]


def _with_sentence_cut(spans: Spans, excess: int) -> Spans:
    """Shorten the longest span by this much, if it is a sentence and enough of it remains."""
    if not spans:
        return spans
    index = max(range(len(spans)), key=lambda index: len(spans[index][0]))
    text, role = spans[index]
    width = cell_len(text) - excess
    if width < _SHORTEST_SENTENCE or len(text.split()) < _SENTENCE_WORDS:
        return spans
    sentence = set_cell_size(cut_sentence(text.rstrip(), width), width)
    return (*spans[:index], (sentence, role), *spans[index + 1 :])


def _cut(spans: Spans, room: int) -> Iterator[Span]:
    """Cut spans to this width and add an ellipsis, between two words if possible."""
    for text, role in spans:
        if cell_len(text) > room:
            if re.fullmatch(_ID, text) and room > _SHORTEST_ID:
                yield shortened(text, room + 1), role
                return
            beginning = _between_words(text, set_cell_size(text, room))
            yield beginning + "…" + " " * (room - cell_len(beginning)), role
            return
        yield text, role
        room -= cell_len(text)


def _between_words(text: str, beginning: str) -> str:
    """Drop the beginning of a word that does not fit, because half an id would name something else."""
    if text[len(beginning) : len(beginning) + 1] in ("", " "):
        return beginning
    head, blank, tail = beginning.rpartition(" ")
    if blank and head.strip() and len(tail) <= _LONGEST_WORD:
        return head + blank
    return beginning


_SAMPLE = 100
"""Largest number of rows measured; in longer tables, rows at regular distances."""
_WIDE_GAP = 2
_TIGHT_GAP = 1
"""Spaces between columns, with much and with little room."""


class ColumnLayout(NamedTuple, Generic[Item]):
    """The columns shown, their widths, and the space between them."""

    columns: tuple[tuple[TableColumn[Item], int], ...] = ()
    gap: int = _TIGHT_GAP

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
    wanted = [_needed(column, sample) for column in columns]
    gaps = len(columns) - 1
    is_roomy = sum(wanted) + _WIDE_GAP * gaps <= room
    gap = _WIDE_GAP if is_roomy else _TIGHT_GAP
    widths = share_room(least, wanted, room - gap * gaps)
    spare = max(0, room - 1 - gap * gaps - sum(widths))
    for index, column in enumerate(columns):
        if column.fills:
            widths[index] += spare
    return ColumnLayout(tuple(zip(columns, widths, strict=True)), gap)


def share_room(least: Sequence[int], wanted: Sequence[int], room: int) -> list[int]:
    """Share the free room; columns that need little are served first, and none gets more than it needs."""
    widths = list(least)
    spare = max(0, room - sum(least))
    by_need = sorted(range(len(least)), key=lambda index: wanted[index] - least[index])
    for columns_left, index in zip(range(len(by_need), 0, -1), by_need, strict=True):
        extra = min(max(0, wanted[index] - least[index]), spare // columns_left)
        widths[index] += extra
        spare -= extra
    return widths


def _needed(column: TableColumn[Any], sample: Sequence[Any]) -> int:
    """Return the width that a column asks for: if it grows, that of its longest cell."""
    if not column.grows:
        return column.width
    cells = (sum(cell_len(printable(text)) for text, _ in column.spans(item)) for item in sample)
    return max(column.width, *(cell_len(head) for head in column.heading), max(cells, default=0))
