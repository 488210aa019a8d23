"""Finds the fixes that can be run from a plan's confirmation window.

If the UI can run the command in a failed check's fix on top of the window, through a form or by resuming an operation,
it becomes a `PlanFix`. So does a command that lists what a screen shows; that one closes the plan.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from hsmctl.base.command import Command, commands_in, parts_of
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.plan_summary import summarize_plan
from hsmctl.key.rules.change_steps import DISABLE_INSTEAD, KeyAction
from hsmctl.screens.frame.fix import command_title, form_line, listing_action
from hsmctl.screens.frame.unavailable_command import read_line, why_refused
from hsmctl.screens.state.commands.command_list import RESUME
from hsmctl.screens.state.commands.plan_offer import PlanFix, dismissal_in
from hsmctl.token.rules.key_record import key_of_inputs
from hsmctl.token.rules.pkcs11_uri import exact_uris

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen


def plan_fixes(plans: Iterable[Plan], screen: DataScreen, verb: str) -> dict[str, PlanFix]:
    """Return the fixes that can run while the plan stays open, by the text of their hint.

    A dismissal accepts a loss, so it is no check's fix. It is found by its own command, and has a key of its own.

    This may import all shell commands, so call it on a thread.

    Args:
        verb: The shell command that made the plans, such as `hsm add`.
    """
    hints = {check.fix: plan for plan in plans for check in summarize_plan(plan).unmet}
    commands: dict[str, Command | None] = {hint: fix_command(hint, plan) for hint, plan in hints.items()}
    commands |= {command: command for hint in hints if (command := dismissal_in(hint))}
    return {text: fix for text, command in commands.items() if (fix := _runnable_fix(command, screen, verb))}


def fix_command(hint: str, plan: Plan) -> Command | None:
    """Return the command for the hint of a plan's failed check; None if there is none.

    The hint `DISABLE_INSTEAD` names no command, so `key disable` is built for the keys that the plan deletes. If the
    plan has no cluster, its `subject` is the token that holds them.
    """
    if DISABLE_INSTEAD not in parts_of(hint):
        return next((command for command in commands_in(hint) if command != dismissal_in(hint)), None)
    keys = [key_of_inputs(step.inputs) for step in plan.steps if step.action == KeyAction.DELETE_KEY]
    options = {} if plan.cluster_id else {"--on": plan.subject}
    return Command("key disable", *map(exact_uris(keys), keys), cluster=plan.cluster_id, options=options)


def _runnable_fix(suggested: Command | None, screen: DataScreen, verb: str) -> PlanFix | None:
    """Return a suggested shell command as a `PlanFix`; None if it cannot run on top of the plan.

    A command that `repeats` means "run the same command again with these further options", and lacks the original
    arguments. Any other is read as if it had been typed after `:`.
    """
    if suggested is None:
        return None
    if suggested.repeats and suggested.verb == verb:  # by itself it is another change: it lacks what was typed
        return None
    listing = None if "--on" in suggested.options else listing_action(suggested)
    command, arguments = read_line(listing.line if listing else form_line(suggested), screen.commands, screen)
    if command is None or why_refused(command, screen):
        return None
    if listing:
        return None if command.name == screen.noun else PlanFix(listing.title, command, arguments, suggested)
    if not command.form and command is not RESUME:  # it would leave the plan for another screen
        return None
    title = "Check the keys" if suggested.verb == "sync check" else command_title(suggested)  # r is "check again"
    return PlanFix(title, command, arguments, suggested)
