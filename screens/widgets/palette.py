"""Textual's command palette with a fix for clicks during a resize. `BaseApp` opens it instead of the original."""

from typing import TYPE_CHECKING

from textual.command import CommandPalette
from textual.errors import NoWidget

if TYPE_CHECKING:
    from textual.geometry import Region
    from textual.widget import Widget


class Palette(CommandPalette):
    """A palette that tolerates a click outside the screen.

    Textual looks up the clicked widget late, when the terminal may already have become smaller.
    """

    def get_widget_at(self, x: int, y: int) -> tuple[Widget, Region]:
        """Return the widget at a position; outside the screen, the palette's background."""
        try:
            return super().get_widget_at(x, y)
        except NoWidget:
            return self, self.region
