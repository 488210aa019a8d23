"""The window of the command palette."""

from __future__ import annotations

from typing import TYPE_CHECKING

from textual.command import CommandPalette
from textual.errors import NoWidget

if TYPE_CHECKING:
    from textual.geometry import Region
    from textual.widget import Widget


class Palette(CommandPalette):
    """Textual's palette, which looks up where a click was only after the terminal may have become smaller."""

    def get_widget_at(self, x: int, y: int) -> tuple[Widget, Region]:
        """Return the widget at a position; outside the screen, the palette's background."""
        try:
            return super().get_widget_at(x, y)
        except NoWidget:
            return self, self.region
