"""Find the commands that the failed checks of a plan suggest."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable
from typing import TYPE_CHECKING

from hsmctl.screens.state.command_list import RESUME
from hsmctl.screens.state.plan_offer import PlanFix
from hsmctl.screens.views.fix import command_title
from hsmctl.screens.views.unavailable_command import read_line, why_refused

from hsmctl.base.fix import leading_command
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.plan_summary import summarized
from hsmctl.key.rules.change_steps import DISABLE_INSTEAD, KeyAction, key_of_inputs
from hsmctl.token.rules.pkcs11_uri import exact_uris

if TYPE_CHECKING:
    from hsmctl.screens.views.data_screen import DataScreen

_COMMAND_START = re.compile(r"(?:^|: |\()(?=hsmctl )")
"""Where a hint offers a command, and does not just speak of hsmctl."""
_BLANK = re.compile(r"( --[a-z-]+)? (FILE|NAME|NEW|NUMBER|REASON|SERVICE|TEXT|TYPE)(?= |$)")
"""A word that the user is to replace, with its option."""


def plan_fixes(plans: Iterable[Plan], screen: DataScreen) -> dict[str, PlanFix]:
    """Return the fixes that can run while the plan stays open, by their text. It may import the command tree."""
    hints = {check.fix: plan for plan in plans for check in summarized(plan).unmet}
    return {hint: fix for hint, plan in hints.items() if (fix := _fix(fix_command(hint, plan), screen))}


def fix_command(hint: str, plan: Plan) -> str:
    """Return the command for the hint of a plan's failed check; empty if there is none."""
    if not hint.endswith(DISABLE_INSTEAD):
        return suggested_command(hint)
    keys = [key_of_inputs(step.inputs) for step in plan.steps if step.action == KeyAction.DELETE_KEY]
    place = ("--on", plan.subject)
    if plan.cluster_id:
        place = ("--cluster", plan.cluster_id)
    return shlex.join(("hsmctl", "key", "disable", *map(exact_uris(keys), keys), *place))


def suggested_command(hint: str) -> str:
    """Return the first command that a hint offers, without its blanks; empty if it offers none."""
    start = _COMMAND_START.search(hint)
    if start is None:
        return ""
    return _BLANK.sub("", leading_command(hint[start.end() :]))


def _fix(line: str, screen: DataScreen) -> PlanFix | None:
    if not line:
        return None
    command, arguments = read_line(line, screen.commands, screen)
    if command is None or why_refused(command, screen):
        return None
    if not command.form and command is not RESUME:  # it would leave the plan for another screen
        return None
    return PlanFix(command_title(line.removeprefix("hsmctl ")), command, arguments)
