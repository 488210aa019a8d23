"""Numbers and names the steps of a plan, so that all views show the same "step 3 of 7".

The journal counts every step. The user sees *rows*, each of which may stand for several steps (`step_numbers`, from 1).
In a `cluster up`, rows are further grouped into *phases*, the stages of the wizard for a new cluster, and the phases
are counted instead.
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta
from typing import NamedTuple

from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.plan_rows import PlanRow, plan_rows

_BRING_UP = "cluster up"
_MOST_UNFOLDED = 10
"""Up to this many rows of a `cluster up` are listed one by one in its plan."""


class CountedStep(NamedTuple):
    """A step as the user counts it: a row, or a phase."""

    number: int
    title: str
    step_numbers: tuple[int, ...]
    """The numbers of its steps in the journal."""
    usual: timedelta | None


def counted_steps(plan: Plan) -> list[CountedStep]:
    """Return the one list of steps that every screen shows for a change."""
    if plan.noun == _BRING_UP:
        return [_counted_step(title, rows) for title, rows in rows_by_phase(plan).items()]
    return [_counted_step(row.step.heading, (row,)) for row in numbered_rows(plan)]


def _counted_step(title: str, rows: Sequence[PlanRow]) -> CountedStep:
    step_numbers = sorted(number for row in rows for number in row.step_numbers)
    usual = sum((row.step.usual for row in rows if row.step.usual), timedelta())
    return CountedStep(rows[0].number, title, tuple(step_numbers), usual or None)


def current_step(steps: Sequence[CountedStep], done: int) -> CountedStep:
    """Return the first step that is unfinished after `done` steps of the journal; at the end, the last one."""
    return next((step for step in steps if step.step_numbers[-1] > done), steps[-1])


def position_text(plan: Plan, done: int) -> str:
    """Return a text such as `step 3 of 7`, after `done` steps of the journal."""
    steps = counted_steps(plan)
    return f"step {current_step(steps, done).number} of {steps[-1].number}"


def has_phases(plan: Plan) -> bool:
    """Return whether the plan is a `cluster up` with so many rows that its window folds them into their phases."""
    return plan.noun == _BRING_UP and len(plan_rows(plan.steps)) > _MOST_UNFOLDED


def numbered_rows(plan: Plan) -> list[PlanRow]:
    """Return the rows of a plan, each with the number of its counted step."""
    if plan.noun == _BRING_UP:
        return [row for rows in rows_by_phase(plan).values() for row in rows]
    return [replace(row, number=plan.earlier_row_count + row.number) for row in plan_rows(plan.steps)]


def rows_by_phase(plan: Plan) -> dict[str, list[PlanRow]]:
    """Return the rows of a `cluster up` by the titles that the view of a new cluster gives its steps."""
    from hsmctl.screens.state.facts.cluster_progress import stage_by_step  # the first frame does not need it

    stages = stage_by_step(plan)
    phases: dict[str, list[PlanRow]] = {}
    for row in plan_rows(plan.steps):
        rows = phases.setdefault(stages[row.step_numbers[0]].title, [])
        rows.append(replace(row, number=rows[0].number if rows else len(phases)))
    return phases
