"""Open the fix of a problem, filled in."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.screens.state import command_list as commands
from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.command import ArgumentKind
from hsmctl.screens.state.hints import error_text, ui_line
from hsmctl.screens.state.stopped_lab import LAB_STOPPED, start_lab
from hsmctl.screens.views.unavailable_command import OWN_WAYS, read_line, why_refused
from hsmctl.screens.widgets.clipboard import copy_text

from hsmctl.base.command import Blank, Command, begins_with_aws, option_values, parts_of
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix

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
    text = fix.command or fix.says
    suggested = parts_of(text)[0]
    if not isinstance(suggested, Command):
        return FixAction("Copy the command", copied=text) if begins_with_aws(text) else None
    command = OWN_WAYS.get(suggested.verb)
    if command is None:
        return FixAction(fix.title or command_title(suggested), form_line(suggested), text)
    title = _TITLES[suggested.verb]
    if fix.title and command is commands.CHECK:
        title = fix.title
    argument = suggested.arguments[0] if command is commands.RESUME else _known_value(suggested, "--reason")
    return FixAction(title, f"{command.name} {argument}".strip(), client=_known_value(suggested, "--client"))


def fix_title(fix: Fix) -> str:
    """Return what `f` does with a fix; empty if it has no command."""
    action = fix_action(fix)
    return action.title if action else ""


def form_line(command: Command) -> str:
    """Return the line that opens the command's form. What the command leaves blank is left for the form to ask."""
    return f"{command.verb} {shlex.join(command.known_words)}".strip()


def command_title(command: Command) -> str:
    """Return what a shell command does: as a rule the title of its form."""
    from hsmctl.app.form_labels import form_title

    return _TITLES.get(command.verb) or form_title(command.verb.split())


def _known_value(command: Command, option: str) -> str:
    """Return the value of an option; empty if it is missing or blank."""
    values = option_values(command.options.get(option, ""))
    return next((value for value in values if not isinstance(value, Blank)), "")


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
        copy_text(screen.app, screen.runnable(action.copied), title=refusal)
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
