"""Carries out the terminal UI's key `f`, which opens the suggested next step for a problem.

Rules state that step as a `Fix`: a shell `command`, a sentence (`says`), or both. `fix_action` translates it into a
`FixAction`, and `open_fix` runs that. Most actions are a *line*: what the operator could type at the UI's `:` prompt to
open a screen or a filled-in form. A step that the UI cannot run, such as an `aws` command, is shown and copied to the
clipboard.
"""

import shlex
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.command import Blank, Command, option_values, parts_of
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.screens.frame.unavailable_command import UI_EQUIVALENTS, read_line, why_refused
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands import command_list as commands
from hsmctl.screens.state.facts.stopped_lab import LAB_STOPPED, start_lab
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.setting_advice import SET, adds_client_host
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.repair_text import early_title
from hsmctl.screens.widgets.window import StepWindow, TextWindow
from hsmctl.sync.rules.evidence.cluster_evidence import StepAction

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.frame.command_runner import CommandRunner
    from hsmctl.screens.frame.data_screen import DataScreen
    from hsmctl.status.rules.problem import Problem
    from hsmctl.sync.rules.advice.repair_checklist import Repair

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
_COPY = "Copy the command"
_SHOW = "Show the step"
_SCREENS = {
    "cluster list": commands.FLEET,
    "hsm list": commands.CLUSTER,
    "key list": commands.KEY,
    "user list": commands.USER,
    "token list": commands.TOKENS,
    "operation list": commands.OPERATION,
    "kms store list": commands.KMS,
    "timeline": commands.TIMELINE,
}
"""The screens that take the place of shell commands that list the same."""
_SHOWN_ANYWAY = {"-o", "--sharing", "--crypto-user", "--on"}
"""The options of those commands for which the screen needs no form."""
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
    is_read_first: bool = False
    """Whether `says` is shown before `line` runs. The words before a command often set a condition for it."""


def fix_action(fix: Fix) -> FixAction | None:
    """Return what `f` does with the first command of a fix, also within a sentence; None if it has no command."""
    text = fix.shell_line
    if not text:
        return None
    says = fix.says if fix.command == text else str(fix)
    if says == text:
        says = ""
    suggested = parts_of(text)[0]
    if not isinstance(suggested, Command):
        return FixAction(_COPY, copied=text, says=says)
    action = _command_action(suggested, fix.title)
    if suggested.verb != SET and not (fix.command or fix.says).startswith(text):
        action = action._replace(title=_SHOW, is_read_first=True)
    return action._replace(copied=text, says=says)


def _command_action(suggested: Command, title: str) -> FixAction:
    """Return the screen or UI command that takes the place of a shell command, or else its form."""
    if suggested.verb == SET and adds_client_host(suggested):
        return FixAction("Add a client host", "client add")
    if suggested.verb == SET:
        return FixAction(title or "Change the setting")
    if suggested.verb.startswith("cluster init") and not suggested.options:
        return FixAction(title or f"Open {commands.INITIALIZATION.title}", commands.INITIALIZATION.name)
    if listing := listing_action(suggested, title):
        return listing
    if suggested.verb == "status" and not suggested.options:
        return FixAction("Read again", commands.REFRESH.name)
    if suggested.verb == "client check" and suggested.arguments:
        return FixAction("Check the host", commands.CLIENTS.name, client=suggested.arguments[0])
    if suggested.verb == "cluster up" and "--signed-cert" in suggested.options:
        return FixAction("Continue", "proceed")  # the wizard asks for the certificate
    command = UI_EQUIVALENTS.get(suggested.verb)
    if command is None or suggested.options.get("--local"):
        return FixAction(title or command_title(suggested), form_line(suggested))
    usual_title = _TITLES[suggested.verb]
    if command is commands.CHECK:
        options = Command(suggested.verb, cluster=None, options=suggested.options).known_words
        return FixAction(title or usual_title, shlex.join((command.name, *options)))
    argument = suggested.arguments[0] if command is commands.RESUME else _known_value(suggested, "--reason")
    return FixAction(usual_title, f"{command.name} {argument}".strip(), client=_known_value(suggested, "--client"))


def listing_action(suggested: Command, title: str = "") -> FixAction | None:
    """Return the action that opens the screen for what a shell command lists; None if there is no such screen."""
    screen = _SCREENS.get(suggested.verb)
    if screen is None or suggested.options.keys() - _SHOWN_ANYWAY:
        return None
    return FixAction(title or f"Open {screen.title}", f"{screen.name} {_known_value(suggested, '--on')}".strip())


def step_action(fix: Fix) -> FixAction:
    """Return what `f` does with any fix. Plain text is copied whole, because it can be a command such as `chmod`."""
    return fix_action(fix) or FixAction(_SHOW, copied=str(fix), says=str(fix))


def due_fix(repair: Repair) -> Fix:
    """Return a repair's due step, titled with what `f` does now. That of a wait names a later moment."""
    if title := early_title(repair):
        return replace(repair.due.fix, title=title)
    return repair.due.fix


def problem_action(problem: Problem) -> FixAction | None:
    """Return the action for the next step that `hsmctl status` prints; None if there is only to wait."""
    repair = problem.remedy.repair
    # A repair is a checklist of several steps, and `due` is the one to take now.
    fix = due_fix(repair) if repair else problem.next_step
    if action := fix_action(fix):
        if (
            repair
            and repair.due.action is StepAction.REPAIR
            and repair.due_command_is("sync check")
            and repair.due.says
        ):
            return action._replace(says=repair.due.says, is_read_first=True)  # it is taken by hand, and then checked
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
    words = (word for word in command.known_words if word != "--save")  # no form has it: the UI saves by itself
    return shlex.join((*command.verb.split(), *words))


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

    A hold or its release is always confirmed in a window, although the fix supplies the reason.
    """
    if isinstance(action.copied, Command) and action.copied.verb == SET and not action.line:
        screen.run_worker(_ask_setting(screen, action), group="setting", description="")
        return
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
    if command and action.is_read_first and not refusal:
        proceed = partial(screen.call_later, open_fix, screen, runner, action._replace(is_read_first=False))
        _show_and_copy(screen, action, "", proceed)
    elif command in (commands.HOLD, commands.RELEASE) and not refusal:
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
    else:
        _show_and_copy(screen, action, refusal)


async def _ask_setting(screen: DataScreen, action: FixAction) -> None:
    """Open the form of a `config set`, or copy the command if the UI may not change that setting."""
    from hsmctl.screens.frame.settings_prompt import settings_prompt

    prompt = await call(partial(settings_prompt, screen.hsmctl_app, screen.session.connection))
    settings = prompt.offered([action.copied])
    if not settings:
        _show_and_copy(screen, action, "")
    elif await prompt.ask(settings, about=screen.runnable(action.says), title=action.title):
        screen.hsmctl_app.look_anew()


def _show_and_copy(
    screen: DataScreen, action: FixAction, refusal: str, proceed: Callable[[], object] | None = None
) -> None:
    """Show a step and copy its command. `refusal` says why that cannot run here; `proceed` opens one that can."""
    text_to_copy = screen.runnable(action.copied)
    explanation = screen.runnable(action.says)
    lines: list[Spans] = [((capital(text), TextRole.PLAIN),) for text in (explanation, refusal) if text]
    if text_to_copy not in explanation:
        lines.append(((text_to_copy, TextRole.ACCENT),))
    title = "Next step" if action.title in (_COPY, _SHOW) else f"Next step: {action.title}"
    if proceed:
        screen.app.push_screen(StepWindow(title, lines, text_to_copy, proceed))
    else:
        screen.app.push_screen(TextWindow(title, lines, text_to_copy or explanation))
    if text_to_copy:
        copy_text(screen.app, text_to_copy, shown_as="the step" if text_to_copy == explanation else "the command")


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
    screen.notify(f"Checking {cluster_name(cluster)} now; Sync shows the result", markup=False, timeout=3)
    screen.hsmctl_app.check(cluster, replace(options, once=True), may_prompt=True)


async def _start_lab(screen: DataScreen) -> None:
    app = screen.hsmctl_app
    app.notify("Starting the lab")
    try:
        await call(partial(start_lab, screen.session.connection))
    except HsmctlError as error:
        app.notify(error_text(error), severity="error", markup=False, timeout=15)
    app.look_anew()
