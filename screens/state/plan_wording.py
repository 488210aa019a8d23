"""A plan's texts as its window shows them: the cluster by its name, and the window's fields in the place of options."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from hsmctl.screens.state.form_wording import back_to_form, name_options, repeat_in_form
from hsmctl.screens.state.shell_commands import for_shell

from hsmctl.app.form_fields import Field
from hsmctl.base.command import Advice, Command, OptionAdvice, commands_in, for_cluster, joined, parts_of, waive
from hsmctl.base.settings import Context
from hsmctl.base.settings.hints import BLANKS, SET_PRICE
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.change.rules.plan_checks import fold_checks
from hsmctl.change.rules.plan_summary import summarize_plan

_TO_SETTINGS = "press ^s"
CLIENTS_BOX = "Update the client hosts"
_WAIVED_TO = {
    "--now": "skip the wait",
    "--allow-degraded": "allow a degraded HSM",
    "--allow-last-copy": "risk the last copy",
    "--allow-single-az": "allow a single AZ",
    "--allow-sources": "allow other sources",
    "--allow-unequal": "allow unequal HSMs",
    "--allow-unreachable": "allow an unreachable HSM",
    "--switch-client": "switch the host",
}
"""For the options whose own words are no English."""


def waiver_words(option: str) -> str:
    """Return what a waiver is for, to follow "Reason to"."""
    return _WAIVED_TO.get(option) or option.removeprefix("--").replace("-", " ")


def advised_settings(plan: Plan) -> list[Command]:
    """Return the `config set` commands that a plan advises, except those that leave the name of a setting open."""
    fixes = (check.fix for check in fold_checks(summarize_plan(plan)).for_decision if not check.holds)
    commands = (command for text in (*fixes, *plan.warnings, plan.cost) for command in commands_in(text))
    return [
        command
        for command in dict.fromkeys(commands)
        if command.verb == "config set" and all(BLANKS.isdisjoint(key.split(".")) for key in command.arguments[::2])
    ]


def without_price_advice(cost: str) -> str:
    """Return a plan's cost without the command that sets the price."""
    return cost.removesuffix("; " + SET_PRICE)


@dataclass(frozen=True, slots=True)
class PlanWording:
    """Rewords the parts of one plan. What it returns is only to be shown."""

    cluster_id: str = ""
    cluster_name: str = ""
    context: Context | None = None
    form_fields: Sequence[Field] = ()
    verb: str = ""
    """The command that has made the plan."""
    options: Sequence[Field] = ()
    """The fields for all options of that command, also if its form was skipped."""
    settings: Sequence[Command] = ()
    """The `config set` commands that the window can do."""

    def plan(self, plan: Plan) -> Plan:
        """Return the plan with its title, steps, warnings and cost reworded."""
        steps = tuple(replace(step, says=self.named(step.says)) for step in plan.steps)
        warnings = tuple(map(self._warning, dict.fromkeys(plan.warnings)))
        cost = self._advice(plan.cost) if commands_in(SET_PRICE)[0] in self.settings else plan.cost
        return replace(plan, title=self.named(plan.title), steps=steps, warnings=warnings, cost=cost)

    def check(self, check: Precondition) -> Precondition:
        """Return the check, reworded."""
        parts = parts_of(name_options(check.fix, self._fields))
        fix = self._advice(joined("", (self._reword_fix(part, check.waiver) for part in parts)))
        what = self.named(check.what)
        problem = self.named(check.problem)
        return replace(check, what=what, problem=problem, why=self.named(check.why), fix=fix)

    def _warning(self, warning: str) -> str:
        return self.named(self._advice(name_options(warning, self._fields)))

    @property
    def _fields(self) -> Sequence[Field]:
        return (*self.form_fields, *self.options)

    def _reword_fix(self, part: str, waiver: str | None) -> str:
        if not (isinstance(part, Command) and part.repeats and part.verb == self.verb):
            return back_to_form(part, self.form_fields)
        if waiver and waiver in part.options:
            return waive(waiver)
        return repeat_in_form(part, self.form_fields)

    def named(self, text: str) -> str:
        """Put the cluster's name in the place of its id; not in commands and paths, which need the id."""
        if not (self.cluster_id and self.cluster_name):
            return text
        if text.startswith(self.cluster_id):  # a name must not get a capital letter
            text = "cluster " + text
        return joined("", map(self._named_part, parts_of(text)))

    def _named_part(self, part: str) -> str:
        if isinstance(part, Advice):
            return part
        words = part.split(" ")
        for index, (previous, word) in enumerate(pairwise(("", *words))):
            if word.rstrip(".,:;") == self.cluster_id and not previous.startswith("--"):
                words[index] = word.replace(self.cluster_id, self.cluster_name)
        return " ".join(words)

    def _advice(self, text: str) -> str:
        text = joined("", map(self._in_window, parts_of(text)))
        if self.context:
            return for_shell(text, self.context, self.cluster_id)
        return for_cluster(text, self.cluster_id)

    def _in_window(self, part: str) -> str:
        if isinstance(part, OptionAdvice):
            return part.in_window
        if part in self.settings:
            return _TO_SETTINGS
        return part
