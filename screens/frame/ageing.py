"""Takes the ticks from a screen whose reading has become old, so that no view has to remember that."""

from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.widgets.span_painter import OUTDATED

HISTORY = "history"
"""The CSS class of a widget whose ticks say what has happened, and so stay true."""


class TickAgeing:
    """Redraws a screen's body when its reading becomes old, and when it is renewed."""

    def __init__(self, screen: DataScreen) -> None:
        self._screen = screen
        self._was_outdated = False

    def update(self) -> None:
        """Follow the screen's `is_outdated`."""
        is_outdated = self._screen.is_outdated
        if is_outdated == self._was_outdated:
            return
        self._was_outdated = is_outdated
        for widget in self._screen.query("#body Detail, #body Table").exclude(f".{HISTORY}"):
            widget.set_class(is_outdated, OUTDATED)
            widget.notify_style_update()  # drops the lines that it has drawn
            widget.refresh()
