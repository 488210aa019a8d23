"""Carries out the key `z`, which shows one panel of a screen at full size.

Each further press moves on to the next panel, and after the last one the normal layout returns. This uses Textual's
`Screen.maximized`.
"""

from textual.screen import Screen
from textual.widget import Widget

from hsmctl.screens.widgets.panel import Panel


class Zoom:
    """Goes through the panels of a screen, beginning with the one that has the cursor."""

    def __init__(self, screen: Screen[None]) -> None:
        self._screen = screen
        self._remaining_panels: list[Panel] = []
        """The panels that come after the one that is shown."""
        self._focused: Widget | None = None
        """What had the focus before."""

    @property
    def is_on(self) -> bool:
        """Return whether a panel has the full size."""
        return self._screen.maximized is not None

    def show_next(self) -> None:
        """Show the next panel at full size; after the last one, all of them again."""
        screen = self._screen
        if not self.is_on:
            panels = list(screen.query(Panel))
            start = next((index for index, panel in enumerate(panels) if panel.has_class("-focused")), 0)
            self._remaining_panels = [*panels[start:], *panels[:start]]
            self._focused = screen.focused
        self._remaining_panels = list(filter(_is_displayed, self._remaining_panels))
        if not self._remaining_panels:
            self.end()
            return
        panel = self._remaining_panels.pop(0)
        screen.maximized = panel
        screen.set_focus(next((widget for widget in panel.query(Widget) if widget.focusable), None))

    def end(self) -> None:
        """Show all panels, with the cursor where it was."""
        if self.is_on:
            self._screen.maximized = None
            if self._focused and _is_displayed(self._focused):
                self._screen.set_focus(self._focused, scroll_visible=False)

    def end_if_gone(self) -> None:
        """End the zoom if the enlarged panel was hidden, as that of problems is once they are solved."""
        panel = self._screen.maximized
        if panel is not None and not _is_displayed(panel):
            self.end()


def _is_displayed(widget: Widget) -> bool:
    return widget.is_attached and all(node.display for node in widget.ancestors_with_self)
