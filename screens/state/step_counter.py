"""The one way in which every view numbers the steps of a plan."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.plan_rows import PlanRow, plan_rows

_MOST_UNFOLDED = 10
"""Up to this many rows of a `cluster up` are listed one by one."""


def has_phases(plan: Plan) -> bool:
    """Return whether the plan is a `cluster up` with so many rows that they are grouped."""
    return plan.noun == "cluster up" and len(plan_rows(plan.steps)) > _MOST_UNFOLDED


def is_restore(plan: Plan) -> bool:
    """Return whether the plan is a `cluster up` that creates its cluster from a backup."""
    return plan.noun == "cluster up" and any(step.inputs.get("source_backup") for step in plan.steps)


def numbered_rows(plan: Plan) -> list[PlanRow]:
    """Return the rows of a plan, numbered without gaps. The rows of a phase share its number, as in the wizard."""
    if not (has_phases(plan) or is_restore(plan)):
        return plan_rows(plan.steps)
    return [row for rows in rows_by_phase(plan).values() for row in rows]


def rows_by_phase(plan: Plan) -> dict[str, list[PlanRow]]:
    """Return the rows of a `cluster up` by the titles that the view of a new cluster gives its steps."""
    from hsmctl.screens.state.cluster_progress import stage_by_step  # the first frame does not need it

    stages = stage_by_step(plan)
    phases: dict[str, list[PlanRow]] = {}
    for row in plan_rows(plan.steps):
        rows = phases.setdefault(stages[row.step_numbers[0]].title, [])
        rows.append(replace(row, number=rows[0].number if rows else len(phases)))
    return phases


def step_count(plan: Plan, done: int) -> tuple[int, int]:
    """Return how many steps count as done after so many of the journal's, and how many there are."""
    rows = numbered_rows(plan)
    total = max((row.number for row in rows), default=0)
    return next((row.number - 1 for row in rows if row.step_numbers[-1] > done), total), total


def position_text(plan: Plan, done: int) -> str:
    """Say which step is running after so many of the journal's."""
    finished, total = step_count(plan, done)
    return f"step {min(finished + 1, total)} of {total}"
