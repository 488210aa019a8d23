"""Builds the legend that explains the status symbols (`Mark`s), for the bottom of a detail pane."""

from collections.abc import Iterable

from hsmctl.base.marks import SIGNS, Mark
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, sign


def legend(width: int, marks: Iterable[Mark] = SIGNS) -> list[Spans]:
    """Return the symbols with their meaning, as many in a line as fit."""
    lines: list[list[Span]] = [[]]
    used = 1
    for mark in marks:
        word = f" {mark.word}"
        if used + len(word) + 3 > width and lines[-1]:
            lines.append([])
            used = 1
        gap = "  " if lines[-1] else " "
        lines[-1] += [(gap, TextRole.PLAIN), sign(mark), (word, TextRole.MUTED)]
        used += len(word) + 3
    return [tuple(line) for line in lines]


def with_legend(lines: list[Spans], width: int, height: int, marks: Iterable[Mark] = SIGNS) -> list[Spans]:
    """Add the legend at the bottom, if there is room."""
    legend_lines = legend(width, marks)
    spare = height - len(lines) - len(legend_lines)
    if spare > 0:
        return [*lines, *([()] * spare), *legend_lines]
    return lines
