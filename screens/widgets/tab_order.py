"""The order in which Tab visits the parts of a plan's window: its fields, its folded details, and its buttons."""

from __future__ import annotations

from typing import Any

from textual.screen import Screen
from textual.widget import Widget
from textual.widgets import Button, Collapsible


def is_details(widget: Widget | None) -> bool:
    """Return whether a widget is the title of folded details."""
    return widget is not None and isinstance(widget.parent, Collapsible)


def tab_target(window: Screen[Any], by: int) -> Widget | None:
    """Return where Tab (1) or Shift+Tab (-1) leads. Without a cursor, Tab begins at the details."""
    order = sorted(window.focus_chain, key=lambda widget: (isinstance(widget, Button), is_details(widget)))
    if not order:
        return None
    if window.focused in order:
        return order[(order.index(window.focused) + by) % len(order)]
    if by < 0:
        return order[-1]
    return next(filter(is_details, order), order[0])


def tab_hint(window: Screen[Any]) -> str:
    """Return what the window's last line says about Tab."""
    target = tab_target(window, 1)
    if is_details(target):
        return "tab details"
    if isinstance(target, Button):
        return "tab buttons"
    return "tab next field"
