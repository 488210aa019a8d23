"""Formats the parts of a sync finding as text, for `sync check` and `status`.

The default output shows only the due steps and a short note; `-o wide` shows everything.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.base.fix import Fix
from hsmctl.base.text_format import age, join_first_names, short_label
from hsmctl.sync.rules.advice.next_steps import ATTACH_EVIDENCE
from hsmctl.sync.rules.evidence.cluster_evidence import AlternativeStep, Clue, NextStep, StepAction

_MOST_NAMED = 10
"""How many further missing keys one problem names."""
_HARMLESS_ACTIONS = (StepAction.HOLD, StepAction.CHECK, StepAction.WAIT)
"""The steps that have no condition, cost or risk: blocking deletions (a hold), checking again, and waiting."""
_FIRST_OF_CHOICE = (StepAction.EVIDENCE, StepAction.REPLACE, StepAction.RELEASE)
"""After one of these, the other due steps are alternatives, and begin with "Or"."""


def current_steps(steps: Sequence[NextStep], *, wide: bool, is_brief: bool = False) -> tuple[Fix, ...]:
    """Return the steps that are due now. If there are several, the operator chooses one.

    Args:
        wide: Whether to keep every explanation; otherwise a harmless step has only its title.
        is_brief: Whether to leave out the alternatives to a repair.
    """
    due_steps = [step for step in steps if step.due]
    if is_brief and due_steps and due_steps[0].action is StepAction.REPLACE:
        due_steps = due_steps[:1]
    fixes = [Fix(command=step.command, says=step.sentence if wide else _short_sentence(step)) for step in due_steps]
    if due_steps and due_steps[0].action in _FIRST_OF_CHOICE:
        for position, step in enumerate(due_steps[1:], 1):
            says = fixes[position].says
            if not isinstance(step, AlternativeStep):
                fixes[position] = replace(fixes[position], says=f"Or {says[:1].lower()}" + says[1:])
    return tuple(fixes)


def _short_sentence(step: NextStep) -> str:
    """Return what to do, with its condition, cost or risk, but without explanations.

    The step that asks AWS Support (EVIDENCE) loses its closing sentence about what to attach.
    """
    if step.action in _HARMLESS_ACTIONS and step.title and step.command:
        return step.title
    if step.action is StepAction.EVIDENCE:
        return step.sentence.removesuffix(ATTACH_EVIDENCE).rstrip()
    return step.sentence


def short_note(effect: str | None, caution: str | None) -> str:
    """Return the first sentence of the caution; if there is no caution, the problem's effect."""
    if caution:
        return first_sentence(caution)
    return effect or ""


def first_sentence(text: str) -> str:
    """Return the text up to its first period."""
    sentence, period, _ = text.partition(". ")
    return sentence + period.strip()


def duration_note(since: datetime | None, now: datetime) -> str:
    """Return how long a problem has lasted, to append to its sentence; nothing in its first minute."""
    if since is None or now - since < timedelta(minutes=1):
        return ""
    return f" (began {age(now, since)} ago)"


def all_notes(
    clues: Sequence[Clue], effect: str | None, caution: str | None, steps: Sequence[NextStep]
) -> Iterator[str]:
    """Yield the lines of `-o wide` below a finding: its effect, all evidence, all steps and its caution."""
    sections: dict[str, Sequence[str | None]] = {
        "Effect": [effect],
        "Evidence": [clue.says + f" ({clue.source})" for clue in clues],
        "Steps": [line for step in steps for line in step.lines],
        "Caution": [caution],
    }
    for title, lines in sections.items():
        for index, line in enumerate(filter(None, lines)):
            yield f"{'' if index else title:<10}" + line


def further_keys_note(names: Sequence[str]) -> str:
    """Return a line that names the other keys which the same HSMs lack; empty if there are none."""
    if not names:
        return ""
    return f"Also missing: {join_first_names(list(map(short_label, names)), _MOST_NAMED)}"
