"""The banner at the top of a screen, which gives its verdict."""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.screens.widgets.column import apart, wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, chip
from textual.geometry import Size

from hsmctl.base.marks import Mark

_TINTS = {
    **dict.fromkeys((TextRole.GOOD, TextRole.GOOD_CHIP), "-good"),
    **dict.fromkeys((TextRole.WARN, TextRole.WARN_CHIP), "-warn"),
    **dict.fromkeys((TextRole.BAD, TextRole.LOUD), "-bad"),
}


class Banner(Detail):
    """Lines on a background in the colour of their first sign."""

    def _visible(self, size: Size) -> Sequence[Spans]:
        lines = super()._visible(size)
        first_role = next((role for line in lines for text, role in line if text.strip()), TextRole.PLAIN)
        tint = _TINTS.get(first_role, "")
        if " ".join(self.classes) != tint:
            self.call_later(self.set_classes, tint)  # not while it is being drawn
        return lines


def verdict_lines(
    mark: Mark, word: str, sentence: str, width: int, note: str = "", most: int | None = None
) -> list[Spans]:
    """Show a verdict in a word and a sentence; the note stands at the right if there is room."""
    first, *more = wrap_spans((SPACE, chip(mark, word), SPACE, (f" {sentence}", TextRole.STRONG)), width, most)
    fits = sum(len(text) for text, _ in first) + len(note) + 2 <= width
    if fits:
        first = apart(first, ((note, TextRole.MUTED),), width)
    return [first, *more]
