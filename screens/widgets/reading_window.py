"""The base of windows in which nothing is typed."""

from __future__ import annotations

from typing import ClassVar

from hsmctl.screens.widgets.glyph import ROLES
from hsmctl.screens.widgets.theme import WINDOW_CSS
from textual.events import Click
from textual.screen import ModalScreen


class ReadingWindow(ModalScreen[None]):
    """A window that a click on its frame or beside it closes."""

    CSS_PATH = WINDOW_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)

    def on_click(self, event: Click) -> None:
        """Close the window, unless its content was clicked."""
        inside = self.query_one("Vertical, VerticalScroll").content_region
        if self.is_active and not inside.contains_point(event.screen_offset):
            self.dismiss(None)
