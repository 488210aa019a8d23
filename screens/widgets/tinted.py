"""A text pane in which single lines have a tinted background, for example to highlight a failure.

`tinted` marks lines by putting an empty text with a role in front, and `TintedDetail` turns that marker into a
background. Other panes ignore it.
"""

from collections.abc import Iterable
from typing import ClassVar

from textual.strip import Strip

from hsmctl.screens.widgets.column import fit_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole

_TINTS = {
    ("", TextRole.GOOD): "tint--good",
    ("", TextRole.WARN): "tint--warn",
    ("", TextRole.BAD): "tint--bad",
    ("", TextRole.ACCENT): "tint--command",
}
"""The component class of a line, by the empty span that it begins with."""


def tinted(lines: Iterable[Spans], tone: TextRole) -> list[Spans]:
    """Mark lines to be drawn on the background that belongs to the role `tone`."""
    return [(("", tone), *line) for line in lines]


class TintedDetail(Detail):
    """Draws the lines made by `tinted`. A widget for each block would need a layout whenever the cursor moves."""

    COMPONENT_CLASSES: ClassVar[set[str]] = set(_TINTS.values())

    def render_line(self, y: int) -> Strip:
        """Draw one line; its first column is never tinted."""
        lines = self._cached_lines(self.size)
        width = self.size.width
        tint = None
        if y < len(lines) and lines[y]:
            tint = _TINTS.get(lines[y][0])
        if tint is None or self.text_selection is not None:
            return super().render_line(y)
        line = self._painter.strip(fit_spans(lines[y], width), width, tint).crop(1)
        return Strip.join((self._painter.strip((SPACE,), 1), line)).apply_offsets(0, y)
