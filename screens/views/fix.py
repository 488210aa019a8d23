"""Open the fix of a problem, filled in."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.screens.state import command_list as commands
from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.command import ArgumentKind, UiCommand
from hsmctl.screens.state.hints import error_text, ui_line
from hsmctl.screens.state.stopped_lab import LAB_STOPPED, start_lab
from hsmctl.screens.views.unavailable_command import OWN_WAYS, read_line, why_refused

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix, leading_command

if TYPE_CHECKING:
    from hsmctl.screens.views.command_runner import CommandRunner
    from hsmctl.screens.views.data_screen import DataScreen

_TITLES: Mapping[str, str] = {
    "sync hold set": "Block deletions",
    "sync hold release": "Release the hold",
    "sync check": "Check again",
    "sync evidence": "Save a file for AWS Support",
    "net explain": "Show the blocked hop",
    "net probe": "Test the connections",
    "backup list": "List the backups",
    "operation resume": "Resume",
    "lab up": "Start the lab",
}
"""What the UI's own ways do."""
_LAB_START_SECONDS = 180.0
_DEEPER = ("cluster init", "kms key", "kms store", "user mfa")
"""Commands with a third word. The tree of commands would know, but drawing a problem must not import it."""


class FixAction(NamedTuple):
    """What `f` does about a problem."""

    title: str
    line: str = ""
    """What to run, as typed after `:`; empty if there is nothing to run here."""
    copied: str = ""
    """The command for a shell, where the UI cannot run it."""
    client: str = ""
    """The client to select on the screen that it opens."""


def fix_action(fix: Fix) -> FixAction | None:
    """Return what `f` does with a fix; None if it has no command."""
    if line := ui_line(fix):
        return FixAction(capital(line), line)
    shell_line = fix.command or leading_command(fix.says)
    if not shell_line:
        return _of_hint(fix.says)
    line = shell_line.removeprefix("hsmctl ").removeprefix("--lab ")
    for path, command in OWN_WAYS.items():
        if f"{line} ".startswith(f"{path} "):
            title = _TITLES[path]
            if fix.title and command is commands.CHECK:
                title = fix.title
            own_line = f"{command.name} {_argument(command, line.removeprefix(path))}".strip()
            return FixAction(title, own_line, client=_client_of(line))
    return FixAction(fix.title or command_title(line), line, fix.command or fix.says)


def _of_hint(hint: str) -> FixAction | None:
    """Return the action for a hint that names a command of the UI, or is a command of the AWS CLI."""
    if match := re.search(r"(?<!\S):([a-z_]+)", hint):
        return FixAction(capital(match[1].replace("_", " ")), match[1])
    if hint.startswith("aws "):
        return FixAction("Copy the command", copied=hint)
    return None


def command_title(line: str) -> str:
    """Return what a shell command does: as a rule the title of its form."""
    from hsmctl.app.form_labels import form_title

    for path, title in _TITLES.items():
        if f"{line} ".startswith(f"{path} "):
            return title
    words = line.split()
    if " ".join(words[:2]) in _DEEPER:
        return form_title(words[:3])
    return form_title(words[:2])


def _client_of(line: str) -> str:
    """Return the client that a shell command names; empty if none."""
    if match := re.search(r"--client ('[^']*'|\S+)", line):
        return match[1].strip("'")
    return ""


def _argument(command: UiCommand, rest: str) -> str:
    """Return the one argument that the UI's own command takes: a reason, or an operation."""
    if command is commands.RESUME:
        return next(iter(rest.split()), "")
    if "--reason " not in rest:
        return ""
    words = shlex.split(rest)
    reason = words[words.index("--reason") + 1]
    return "" if reason == "REASON" else reason


async def open_fix(screen: DataScreen, runner: CommandRunner, action: FixAction) -> None:
    """Open the plan, form or window of the fix, or copy it if only a shell can run it."""
    if action.line == "lab up" and screen.session.fleet.error is LAB_STOPPED:
        screen.app.run_worker(_start_lab(screen), group="operation")
        return
    command = None
    arguments = ""
    refusal = ""
    if action.line:
        command, arguments = read_line(action.line, screen.commands, screen)
    if command:
        refusal = why_refused(command, screen)
    if command is commands.HOLD and not refusal:
        from hsmctl.screens.views.hold import ask_to_hold

        ask_to_hold(screen, arguments)
    elif command and not refusal:
        if command.takes is ArgumentKind.REASON:  # with one it would act at once
            arguments = ""
        await runner.perform(command, arguments, suggested=True)
        screen.hsmctl_app.show_client(action.client)
    elif action.copied:
        screen.app.copy_to_clipboard(action.copied)
        screen.notify(f"Copied: {action.copied}", title=refusal, markup=False)
    elif refusal:
        screen.warn(refusal)
    else:
        screen.action_describe()


async def _start_lab(screen: DataScreen) -> None:
    app = screen.hsmctl_app
    app.notify("Starting the lab")
    try:
        await call(partial(start_lab, screen.session.connection), seconds=_LAB_START_SECONDS)
    except HsmctlError as error:
        app.notify(error_text(error), severity="error", markup=False, timeout=15)
    app.look_anew()
