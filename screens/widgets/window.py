"""What windows share: the base of those that are only read, the window with all details of one thing, and sizing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, ClassVar

from hsmctl.screens.widgets.glyph import ROLES, Spans, content
from hsmctl.screens.widgets.theme import WINDOW_CSS
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Vertical, VerticalScroll
from textual.content import Content
from textual.events import Click
from textual.screen import ModalScreen
from textual.widgets import Static


class ReadingWindow(ModalScreen[None]):
    """A window that a click on its frame or beside it closes."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)

    def on_click(self, event: Click) -> None:
        """Close the window, unless its content was clicked."""
        inside = self.query_one("Vertical, VerticalScroll").content_region
        if self.is_active and not inside.contains_point(event.screen_offset):
            self.dismiss(None)


class TextWindow(ReadingWindow):
    """The window; it closes without a result."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,d,enter", "dismiss(None)", "close", show=False),
        Binding("y", "copy", "copy the id", show=False),
    ]

    def __init__(self, title: str, lines: Sequence[Spans], subject: str | None = None) -> None:
        """`subject` is what `y` copies."""
        super().__init__()
        self._heading = title
        self._text = content(lines)
        self._subject = subject

    def compose(self) -> ComposeResult:
        """The title and the text."""
        with VerticalScroll() as window:
            window.border_title = Content(self._heading)
            window.border_subtitle = "esc closes · y copies" if self._subject else "esc closes"
            yield Static(self._text, markup=False)

    def action_copy(self) -> None:
        """Copy the id."""
        if self._subject:
            self.app.copy_to_clipboard(self._subject)
            self.notify(f"copied {self._subject}", markup=False)


_SHARE = 0.9
"""Largest share of the screen's height."""
_LEAST = 3
"""Least number of text lines."""


def fit_text(window: ModalScreen[Any]) -> bool:
    """Give the text the height that is left. Returns whether some text is hidden."""
    frame, text = window.query_one(Vertical), window.query_one(VerticalScroll)
    others = [each for each in frame.children if each is not text]
    taken = sum(each.outer_size.height + each.styles.margin.height for each in others) + frame.gutter.height
    room = max(_LEAST, int(window.app.size.height * _SHARE) - taken)
    text.styles.max_height = room
    return sum(each.outer_size.height for each in text.children) > room
