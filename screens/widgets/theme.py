"""Style sheets, and our themes, which alone contain literal colours."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from textual.color import Color
from textual.theme import BUILTIN_THEMES, Theme

from hsmctl.base.errors import UsageError

SCREEN_CSS, WINDOW_CSS = (Path(__file__).parents[1] / f"{name}.tcss" for name in ("screen", "window"))
"""Styles that the first frame does not need."""
COVER = "-cover"
"""The CSS class of a window during which keys wait for the next window."""

DARK = Theme(
    name="hsmctl",
    primary="#5b9bd5",
    secondary="#8ea6bf",
    accent="#6fc3df",
    success="#7bc275",
    warning="#e8b04a",
    error="#ff6b6b",
    foreground="#d3dae3",
    background="#10151b",
    surface="#161c24",
    panel="#222b36",
    dark=True,
    variables={"block-cursor-background": "#2b3a4d", "footer-background": "#161c24"},
)
CONTRAST = Theme(
    name="hsmctl-contrast",
    primary="#66b3ff",
    secondary="#ffffff",
    accent="#00e5ff",
    success="#35ff6b",
    warning="#ffd500",
    error="#ff5c5c",
    foreground="#ffffff",
    background="#000000",
    surface="#000000",
    panel="#3a3a3a",
    dark=True,
    variables={"block-cursor-background": "#003f8a", "footer-background": "#000000"},
)
_MILD = 0.25
"""Share of the theme's primary colour in the background of the selected row."""
THEMES = (DARK, CONTRAST)


def default_theme(colours: str | None) -> str:
    """Return the theme for a terminal with 16 colours or fewer; empty for others."""
    return "ansi-dark" if colours in (None, "standard", "windows") else ""


def row_cursor(theme: Theme, variables: Mapping[str, str]) -> str:
    """Return the background of the selected row: pale, so that coloured symbols stay readable."""
    own = theme.variables.get("block-cursor-background")
    primary, background = variables["primary"], variables["background"]
    if own or not (primary.startswith("#") and background.startswith("#")):
        return own or variables["block-cursor-background"]
    return Color.parse(background).blend(Color.parse(primary), _MILD).hex


def checked_theme(wanted: str) -> str:
    """Return the name of the theme; empty if none is wanted.

    Raises:
        UsageError: there is no such theme.
    """
    known = [theme.name for theme in THEMES] + sorted(BUILTIN_THEMES)
    if wanted and wanted not in known:
        raise UsageError(f"theme {wanted}", f"it does not exist; known: {', '.join(known)}", f"--theme {DARK.name}")
    return wanted
