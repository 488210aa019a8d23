"""Carries out the terminal UI's key `f`, which opens the suggested next step for a problem.

Rules state that step as a `Fix`: a shell `command`, a sentence (`says`), or both. `fix_action` translates it into a
`FixAction`, and `open_fix` runs that. Most actions are a *line*: what the operator could type at the UI's `:` prompt to
open a screen or a filled-in form. A step that the UI cannot run, such as an `aws` command, is shown and copied to the
clipboard.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.command import AwsCommand, Blank, Command, begins_with_aws, option_values, parts_of
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.screens.frame.unavailable_command import UI_EQUIVALENTS, read_line, why_refused
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands import command_list as commands
from hsmctl.screens.state.facts.stopped_lab import LAB_STOPPED, start_lab
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.window import TextWindow
from hsmctl.sync.rules.evidence.cluster_evidence import StepAction

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.frame.command_runner import CommandRunner
    from hsmctl.screens.frame.data_screen import DataScreen
    from hsmctl.status.rules.problem import Problem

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
"""The label next to `f`, for the shell commands that the UI carries out without a form."""
_SCREENS = {"hsm list": commands.CLUSTER, "timeline": commands.TIMELINE, "cluster init": commands.INITIALIZATION}
"""The screens that take the place of shell commands without options."""
_BLOCKED_WHILE_RUNNING = ("hsm ", "client ")
"""The prefixes of the lines that are refused while an operation runs on the cluster. Such a step still seems due while
the operation is carrying it out."""


class FixAction(NamedTuple):
    """What `f` does about a problem."""

    title: str
    line: str = ""
    """What to run, as typed after `:`; empty if there is nothing to run here."""
    copied: str = ""
    """The command for a shell, where the UI cannot run it."""
    says: str = ""
    """What is shown above a step that must be taken outside the UI."""
    client: str = ""
    """The client to select on the screen that it opens."""


def fix_action(fix: Fix) -> FixAction | None:
    """Return what `f` does with a fix; None if its text does not begin with a command.

    `parts_of` splits the text into commands and prose. If the first part is a command of the AWS CLI, it is copied. If
    it is a `Command` of hsmctl, whose `verb` is its name, such as `sync check`, the first matching case decides:

    1. A command in `_SCREENS` opens its screen, and `status` reloads the data, unless they have options. `client check
    HOST` opens the clients' screen with that host selected.

    2. `cluster up --signed-cert` continues in the wizard.

    3. A command that has no counterpart in the UI (`UI_EQUIVALENTS`), or that is to probe from this machine
    (`--local`), opens its form. The form is filled in with the `known_words`: the arguments and options that are not
    placeholders.

    4. Otherwise the UI's counterpart runs. A sync check gets the fix's options, `operation resume` the operation's id,
    and any other the value of `--reason`.
    """
    text = fix.command or fix.says
    suggested = parts_of(text)[0]
    if not isinstance(suggested, Command):
        return step_action(fix) if begins_with_aws(text) else None
    screen = _SCREENS.get(" ".join(suggested.verb.split()[:2]))
    if screen and not suggested.options:
        return FixAction(fix.title or f"Open {screen.title}", screen.name)
    if suggested.verb == "status" and not suggested.options:
        return FixAction("Read again", commands.REFRESH.name)
    if suggested.verb == "client check" and suggested.arguments:
        return FixAction("Check the host", commands.CLIENTS.name, client=suggested.arguments[0])
    if suggested.verb == "cluster up" and "--signed-cert" in suggested.options:
        return FixAction("Continue", "proceed", text)  # the wizard asks for the certificate
    command = UI_EQUIVALENTS.get(suggested.verb)
    if command is None or suggested.options.get("--local"):
        return FixAction(
            fix.title or command_title(suggested), form_line(suggested), text, fix.says if fix.command else ""
        )
    title = _TITLES[suggested.verb]
    if command is commands.CHECK:
        options = Command(suggested.verb, cluster=None, options=suggested.options).known_words
        return FixAction(fix.title or title, shlex.join((command.name, *options)))
    argument = suggested.arguments[0] if command is commands.RESUME else _known_value(suggested, "--reason")
    return FixAction(title, f"{command.name} {argument}".strip(), client=_known_value(suggested, "--client"))


def step_action(fix: Fix) -> FixAction:
    """Return the action that shows a step outside the UI, and copies its command, or else its sentence."""
    commands_in_step = [part for part in parts_of(str(fix)) if isinstance(part, Command | AwsCommand)]
    if fix.command:
        return FixAction("Copy the command", copied=fix.command, says=fix.says)
    if begins_with_aws(fix.says):
        return FixAction("Copy the command", copied=fix.says)
    if commands_in_step:
        return FixAction("Show the step", copied=commands_in_step[0], says=fix.says)
    return FixAction("Show the step", copied=fix.says, says=fix.says)


def problem_action(problem: Problem) -> FixAction | None:
    """Return the action for the next step that `hsmctl status` prints; None if there is only to wait."""
    repair = problem.remedy.repair
    # A repair is a checklist of several steps, and `due` is the one to take now.
    fix = repair.due.fix if repair else problem.next_step
    if action := fix_action(fix):
        return action
    is_waiting = problem.mark is Mark.PENDING or (repair and repair.due.action is StepAction.WAIT)
    if fix and not is_waiting:
        return step_action(fix)
    return None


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
    """Open the plan, form or window of a fix, or show and copy it if only a shell can run it.

    A step for HSMs or clients is refused while an operation changes the cluster, or has ended and its effect has not
    been read yet (`unread_runs`). A hold or its release is always confirmed in a window, although the fix supplies the
    reason; a release first needs changes to be allowed (`armed`). The file for AWS Support needs a complete sync check,
    so one is started if there is none.

    If the UI cannot run the step now, its shell command is shown and copied, or else the reason is shown. With neither,
    the details of the selected row open.
    """
    if action.line == "lab up" and screen.session.fleet.error is LAB_STOPPED:
        screen.app.run_worker(_start_lab(screen), group="operation")
        return
    for run in (*screen.session.running, *screen.session.fleet.unread_runs):
        is_on_cluster = screen.cluster and run.plan.cluster_id == screen.cluster.cluster_id
        if is_on_cluster and action.line.startswith(_BLOCKED_WHILE_RUNNING):
            screen.notify("The next step is due when this has ended", title=capital(run.title), markup=False)
            return
    command = None
    arguments = ""
    refusal = ""
    if action.line:
        command, arguments = read_line(action.line, screen.commands, screen)
    if command:
        refusal = why_refused(command, screen)
    if command in (commands.HOLD, commands.RELEASE) and not refusal:
        from hsmctl.screens.frame.hold import ask_to_hold, ask_to_release

        if command is commands.HOLD:
            ask_to_hold(screen, arguments)
        elif screen.session.arming.armed:
            ask_to_release(screen, arguments)
        else:
            runner.when_allowed(partial(open_fix, screen, runner, action))
    elif command is commands.REFRESH:
        screen.hsmctl_app.look(afresh=True)
    elif command is commands.CHECK and screen.cluster and not refusal:
        _run_suggested_check(screen, screen.cluster, arguments)
    elif command is commands.EVIDENCE and screen.cluster and not screen.fleet.check(screen.cluster).complete:
        screen.notify("The file needs a new check. Press f again when that has ended.")
        _run_suggested_check(screen, screen.cluster, "")
    elif command and not refusal:
        await runner.perform(command, arguments, suggested=True)
        screen.hsmctl_app.show_client(action.client)
    elif action.copied:
        _show_and_copy(screen, action, refusal)
    elif refusal:
        screen.warn(refusal)
    else:
        screen.action_describe()


def _show_and_copy(screen: DataScreen, action: FixAction, refusal: str) -> None:
    """Show a step that must be taken outside the UI, and copy it. `refusal` says why the UI cannot run it."""
    text_to_copy = screen.runnable(action.copied)
    explanation = screen.runnable(action.says)
    lines: list[Spans] = [((capital(text), TextRole.PLAIN),) for text in (explanation, refusal) if text]
    if text_to_copy not in explanation:
        lines.append(((text_to_copy, TextRole.ACCENT),))
    screen.app.push_screen(TextWindow("Next step", lines, text_to_copy))
    copy_text(screen.app, text_to_copy)


def _run_suggested_check(screen: DataScreen, cluster: Cluster, arguments: str) -> None:
    """Run a sync check with the fix's arguments, for this once and without leaving the screen."""
    from hsmctl.screens.state.commands.check_arguments import check_options
    from hsmctl.screens.state.facts.sync_check import CheckOptions

    # `step_checks` has the clusters for which such a suggested check is running or waiting.
    if cluster.cluster_id in screen.session.fleet.step_checks:
        screen.notify("A check is still running")
        return
    options = CheckOptions()
    try:
        if arguments:
            _, options = check_options(arguments, screen.session.connection)
    except HsmctlError as error:
        screen.warn(error_text(error))
        return
    screen.session.connection.logins.forget_refused()
    screen.hsmctl_app.check(cluster, replace(options, once=True))


async def _start_lab(screen: DataScreen) -> None:
    app = screen.hsmctl_app
    app.notify("Starting the lab")
    try:
        await call(partial(start_lab, screen.session.connection))
    except HsmctlError as error:
        app.notify(error_text(error), severity="error", markup=False, timeout=15)
    app.look_anew()
