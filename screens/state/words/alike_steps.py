"""Merges a run of alike rows of a plan into one, so that 29 new HSMs do not push the plan's effects out of sight."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import timedelta
from itertools import groupby

from hsmctl.base.text_format import join_first_names
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.change.rules.plan_rows import PlanRow
from hsmctl.change.rules.shared_inputs import StepHsm
from hsmctl.cluster.rules.actions import ClusterAction

_MOST_APART = 3
"""Up to this many alike rows are listed one by one."""


def merge_alike_rows(rows: Sequence[PlanRow], done: Collection[int] = ()) -> list[PlanRow]:
    """Return the rows with each long run of one action as a single row, which has the number of the run's first.

    Args:
        done: The numbers of the steps that a resumed plan has finished; these rows are not merged with the others.
    """
    merged_rows = []
    for _, group in groupby(rows, lambda row: (row.step.action, [number in done for number in row.step_numbers])):
        run = list(group)
        says = _describe([row.step for row in run]) if len(run) > _MOST_APART else ""
        if says:
            usual = sum((row.step.usual for row in run if row.step.usual), timedelta())
            step = replace(run[0].step, says=says, short="", usual=usual or None)
            numbers = sorted(number for row in run for number in row.step_numbers)
            run = [PlanRow(run[0].number, step, tuple(numbers))]
        merged_rows += run
    return merged_rows


def _describe(steps: Sequence[Step]) -> str:
    """Return what alike steps do together; empty if each must be read, as for keys and other deletions."""
    first_step = steps[0]
    if first_step.action == ClusterAction.CREATE_HSM:
        zones = {StepHsm.of(step.inputs).zone for step in steps}
        where = f"{len(zones)} AZs" if len(zones) > 1 else zones.pop()
        return f"create {len(steps)} HSMs in {where}"
    if first_step.action == ClusterAction.DELETE_HSM:
        hsm_ids = [StepHsm.of(step.inputs).hsm for step in steps]
        return f"delete {len(steps)} HSMs: {join_first_names(hsm_ids, _MOST_APART)}"
    if first_step.group or first_step.effect is Effect.DESTROY:
        return ""
    return _join_sentences([step.heading for step in steps])


def _join_sentences(sentences: Sequence[str]) -> str:
    """Return one sentence that leaves out nothing of these; empty if they differ in more than one word."""
    word_lists = [sentence.split() for sentence in sentences]
    if len({len(words) for words in word_lists}) > 1:
        return ""
    columns = [dict.fromkeys(column) for column in zip(*word_lists, strict=True)]
    differing_count = sum(len(column) > 1 for column in columns)
    if differing_count > 1:
        return ""
    joined = " ".join(map(", ".join, columns))
    return joined if differing_count else f"{joined} ({len(sentences)} times)"
