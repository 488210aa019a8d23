"""Converts lines of spans into the `Strip`s that Textual writes to the terminal.

`Table` and `Detail` draw line by line for speed, and each owns a `SpanPainter`. A role is a component class of the
screen, whose style comes from the style sheet.
"""

from collections.abc import Iterable

from rich.segment import Segment
from rich.style import Style
from textual.strip import Strip
from textual.widget import Widget

from hsmctl.screens.widgets.column import merge_spans
from hsmctl.screens.widgets.glyph import FILLED, Span, TextRole, without_ticks

OUTDATED = "-outdated"
"""The CSS class of a widget whose reading is too old for a tick."""


class SpanPainter:
    """The styles of a widget's roles, cached because Textual forgets component styles at every refresh."""

    def __init__(self, widget: Widget) -> None:
        self._widget = widget
        self._styles: dict[tuple[TextRole, str], Style] = {}

    def forget(self) -> None:
        """Forget all styles, because the theme has changed."""
        self._styles.clear()

    def style(self, role: TextRole, over: str = "") -> Style:
        """Return the style of a role. `over` is a component class of the widget whose style is applied on top.

        A table passes the class of its cursor, for example. The roles in `FILLED` keep their own style.
        """
        style = self._styles.get((role, over))
        if style is None:
            widget = self._widget
            role_style = widget.screen.get_component_rich_style(role, partial=True)
            style = Style(bgcolor=widget.background_colors[1].rich_color) + role_style
            if over and role not in FILLED:
                style += widget.get_component_rich_style(over, partial=True)
            self._styles[role, over] = style
        return style

    def strip(self, spans: Iterable[Span], width: int, over: str = "") -> Strip:
        """Draw spans as a line of this width."""
        if self._widget.has_class(OUTDATED):
            spans = without_ticks(spans)
        segments = [Segment(text, self.style(role, over)) for text, role in merge_spans(spans)]
        return Strip(segments).adjust_cell_length(width, self.style(TextRole.PLAIN, over))

    def blank(self, width: int) -> Strip:
        """Return an empty line."""
        return Strip.blank(width, self.style(TextRole.PLAIN))
