"""The banner at the top of a screen, which shows the screen's *verdict*, its overall result.

A verdict is a `Mark` (a status symbol), a word such as "healthy", and a sentence. Screens format it with
`verdict_lines` and pass the lines to their `Banner`.
"""

from collections.abc import Sequence

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.screens.widgets.column import align_left_and_right, wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, chip
from hsmctl.screens.widgets.span_painter import OUTDATED

_TINTS = {
    **dict.fromkeys((TextRole.GOOD, TextRole.GOOD_CHIP), "-good"),
    **dict.fromkeys((TextRole.WARN, TextRole.WARN_CHIP), "-warn"),
    **dict.fromkeys((TextRole.BAD, TextRole.LOUD), "-bad"),
}
"""The CSS class of the background for each style that the banner's first text can have."""


class Banner(Detail):
    """A text pane whose background takes the colour of its first visible text."""

    def _visible(self, size: Size) -> Sequence[Spans]:
        lines = super()._visible(size)
        first_role = next((role for line in lines for text, role in line if text.strip()), TextRole.PLAIN)
        tint = _TINTS.get(first_role, "")
        if tint == "-good" and self.has_class(OUTDATED):
            tint = ""
        if " ".join(self.classes - {OUTDATED}) != tint:
            self.call_later(self._set_tint, tint)  # not while it is being drawn
        return lines

    def _set_tint(self, tint: str) -> None:
        self.set_classes([*tint.split(), *(self.classes & {OUTDATED})])


def verdict_lines(
    mark: Mark, word: str, sentence: str, width: int, note: str = "", most: int | None = None, *, is_busy: bool = False
) -> list[Spans]:
    """Return a verdict as a coloured label followed by the wrapped sentence.

    Args:
        note: A dimmed text at the right of the first line; it is dropped if there is no room.
        most: The maximum number of lines; None for no limit.
        is_busy: Whether the note says that work is running. The sentence then makes room for it.
    """
    room = width - len(note) - 2 if is_busy else width
    first, *more = wrap_spans((SPACE, chip(mark, word), SPACE, (f" {sentence}", TextRole.STRONG)), room, most)
    fits = sum(len(text) for text, _ in first) + len(note) + 2 <= width
    if fits:
        first = align_left_and_right(first, ((note, TextRole.MUTED),), width)
    return [first, *more]
