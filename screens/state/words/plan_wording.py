"""Rewords the texts of a plan, which are written for the shell, for the UI's confirmation window.

The cluster's id becomes its name. `WindowWording.reword` then adapts the advice: an option becomes an instruction to
fill in a field, a `config set` command becomes a field or a key to press where possible, and a waiver becomes a request
for a reason.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from hsmctl.app.form_fields import Field
from hsmctl.base.command import Advice, Command, commands_in, join_text, parts_of
from hsmctl.base.settings import Context
from hsmctl.base.settings.hints import SET_PRICE
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.alike_warnings import fold_alike_warnings
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.change.rules.plan_checks import fold_checks
from hsmctl.change.rules.plan_extent import HSM_CHANGES
from hsmctl.change.rules.plan_summary import summarize_plan
from hsmctl.screens.state.words.window_wording import WindowWording

CLIENTS_BOX = "Update the client hosts"
"""The label of the check box that makes the plan update the client hosts too."""
_WAIVER_PHRASES = {
    "--now": "skip the wait",
    "--allow-break": "accept the harm",
    "--allow-degraded": "allow a degraded HSM",
    "--allow-disconnected": "miss an HSM",
    "--allow-last-unwrapper": "lose wrapped keys",
    "--allow-last-copy": "risk the last copy",
    "--allow-single-az": "allow a single AZ",
    "--allow-sources": "allow other sources",
    "--allow-unequal": "allow unequal HSMs",
    "--allow-unreachable": "allow an unreachable HSM",
    "--switch-client": "switch the host",
}
"""Phrases for the waiver options whose names do not read well after "Reason to"."""


def waiver_words(option: str) -> str:
    """Return what a waiver is for, to follow "Reason to"."""
    return _WAIVER_PHRASES.get(option) or option.removeprefix("--").replace("-", " ")


def failed_check_fixes(plan: Plan) -> list[str]:
    """Return the fixes of the checks that a plan has failed, including waived ones, each check once."""
    return [check.fix for check in fold_checks(summarize_plan(plan)).for_decision if not check.holds]


def plan_advice(plan: Plan, context: Context) -> list[str]:
    """Return the texts of a plan that may advise a setting."""
    return [*failed_check_fixes(plan), *plan.warnings, _cost_text(plan, context)]


def _cost_text(plan: Plan, context: Context | None) -> str:
    """Return what the plan means for the bill, also if it names no cost itself.

    If additions and deletions cancel out and an addition is first, the plan is a replacement, during which both HSMs
    are billed.
    """
    if plan.cost:
        return plan.cost
    changes = [HSM_CHANGES[step.action] for step in plan.steps if step.action in HSM_CHANGES]
    added = sum(changes)
    if added > 0:
        cost = f"{pluralize(added, 'more HSM')}, billed by the hour"
        if context and context.price_per_hour is None:
            return cost + "; " + SET_PRICE
        return cost
    if added < 0:
        return f"{pluralize(-added, 'HSM')} no longer billed"
    if changes and changes[0] > 0:
        return "1 more HSM, billed until the old one is deleted"
    return ""


def with_fix_key(advice: str, command: Command, title: str, key: str = "f") -> str:
    """Return advice without the command that a key runs. Where the sentence needs it, its `title` stands in."""
    parts = list(parts_of(advice))
    if command not in parts:
        return advice
    position = parts.index(command)
    if position and parts[position - 1].endswith(": "):
        parts[position - 1 : position + 1] = [parts[position - 1].removesuffix(": ")]
    else:
        parts[position] = f'"{title}" ({key})' if len(parts) > 1 else ""
    return join_text("", parts)


@dataclass(frozen=True, slots=True)
class PlanWording:
    """Rewords the parts of one plan. What it returns is only to be shown."""

    cluster_id: str = ""
    cluster_name: str = ""
    context: Context | None = None
    form_fields: Sequence[Field] = ()
    """The fields of the form that the user has filled in for this plan."""
    verb: str = ""
    """The command that has made the plan."""
    options: Sequence[Field] = ()
    """The fields for all options of that command, also if its form was skipped."""
    settings: Sequence[Command] = ()
    """The `config set` commands that the window can carry out."""

    def plan(self, plan: Plan) -> Plan:
        """Return the plan with its title, steps, warnings and cost reworded."""
        steps = tuple(replace(step, says=self.text(step.says), short=self.text(step.short)) for step in plan.steps)
        warnings = tuple(map(self.text, fold_alike_warnings(plan.warnings)))
        cost = _cost_text(plan, self.context)
        # Drop the advice to set a price if this window cannot save that setting.
        if commands_in(SET_PRICE)[0] not in self.settings:
            cost = cost.removesuffix("; " + SET_PRICE)
        return replace(
            plan, title=self.with_cluster_name(plan.title), steps=steps, warnings=warnings, cost=self.text(cost)
        )

    def check(self, check: Precondition) -> Precondition:
        """Return the check, reworded."""
        fix = self._wording.reword(check.fix, waiver=check.waiver)
        what = self.text(check.what)
        problem = self.text(check.problem)
        return replace(check, what=what, problem=problem, why=self.text(check.why), fix=fix)

    def text(self, text: str) -> str:
        """Return any sentence of the plan, reworded."""
        return self._wording.reword(self.with_cluster_name(text))

    def shell_line(self, command: Command) -> str:
        """Return a suggested command as it is pasted into a shell."""
        return self._wording.shell_line(command)

    @property
    def _wording(self) -> WindowWording:
        return WindowWording(
            verb=self.verb,
            fields=self.form_fields,
            options=self.options,
            settings=self.settings,
            is_plan=True,
            context=self.context,
            cluster_id=self.cluster_id,
        )

    def with_cluster_name(self, text: str) -> str:
        """Replace the cluster's id by its name, except in commands and paths, which need the id."""
        if not (self.cluster_id and self.cluster_name):
            return text
        if text.startswith(self.cluster_id):  # a name must not get a capital letter
            text = "cluster " + text
        return join_text("", map(self._part_with_cluster_name, parts_of(text)))

    def _part_with_cluster_name(self, part: str) -> str:
        """Replace the id in one part of a text, unless that part is a command or the id follows an option."""
        if isinstance(part, Advice):
            return part
        words = part.split(" ")
        for index, (previous, word) in enumerate(pairwise(("", *words))):
            if word.rstrip(".,:;") == self.cluster_id and not previous.startswith("--"):
                words[index] = word.replace(self.cluster_id, self.cluster_name)
        return " ".join(words)
