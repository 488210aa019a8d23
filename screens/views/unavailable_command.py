"""Find a typed command among those of all screens, and explain why one cannot be used now."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hsmctl.screens.state.command import UiCommand, has_client_host, in_lab, needs_initialization
from hsmctl.screens.views.registry import commands_by_screen

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen


def find_command(name: str, commands: Sequence[UiCommand]) -> UiCommand | None:
    """Return the command with this name, also in the plural, or the only one that begins with it."""
    spellings = (name, name.removesuffix("s"))
    exact = next((each for word in spellings for each in commands if word in (each.name, *each.aliases)), None)
    beginning = [command for command in commands if name and command.name.startswith(name)]
    return exact or (beginning[0] if len(beginning) == 1 else None)


def reachable_commands(own: Sequence[UiCommand], screen: BaseScreen) -> tuple[UiCommand, ...]:
    """Return a screen's commands, then those of other screens that have other names.

    `:sign`, `:verify` and `:csr` mean the steps of the initialization only while the cluster needs one.
    """
    initializing = needs_initialization(screen)
    found = {command.name: command for command in own}
    for noun, command in sorted(commands_by_screen(), key=lambda pair: (pair[0] == "ceremony") != initializing):
        found.setdefault(command.name, command._replace(available=in_lab) if noun == "lab" else command)
    return tuple(found.values())


def screen_of(name: str) -> str:
    """Return the name of the screen that has this command; the first, if several have."""
    return next(noun for noun, command in commands_by_screen() if command.name == name)


def read_line(line: str, own: Sequence[UiCommand], screen: BaseScreen) -> tuple[UiCommand | None, str]:
    """Return the command of a `:` line and its arguments. The shell's spelling counts too: `cluster scale --to 8`."""
    line = line.removeprefix("hsmctl ").strip()
    commands = reachable_commands(own, screen)
    for command in commands:
        spelling = " ".join(command.form)
        if spelling and f"{line} ".startswith(f"{spelling} "):
            return command, line.removeprefix(spelling).strip()
    name, _, arguments = line.partition(" ")
    exact = next((command for command in commands if name in (command.name, *command.aliases)), None)
    usable = [command for command in own if command.runs(screen)]
    return exact or find_command(name, usable) or find_command(name, commands), arguments.strip()


def why_unavailable(command: UiCommand, screen: BaseScreen) -> str:
    """Return why a command cannot be used now, in a few words; empty if it can."""
    if command.runs(screen):
        return ""
    if command.available(screen):
        return "the context is read-only"
    if command.available is in_lab:
        return "only in the lab"
    if command.available is has_client_host:
        return "the context has no client host"
    return f"the cluster is {screen.cluster.state.upper()}" if screen.cluster else "select a cluster first"


def why_refused(command: UiCommand, screen: BaseScreen) -> str:
    """Return why a command cannot be used now, as a sentence; empty if it can."""
    why = why_unavailable(command, screen)
    return why and f"{command.name} {'changes something' if command.available(screen) else 'is not possible'}; {why}"
