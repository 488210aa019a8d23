"""Lays out the text tables, name-value lists and wrapped lines of the commands' output.

A command describes each `Column` by a title and a function that gives a row's cell; `table` returns the lines. Widths
are measured in terminal columns, numbers can be right-aligned, and labels are shortened only on a narrow terminal.
Colours and streams are left to `output.py`.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import shorten

_SHORTEST = 13
"""The minimum length of a shortened cell."""
_TYPED_ID = re.compile(r"(?:cluster|hsm|backup|cks)-[0-9a-z]{11,}(?: \(.*\))?|[0-9a-f]{8}-[0-9a-f-]{27}")
"""Matches a cell with an id that commands take. It is never shortened."""
_GAP = "  "
_NARROW_SYMBOLS = frozenset(mark.glyph for mark in Mark)
USUAL_WIDTH = 100
"""Width of running text without a terminal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Column[T]:
    """One column: its title, and the text of its cell for a row."""

    title: str
    cell: Callable[[T], str]
    right: bool = False
    """Right-aligned, for numbers."""
    wide: bool = False
    """Shown only by `-o wide`."""
    shrinks: bool = False
    """Contains labels or lists, which are shortened in the middle on narrow terminals."""


class Heading(str):
    """The line with the titles of a table's columns, which --no-headers leaves out."""

    __slots__ = ()


def table[T](columns: Sequence[Column[T]], rows: Sequence[T], *, wide: bool, width: int | None) -> list[str]:
    """Return a heading and a line for each row. Columns whose cells are all empty are left out.

    Args:
        wide: Whether to include the `wide` columns and to shorten nothing, as for `-o wide`.
        width: The width of the terminal; None without a terminal.
    """
    filled_columns = [(column, [column.cell(row) for row in rows]) for column in columns if wide or not column.wide]
    shown_columns = [(column, texts) for column, texts in filled_columns if any(texts)]
    widths = [max(map(display_width, (column.title, *texts))) for column, texts in shown_columns]
    if width is not None and not wide:
        _shrink(widths, [_least_width(column, texts) for column, texts in shown_columns], width)
    padded = [_pad_column(column, texts, room) for (column, texts), room in zip(shown_columns, widths, strict=True)]
    lines = [_GAP.join(cells).rstrip() for cells in zip(*padded, strict=True)]
    return [*map(Heading, lines[:1]), *lines[1:]]


def details(pairs: Sequence[tuple[str, str]]) -> list[str]:
    """Return a line for each name and value, with the values aligned. Pairs without a value are left out."""
    filled_pairs = [(name, value) for name, value in pairs if value]
    width = max((len(name) for name, _ in filled_pairs), default=0)
    return [f"{name:<{width}}{_GAP}{value}" for name, value in filled_pairs]


def display_width(text: str) -> int:
    """Return the text's width in terminal columns.

    East Asian characters and emoji take two columns, and combining characters none.
    """
    if text.isascii() or all(character.isascii() for character in set(text) - _NARROW_SYMBOLS):
        return len(text)
    from wcwidth import width  # slow to import

    return width(text, control_codes="ignore")


def wrap_words(first: str, words: Iterable[str], width: int | None, indent: int) -> Iterator[str]:
    """Yield the words in lines of at most this width. Do not use it for commands, which people copy.

    Args:
        first: A label before the first word, padded to `indent`; empty for none.
        width: None for `USUAL_WIDTH`.
        indent: The indentation of the following lines.
    """
    columns = width or USUAL_WIDTH
    line = ""
    if first:
        line = first.ljust(indent)
    separator = ""  # none before the first word of a line
    for word in words:
        if separator and display_width(line) + 1 + display_width(word) > columns:
            yield line
            line = " " * indent
            separator = ""
        line += separator + word
        separator = " "
    yield line


def _least_width[T](column: Column[T], cells: Sequence[str]) -> float:
    if not column.shrinks:
        return math.inf
    return max((_SHORTEST, *(display_width(cell) for cell in cells if _TYPED_ID.fullmatch(cell))))


def _shrink(widths: list[int], least_widths: Sequence[float], width: int) -> None:
    """Make columns narrower, widest first, until the line fits or all have their least width."""
    while sum(widths) + len(_GAP) * (len(widths) - 1) > width:
        shrinkable = [index for index, least in enumerate(least_widths) if widths[index] > least]
        if not shrinkable:
            return
        widths[max(shrinkable, key=widths.__getitem__)] -= 1


def _shorten_to_width(text: str, width: int) -> str:
    """Return the text, shortened in the middle to this number of terminal columns."""
    fitted = text
    length = width
    while display_width(fitted) > width:
        fitted = shorten(text, length)
        length -= 1
    return fitted


def _pad_column[T](column: Column[T], cells: Sequence[str], width: int) -> list[str]:
    """Return the title and the cells of a column, each padded or shortened to this width."""
    pad = str.rjust if column.right else str.ljust
    texts = [column.title, *cells]
    if all(map(str.isascii, texts)) and max(map(len, texts)) <= width:
        return [pad(text, width) for text in texts]
    fitted = [_shorten_to_width(text, width) for text in texts]
    return [pad(text, width + len(text) - display_width(text)) for text in fitted]
