"""Open the fix of a problem, filled in."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.screens.state import command_list as commands
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.views.unavailable_command import OWN_WAYS, read_line, why_refused

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen

_TITLES: Mapping[str, str] = {
    "sync hold set": "Block deletions",
    "sync hold release": "Release the hold",
    "sync check": "Check again",
    "sync evidence": "Save a file for AWS Support",
    "net explain": "Show the blocked hop",
    "net probe": "Test the connections",
    "backup list": "List the backups",
    "operation resume": "Resume",
}
"""What the UI's own ways do."""
_DEEPER = ("cluster init", "kms key", "kms store", "user mfa")
"""Commands with a third word. The tree of commands would know, but drawing a problem must not import it."""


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
    steps = problem.details.steps if problem.details else ()
    title = next((each.title for each in steps if each.command == text), "")
    for path, command in OWN_WAYS.items():
        if f"{line} ".startswith(f"{path} "):
            own_line = f"{command.name} {_argument(command, line.removeprefix(path))}".strip()
            return Fix(title if title and command is commands.CHECK else _TITLES[path], own_line)
    return Fix(title or _title(line), line, text)


def _title(line: str) -> str:
    """Return the title of the command's form."""
    from hsmctl.app.form_labels import form_title

    words = line.split()
    return form_title(words[: 3 if " ".join(words[:2]) in _DEEPER else 2])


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
    why = why_refused(command, screen) if command else ""
    if command and not why:
        await screen.perform(command, arguments)
    elif fix and fix.copied:
        screen.app.copy_to_clipboard(fix.copied)
        screen.notify(f"Copied: {fix.copied}", title=why, markup=False)
    elif why:
        screen.warn(why)
    else:
        screen.open_problem(problem)
