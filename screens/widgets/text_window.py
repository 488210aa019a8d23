"""A window with all details of one thing, wrapped and scrollable."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

from hsmctl.screens.widgets.glyph import Spans, content
from hsmctl.screens.widgets.reading_window import ReadingWindow
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalScroll
from textual.content import Content
from textual.widgets import Static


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
