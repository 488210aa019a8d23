"""Open the fix of a problem, filled in."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.screens.state import command_list as commands
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.views.unavailable_command import read_line, why_refused

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen

_OWN_WAYS: Mapping[str, tuple[UiCommand, str]] = {
    "sync hold set": (commands.HOLD, "Block deletions"),
    "sync hold release": (commands.RELEASE, "Release the hold"),
    "sync check": (commands.CHECK, "Check again"),
    "sync evidence": (commands.EVIDENCE, "Save a file for AWS Support"),
    "net explain": (commands.NET, "Show the blocked hop"),
    "net probe": (commands.PROBE, "Test the connections"),
    "backup list": (commands.BACKUPS, "List the backups"),
    "cluster init": (commands.CEREMONY, "Initialize"),
    "operation resume": (commands.RESUME, "Resume"),
}
"""The shell commands that the UI does in a way of its own, not with their form."""


class Fix(NamedTuple):
    """What `f` does about a problem."""

    title: str
    line: str = ""
    """What to run, as typed after `:`; empty if there is nothing to run here."""
    copied: str = ""
    """The command for a shell, where the UI cannot run it."""


def fix_of(problem: Problem) -> Fix | None:
    """Return the first command that a problem's next step names; None if it names none."""
    text = problem.fix or (problem.error.hint if problem.error else "")
    if own := re.search(r"(?<!\S):([a-z_]+)( hsm-\w+)?", text):
        return Fix(own[1].replace("_", " ").capitalize() + (own[2] or ""), own[0][1:])
    if text.startswith("aws "):
        return Fix("Copy the command", copied=text)
    if not text.startswith("hsmctl "):
        return None
    line = text.removeprefix("hsmctl ").removeprefix("--lab ").partition(" or hsmctl ")[0].partition("; ")[0]
    for path, (command, title) in _OWN_WAYS.items():
        if f"{line} ".startswith(f"{path} "):
            return Fix(title, f"{command.name} {_argument(command, line.removeprefix(path))}".strip())
    steps = problem.details.steps if problem.details else ()
    title = next((each.title for each in steps if each.command == text), "")
    return Fix(title or " ".join(reversed(line.split()[:2])).replace("-", " ").capitalize(), line, text)


def _argument(command: UiCommand, rest: str) -> str:
    """Return the one argument that the UI's own command takes: a reason, or an operation."""
    if command is commands.RESUME:
        return next(iter(rest.split()), "")
    words = shlex.split(rest) if "--reason " in rest else []
    reason = words[words.index("--reason") + 1] if words else ""
    return "" if reason == "REASON" else reason


async def open_fix(screen: BaseScreen, problem: Problem) -> None:
    """Run the fix; copy it if only a shell can; without one, show where the problem is."""
    fix = fix_of(problem)
    command, arguments = read_line(fix.line, screen.commands, screen) if fix and fix.line else (None, "")
    if command and (why := why_refused(command, screen)):
        screen.warn(why)
    elif command:
        await screen.perform(command, arguments)
    elif fix and fix.copied:
        screen.app.copy_to_clipboard(fix.copied)
        screen.notify(f"Copied: {fix.copied}", markup=False)
    else:
        screen.open_problem(problem)
