"""Text tables: column widths as displayed, numbers right-aligned, ids shortened only on narrow terminals.

This module does not depend on the kind of rows, on colours or on output streams.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from hsmctl.base.text_format import shortened

T = TypeVar("T")
_SHORTEST = 13
"""The minimum length of a shortened id: `cluste…4d5e6f`."""
_GAP = "  "
USUAL_WIDTH = 100
"""Width of running text without a terminal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Column(Generic[T]):
    """One column: its title, and the text of its cell for a row."""

    title: str
    cell: Callable[[T], str]
    right: bool = False
    """Right-aligned, for numbers."""
    wide: bool = False
    """Shown only by `-o wide`."""
    shrinks: bool = False
    """Contains ids or labels, which are shortened in the middle on narrow terminals."""


class Heading(str):
    """The line with the titles of a table's columns, which --no-headers leaves out."""

    __slots__ = ()


def table(columns: Sequence[Column[T]], rows: Sequence[T], *, wide: bool, width: int | None) -> list[str]:
    """The rows as lines, after a heading; `width` is that of the terminal, or None without a terminal.

    Empty columns are left out.
    """
    filled_columns = [(column, [column.cell(row) for row in rows]) for column in columns if wide or not column.wide]
    shown_columns = [(column, texts) for column, texts in filled_columns if any(texts)]
    widths = [max(map(display_width, (column.title, *texts))) for column, texts in shown_columns]
    headings = [column for column, _ in shown_columns]
    if width is not None and not wide:
        _shrink(headings, widths, width)
    padded = [_padded(column, texts, room) for (column, texts), room in zip(shown_columns, widths, strict=True)]
    lines = [_GAP.join(cells).rstrip() for cells in zip(*padded, strict=True)]
    return [*map(Heading, lines[:1]), *lines[1:]]


def details(pairs: Sequence[tuple[str, str]]) -> list[str]:
    """Names and values, one pair per line; pairs without a value are left out."""
    filled_pairs = [(name, value) for name, value in pairs if value]
    width = max((len(name) for name, _ in filled_pairs), default=0)
    return [f"{name:<{width}}{_GAP}{value}" for name, value in filled_pairs]


def display_width(text: str) -> int:
    """The number of terminal columns of the text: East Asian characters and emoji take two, combining ones none."""
    if text.isascii():
        return len(text)
    from wcwidth import width

    return width(text, control_codes="ignore")


def wrapped(first: str, words: Iterable[str], width: int | None, indent: int) -> Iterator[str]:
    """The words in lines of this width; not for commands, which are never wrapped because people copy them."""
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


def _shrink(columns: Sequence[Column[T]], widths: list[int], width: int) -> None:
    """Make columns of ids and labels narrower, widest first, until the line fits or all have their minimum width."""
    while sum(widths) + len(_GAP) * (len(widths) - 1) > width:
        shrinkable = [index for index, column in enumerate(columns) if column.shrinks and widths[index] > _SHORTEST]
        if not shrinkable:
            return
        widths[max(shrinkable, key=widths.__getitem__)] -= 1


def _fitted(text: str, width: int) -> str:
    """The text, shortened to this number of terminal columns."""
    fitted = text
    length = width
    while display_width(fitted) > width:
        fitted = shortened(text, length)
        length -= 1
    return fitted


def _padded(column: Column[T], cells: Sequence[str], width: int) -> list[str]:
    """Title and cells of a column, each with this number of terminal columns."""
    pad = str.rjust if column.right else str.ljust
    texts = [column.title, *cells]
    if all(map(str.isascii, texts)) and max(map(len, texts)) <= width:
        return [pad(text, width) for text in texts]
    fitted = [_fitted(text, width) for text in texts]
    return [pad(text, width + len(text) - display_width(text)) for text in fitted]
