"""Defines table columns, shares a table's width among them, and cuts or wraps styled text to a width.

Screens declare `TableColumn`s, and the `Table` widget calls `lay_out`. The text functions are used by all panes.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from textwrap import wrap
from typing import Any, NamedTuple

from rich.cells import cell_len, set_cell_size

from hsmctl.base.text_format import printable, shorten
from hsmctl.screens.widgets.glyph import FILLED, Span, Spans, TextRole

_ID = r" *[a-z]+-[0-9a-z]{8,17}"
"""Matches an AWS resource id. Such an id is shortened so that its distinctive end stays."""
_ID_CELL = re.compile(rf"\W*(?:{_ID}|[0-9a-f-]{{36}})")
"""Matches a cell that has an AWS resource id or the id of a KMS key, after any sign."""
_SHORTEST_ID = 8
"""Width below which a shortened id says nothing."""
_LONGEST_WORD = 24
"""Longest word that is dropped rather than cut in half; ids are shorter."""
_SHORTEST_LINE = 10
_FOLD_INDENT = 2
_OPTION = re.compile(r"(?<!\S)(--[\w-]+|-[a-z]) (?!-)")
_OPTION_SPACE = "\uffff"
"""Stands for the space between an option and its value while a text is wrapped."""


class TableColumn[Item](NamedTuple):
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
    measures_all: bool = False
    """Whether it grows for a text that only a few rows of a long table have. That text must be quick to get."""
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

    def cell(self, item: Item, width: int) -> Iterator[Span]:
        """Draw the item's cell in exactly this width."""
        return fit_spans(self.spans(item), width, right=self.align_right)

    def head(self, line: int, height: int) -> str:
        """Return one line of a heading that is `height` lines high."""
        index = line - height + len(self.heading)
        if index >= 0:
            return self.heading[index]
        return ""


def fit_spans(spans: Spans, width: int, *, right: bool = False) -> Iterator[Span]:
    """Cut or pad spans to exactly this width."""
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


def cut_text(text: str, width: int) -> str:
    """Return at most this much of a text, ending with a whole word if possible."""
    fitted, _ = next(fit_spans(((text, TextRole.PLAIN),), width))
    return fitted.rstrip()


def align_left_and_right(left: Spans, right: Spans, width: int) -> Spans:
    """Return a line with `left` at its start and `right` at its end. `left` is cut if there is no room."""
    room = width - sum(cell_len(text) for text, _ in right)
    if right:
        return (*fit_spans(left, max(1, room - 1)), (" ", TextRole.PLAIN), *right)
    return left


def wrap_beside(left: Spans, right: Spans, width: int) -> list[Spans]:
    """Return `left`, wrapped, with `right` at the end of its last line, or below if it does not fit there."""
    lines = list(wrap_spans(left, width))
    if not right:
        return lines
    if sum(cell_len(text) for text, _ in (*lines[-1], *right)) >= width:
        lines.append(())
    return [*lines[:-1], align_left_and_right(lines[-1], right, width)]


def wrap_text(text: str, width: int) -> list[str]:
    """Wrap between words, and keep an option with its value. What is longer than a line breaks after a comma."""
    width = max(_SHORTEST_LINE, width)
    lines = []
    for line in wrap(_OPTION.sub(rf"\1{_OPTION_SPACE}", text), width, break_on_hyphens=False, break_long_words=False):
        if len(line) <= width:
            lines.append(line.replace(_OPTION_SPACE, " "))
            continue
        for word in line.split(_OPTION_SPACE):
            # Each piece is the rest if that fits, else the longest part that ends in a comma, else a full line.
            lines += re.findall(f".{{1,{width}}}$|.{{1,{width - 1}}},|.{{{width}}}", word)
    return lines


def wrap_spans(spans: Spans, width: int, most: int | None = None) -> Iterator[Spans]:
    """Wrap the last span to this width, indenting further lines below its start. `most` limits the lines."""
    *lead, (last_text, role) = spans or (("", TextRole.PLAIN),)
    text = last_text.lstrip()
    indent = last_text.removesuffix(text)
    margin = sum(cell_len(lead_text) for lead_text, _ in lead) + len(indent)
    room = max(min(_LONGEST_WORD, width), width - margin)
    lines = wrap_text(text, room) or [""]
    if most and len(lines) > most:
        lines[most - 1 :] = [wrap_text(lines[most - 1], room - 2)[0] + " …"]
    first, *more = lines
    yield *lead, (indent + first, role)
    yield from (((" " * margin, TextRole.PLAIN), (line, role)) for line in more)


def fold_spans(spans: Spans, width: int) -> list[Spans]:
    """Break a line that is too wide between its words, whatever their styles. Further lines are indented."""
    text = "".join(part for part, _ in spans).rstrip()
    if cell_len(text) <= width:
        return [spans]
    indent = len(text) - len(text.lstrip())
    margin = min(indent + _FOLD_INDENT, width // 2)
    lines: list[Spans] = []
    start = 0
    while start < len(text):
        lead: Spans = ((" " * margin, TextRole.PLAIN),) if start else ()
        end = start + max(1, width - margin if start else width)
        if end < len(text) and (space := text.rfind(" ", max(start, indent) + 1, end + 1)) > 0:
            end = space
        lines.append((*lead, *_slice_spans(spans, start, end)))
        start = len(text) - len(text[end:].lstrip())
    return lines


def _slice_spans(spans: Spans, start: int, end: int) -> Iterator[Span]:
    """Yield the characters from `start` to `end` with their styles."""
    offset = 0
    for text, role in spans:
        if part := text[max(0, start - offset) : max(0, end - offset)]:
            yield part, role
        offset += len(text)


def merge_spans(spans: Iterable[Span]) -> Iterator[Span]:
    """Join neighbouring spans that look the same: the terminal draws a line of few pieces faster.

    Spans of one role are joined. Spaces are joined to the text before them whatever their role, unless either role has
    its own background colour (`FILLED`), which would show.
    """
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


def _cut(spans: Spans, room: int) -> Iterator[Span]:
    """Cut spans to `room` cells and add an ellipsis, so that the result is `room + 1` cells wide.

    An AWS id loses its middle instead of its end. Other text is cut between two words if possible, and padded.
    """
    for text, role in spans:
        if cell_len(text) > room:
            if re.fullmatch(_ID, text) and room > _SHORTEST_ID:
                yield shorten(text, room + 1), role
                return
            beginning = _trim_partial_word(text, set_cell_size(text, room))
            yield beginning + "…" + " " * (room - cell_len(beginning)), role
            return
        yield text, role
        room -= cell_len(text)


def _trim_partial_word(text: str, beginning: str) -> str:
    """Drop the beginning of a word that does not fit, because half an id would name something else."""
    if text[len(beginning) : len(beginning) + 1] in ("", " "):
        return beginning
    head, blank, tail = beginning.rpartition(" ")
    if blank and head.strip() and len(tail) <= _LONGEST_WORD:
        return head + blank
    return beginning


_MAX_MEASURED_ROWS = 100
"""Largest number of rows measured; in longer tables, rows at regular distances."""
_WIDE_GAP = 2
_TIGHT_GAP = 1
"""Spaces between columns, with much and with little room."""


class ColumnLayout[Item](NamedTuple):
    """The columns shown, their widths, and the space between them."""

    columns: tuple[tuple[TableColumn[Item], int], ...] = ()
    gap: int = _TIGHT_GAP

    def column_at(self, x: int) -> TableColumn[Item] | None:
        """Return the column at cell `x` of a line, or None. Cell 0 is reserved for marks, so the columns begin at 1."""
        end = 1
        for column, width in self.columns:
            end += width + self.gap
            if x < end:
                return column
        return None


def lay_out[Item](columns: Sequence[TableColumn[Item]], items: Sequence[Item], width: int) -> ColumnLayout[Item]:
    """Lay out the columns in a line of this width. The first character is reserved for marks.

    Ids get their room before other texts, because a cut one cannot be typed.
    """
    room = width - 1
    min_widths = [column.width for column in columns]
    sample = items[:: max(1, len(items) // _MAX_MEASURED_ROWS)]
    measured = [_wanted_widths(column, items, sample) for column in columns]
    id_widths = [id_width for id_width, _ in measured]
    wanted_widths = [wanted for _, wanted in measured]
    gaps = len(columns) - 1
    is_roomy = sum(wanted_widths) + _WIDE_GAP * gaps <= room
    gap = _WIDE_GAP if is_roomy else _TIGHT_GAP
    widths = share_room(share_room(min_widths, id_widths, room - gap * gaps), wanted_widths, room - gap * gaps)
    spare = max(0, room - 1 - gap * gaps - sum(widths))
    for index, column in enumerate(columns):
        if column.fills:
            widths[index] += spare
    return ColumnLayout(tuple(zip(columns, widths, strict=True)), gap)


def share_room(least: Sequence[int], wanted: Sequence[int], room: int) -> list[int]:
    """Divide `room` among columns, and return the size of each.

    Each gets its size in `least`, even if that exceeds the room. What is left is shared equally, but no column grows
    beyond its size in `wanted`; what one does not need goes to the others. With `least` of 5 and 5, `wanted` of 7 and
    30, and a room of 20, the result is 7 and 13.
    """
    widths = list(least)
    spare = max(0, room - sum(least))
    by_need = sorted(range(len(least)), key=lambda index: wanted[index] - least[index])
    for columns_left, index in zip(range(len(by_need), 0, -1), by_need, strict=True):
        extra = min(max(0, wanted[index] - least[index]), spare // columns_left)
        widths[index] += extra
        spare -= extra
    return widths


def _wanted_widths(column: TableColumn[Any], items: Sequence[Any], sample: Sequence[Any]) -> tuple[int, int]:
    """Return the widths that a column asks for: if it grows, that of its longest id, and of its longest cell."""
    if not column.grows:
        return column.width, column.width
    if column.measures_all:
        sample = list(dict(zip(map(column.text, items), items, strict=True)).values())
    cells = ["".join(printable(text) for text, _ in column.spans(item)) for item in sample]
    id_width = max((column.width, *map(cell_len, filter(_ID_CELL.fullmatch, cells))))
    return id_width, max((column.width, *map(cell_len, (*column.heading, *cells))))
