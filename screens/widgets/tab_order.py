"""Where Tab leads in a plan's window, and what the window's last line says about it."""

from typing import Any

from textual.screen import Screen
from textual.widget import Widget
from textual.widgets import Button, Collapsible


def is_details(widget: Widget | None) -> bool:
    """Return whether a widget is the title of folded details."""
    return widget is not None and isinstance(widget.parent, Collapsible)


def tab_target(window: Screen[Any], by: int) -> Widget | None:
    """Return where Tab (1) or Shift+Tab (-1) leads, in the order of the window.

    Without a cursor, Tab leads to Apply if that can be pressed, else to the top. Shift+Tab leads to what is above the
    buttons, so that it never arms an Enter that was meant for the details.
    """
    order = window.focus_chain
    if not order:
        return None
    if window.focused in order:
        return order[(order.index(window.focused) + by) % len(order)]
    if by < 0:
        return next((widget for widget in reversed(order) if not isinstance(widget, Button)), order[0])
    return next((widget for widget in order if widget.id == "apply"), order[0])


def tab_hint(window: Screen[Any], *, arrows_move: bool) -> str:
    """Return what the window's last line says about Tab, or about the arrow if only that leads to the details.

    Args:
        arrows_move: Whether the arrows move the cursor, as Tab and Shift+Tab do.
    """
    target = tab_target(window, 1)
    if is_details(target):
        return "tab details"
    if not isinstance(target, Button):
        return "tab next field"
    if arrows_move and is_details(tab_target(window, -1)):
        return "↑ details"
    return "tab buttons"
