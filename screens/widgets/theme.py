"""The UI's themes, which are the only place with literal colours, and the paths of its style sheets.

`BaseApp` registers `THEMES`, and adds the CSS variables from `mixed_colours` to every theme, including Textual's own.
"""

from collections.abc import Mapping
from pathlib import Path

from textual.color import Color
from textual.theme import BUILTIN_THEMES, Theme

from hsmctl.base.errors import UsageError

SCREEN_CSS = Path(__file__).parents[1] / "screen.tcss"
WINDOW_CSS = Path(__file__).parents[1] / "window.tcss"
"""Styles that the first frame does not need."""
COVER = "-cover"
"""The CSS class of a window that only blocks the screen until the next window is ready. While the top window has it,
the app holds back key presses and delivers them to that next window."""

DARK = Theme(
    name="hsmctl",
    primary="#86abfc",
    secondary="#9aa6c2",
    accent="#68d8e6",
    success="#66d995",
    warning="#f3c566",
    error="#ff818b",
    foreground="#dee4f2",
    background="#0f1420",
    surface="#181f31",
    panel="#212a43",
    dark=True,
)
LIGHT = Theme(
    name="hsmctl-light",
    primary="#214fc2",
    secondary="#515c77",
    accent="#005f73",
    success="#0d6834",
    warning="#7a4f00",
    error="#ad182d",
    foreground="#1a2236",
    background="#fbfcfe",
    surface="#eef1f8",
    panel="#e3e8f3",
    dark=False,
)
CONTRAST = Theme(
    name="hsmctl-contrast",
    primary="#66b3ff",
    secondary="#ffffff",
    accent="#00e5ff",
    success="#35ff6b",
    warning="#ffd500",
    error="#ff7070",
    foreground="#ffffff",
    background="#000000",
    surface="#000000",
    panel="#2a2a2a",
    dark=True,
    variables={"row-cursor": "#002f6a", "muted": "#d8d8d8", "line": "#a0a0a0"},
)
THEMES = (DARK, LIGHT, CONTRAST)
TERMINAL_COLOURS = "ansi-dark"
"""The theme of Textual that uses only the terminal's own 16 colours and background."""

_MIXED = {
    "muted": ("foreground", 0.72, "ansi_bright_black"),
    "line": ("primary", 0.3, "ansi_bright_black"),
    "row-cursor": ("primary", 0.19, "ansi_blue"),
    "plot": ("primary", 0.5, "ansi_blue"),
    "good-tint": ("success", 0.12, "ansi_default"),
    "warn-tint": ("warning", 0.12, "ansi_default"),
    "bad-tint": ("error", 0.14, "ansi_default"),
}
"""hsmctl's CSS variables: the theme colour to blend into the background, its share, and a 16-colour fallback."""


def default_theme(colours: str | None) -> str:
    """Return the theme for a terminal with 16 colours or fewer; empty for others.

    Args:
        colours: The terminal's colour system as Rich names it.
    """
    if colours in (None, "standard", "windows"):
        return TERMINAL_COLOURS
    return ""


def mixed_colours(theme: Theme, variables: Mapping[str, str]) -> dict[str, str]:
    """Return hsmctl's CSS variables for any theme. They are pale, so that coloured text stays readable.

    A value that the theme sets itself is kept. A theme of ANSI colours, which cannot be blended, gets the fallbacks.

    Args:
        variables: The theme's resolved CSS variables, such as `background` and `primary`.
    """

    def blend(colour: str, share: float, ansi: str) -> str:
        background = variables["background"]
        tint = variables[colour]
        if not (background.startswith("#") and tint.startswith("#")):
            return ansi
        return Color.parse(background).blend(Color.parse(tint), share).hex

    return {name: theme.variables.get(name) or blend(*recipe) for name, recipe in _MIXED.items()}


def validate_theme(wanted: str) -> str:
    """Return the name of the theme; empty if none is wanted.

    Raises:
        UsageError: there is no such theme.
    """
    theme_names = [theme.name for theme in THEMES] + sorted(BUILTIN_THEMES)
    if wanted and wanted not in theme_names:
        raise UsageError(
            f"theme {wanted}", f"it does not exist; known: {', '.join(theme_names)}", f"--theme {DARK.name}"
        )
    return wanted
