"""Formats the result of a command that was run from a form, for the window that shows it."""

from collections.abc import Iterable, Iterator, Sequence

from hsmctl.app.form_fields import FormAnswer, ResultSummary
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import printable
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, sign

_MARKS = {mark.glyph: mark for mark in Mark}


def answer_lines(answer: FormAnswer, width: int) -> list[Spans]:
    """Lay out the summary of an answer in this width; without one, return the command's own lines."""
    summary = answer.summary
    if summary is None:
        return list(_colour_leading_symbols(answer.lines))
    blocks: list[list[Spans]] = [
        list(_headline_lines(summary, width)),
        list(_fact_lines(summary, width)),
        *([*_headline_lines(finding, width), *_fact_lines(finding, width)] for finding in summary.findings),
        list(_table_lines(summary.table)),
        [((line, TextRole.PLAIN),) for line in summary.document.splitlines()],
        list(_colour_leading_symbols(summary.notes)),
    ]
    lines: list[Spans] = []
    for block in filter(None, blocks):
        lines += [(), *block]
    return lines[1:]


def _headline_lines(summary: ResultSummary, width: int) -> Iterator[Spans]:
    return wrap_spans((sign(summary.mark), SPACE, (printable(summary.headline), TextRole.STRONG)), width)


def _fact_lines(summary: ResultSummary, width: int) -> Iterator[Spans]:
    facts = [(name, printable(value)) for name, value in summary.facts if value]
    margin = max((len(name) for name, _ in facts), default=0) + 2
    for name, value in facts:
        yield from wrap_spans(((f"  {name:<{margin}}", TextRole.MUTED), (value, TextRole.PLAIN)), width)


def _table_lines(table: Sequence[Sequence[str | int]]) -> Iterator[Spans]:
    columns = [_padded_cells(column) for column in zip(*table, strict=True)]
    for index, cells in enumerate(zip(*columns, strict=True)):
        yield (("  " + "   ".join(cells), TextRole.PLAIN if index else TextRole.MUTED),)


def _padded_cells(column: Sequence[str | int]) -> list[str]:
    texts = [f"{cell:,}" if isinstance(cell, int) else cell for cell in column]
    width = max(map(len, texts))
    if any(isinstance(cell, int) for cell in column):
        return [text.rjust(width) for text in texts]
    return [text.ljust(width) for text in texts]


def _colour_leading_symbols(lines: Iterable[str]) -> Iterator[Spans]:
    """Colour the symbols at the beginning of lines."""
    for line in lines:
        if mark := _MARKS.get(line[:1]):
            yield sign(mark), (line[1:], TextRole.PLAIN)
        else:
            yield ((line, TextRole.PLAIN),)
