"""What a command has answered, as the lines of a window."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, sign

from hsmctl.app.form_fields import FormAnswer
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import printable

_MARKS = {mark.glyph: mark for mark in Mark}


def answer_lines(answer: FormAnswer, width: int) -> list[Spans]:
    """Lay out the summary of an answer in this width; without one, return the command's own lines."""
    summary = answer.summary
    if summary is None:
        return list(_with_signs(answer.lines))
    lines = [*wrap_spans((sign(summary.mark), SPACE, (printable(summary.headline), TextRole.STRONG)), width), ()]
    facts = [(name, printable(value)) for name, value in summary.facts if value]
    margin = max((len(name) for name, _ in facts), default=0) + 2
    for name, value in facts:
        lines += wrap_spans(((f"  {name:<{margin}}", TextRole.MUTED), (value, TextRole.PLAIN)), width)
    if summary.notes:
        lines += [(), *_with_signs(summary.notes)]
    return lines


def _with_signs(lines: Iterable[str]) -> Iterator[Spans]:
    """Colour the symbols at the beginning of lines."""
    for line in lines:
        if mark := _MARKS.get(line[:1]):
            yield sign(mark), (line[1:], TextRole.PLAIN)
        else:
            yield ((line, TextRole.PLAIN),)
