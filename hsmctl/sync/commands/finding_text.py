"""The findings of a sync check as text, for `sync check` and `status`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.base.fix import Fix
from hsmctl.base.text_format import brief
from hsmctl.sync.rules.evidence.cluster_evidence import Clue, NextStep, StepAction

_MOST_NAMED = 10
"""The most further keys that a problem names."""


def current_steps(steps: Sequence[NextStep]) -> tuple[Fix, ...]:
    """What can be done now; several steps are a choice."""
    due_steps = [step for step in steps if step.due]
    fixes = [Fix(command=step.command, says=step.sentence) for step in due_steps]
    if len(fixes) > 1 and due_steps[0].action is StepAction.EVIDENCE:
        fixes[1] = replace(fixes[1], says=f"Or {fixes[1].says[:1].lower()}{fixes[1].says[1:]}")
    return tuple(fixes)


def short_notes(clues: Sequence[Clue], effect: str | None, caution: str | None) -> Iterator[str]:
    """Why we think so, and what is at stake. The first of several clues only repeats the headline."""
    observed = [clue.says for clue in clues if clue.source != "inferred"]
    yield from observed[1:2] or observed
    yield " ".join(filter(None, (effect, caution)))


def all_notes(
    clues: Sequence[Clue], effect: str | None, caution: str | None, steps: Sequence[NextStep]
) -> Iterator[str]:
    """The effect, all evidence and all steps."""
    sections: dict[str, Sequence[str | None]] = {
        "Effect": [effect],
        "Evidence": [f"{clue.says} ({clue.source})" for clue in clues],
        "Steps": [line for step in steps for line in step.lines],
        "Caution": [caution],
    }
    for title, lines in sections.items():
        for index, line in enumerate(filter(None, lines)):
            yield f"{'' if index else title:<10}{line}"


def further_keys_note(names: Sequence[str]) -> str:
    """The other keys that the same HSMs lack; empty if there are none."""
    if not names:
        return ""
    note = f"Also missing: {', '.join(map(brief, names[:_MOST_NAMED]))}"
    if len(names) > _MOST_NAMED:
        note += f" and {len(names) - _MOST_NAMED:,} more"
    return note
