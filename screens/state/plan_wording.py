"""A plan's texts as its window shows them: the cluster by its name, and the window's fields in the place of options."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from hsmctl.base.command import OptionAdvice, joined, parts_of
from hsmctl.change.rules.plan import Plan, Precondition

CLIENTS_BOX = "Update the client hosts"
_COMMAND_START = re.compile(r"\b(?:hsmctl|aws|sudo) | --")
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


@dataclass(frozen=True, slots=True)
class PlanWording:
    """Rewords the parts of one plan. What it returns is only to be shown."""

    cluster_id: str = ""
    cluster_name: str = ""

    def plan(self, plan: Plan) -> Plan:
        """Return the plan with its title, steps and warnings reworded."""
        steps = tuple(replace(step, says=self.named(step.says)) for step in plan.steps)
        warnings = tuple(self.named(_with_fields(warning)) for warning in plan.warnings)
        return replace(plan, title=self.named(plan.title), steps=steps, warnings=warnings)

    def check(self, check: Precondition) -> Precondition:
        """Return the check, reworded."""
        fix = _with_fields(check.fix)
        if check.waiver:
            fix = fix.replace(f"with {check.waiver} REASON", "with a waiver")
            fix = re.sub(f"(add )?{re.escape(check.waiver)} REASON", "waive it with a reason", fix)
        what = self.named(check.what)
        problem = self.named(check.problem)
        return replace(check, what=what, problem=problem, why=self.named(check.why), fix=fix)

    def named(self, text: str) -> str:
        """Put the cluster's name in the place of its id; not in commands and paths, which need the id."""
        if not (self.cluster_id and self.cluster_name):
            return text
        sentence = _COMMAND_START.split(text, maxsplit=1)[0]
        rest = text.removeprefix(sentence)
        if sentence.startswith(self.cluster_id):  # a name must not get a capital letter
            sentence = f"cluster {sentence}"
        as_a_word = rf"(?<!\S){re.escape(self.cluster_id)}(?=[.,:;]?(\s|$))"
        return re.sub(as_a_word, lambda _: self.cluster_name, sentence) + rest


def _with_fields(text: str) -> str:
    return joined("", (part.in_window if isinstance(part, OptionAdvice) else part for part in parts_of(text)))
