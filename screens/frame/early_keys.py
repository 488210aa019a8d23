"""Decides which keys must wait for a screen's list, because they would act on a row that nobody has seen yet."""

from textual.events import Key

from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.frame.unavailable_command import read_line
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import BACK, CHECK, FILTER, FLEET, HELP, HSM, LINE, MORE, REFRESH
from hsmctl.screens.widgets.key_queue import RowUse
from hsmctl.screens.widgets.prompt import CommandLine, FilterLine

_MOVEMENTS = frozenset(
    ("up", "k", "down", "j", "left", "right", "pageup", "ctrl+b", "pagedown", "ctrl+f", "home", "g", "end", "G")
)
_FOR_WHOLE_SCREEN = frozenset(command.name for command in (BACK, FILTER, HELP, LINE, MORE, REFRESH))


def row_use(screen: DataScreen, key: Key) -> RowUse | None:
    """Return what a key does with the screen's list; None if it needs no row."""
    focused = screen.focused
    lines = [
        widget for widget in (focused.ancestors if focused else ()) if isinstance(widget, CommandLine | FilterLine)
    ]
    command = None
    if lines:
        if isinstance(lines[0], CommandLine) and key.key in ("enter", "ctrl+j"):
            command, _ = read_line(lines[0].text, screen.commands, screen)
    elif key.key in _MOVEMENTS:
        return RowUse.MOVES
    else:
        command = _command_of_key(screen, key.key) if key.key != "plus" else None  # + creates, in every screen
    if command and _needs_selection(command, screen):
        return RowUse.ACTS
    return None


def _command_of_key(screen: DataScreen, key: str) -> UiCommand | None:
    """Return the command that has this key; the screen's own hide those of all screens."""
    for command in reversed(screen.commands):
        if key in screen.hsmctl_app.key_of(command.name, command.key).split(","):
            return command
    return None


def _needs_selection(command: UiCommand, screen: DataScreen) -> bool:
    """On the list of clusters, a tab or a check is for the selected one."""
    if command.noun or command.name == CHECK.name:
        return command.name == HSM.name or (screen.noun == FLEET.name and bool(command.takes))
    return not (command.of_app or command.name in _FOR_WHOLE_SCREEN)
