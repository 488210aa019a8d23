"""The one way in which every view numbers the steps of a plan."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.plan_rows import PlanRow, plan_rows


def numbered_rows(plan: Plan) -> list[PlanRow]:
    """Return the rows of a plan. Those of a new cluster share the numbers of the ten steps that its own view lists."""
    rows = plan_rows(plan.steps)
    if plan.noun != "cluster up":
        return rows
    from hsmctl.screens.state.cluster_progress import stage_by_step  # the first frame does not need it

    stages = stage_by_step(plan)
    return [replace(row, number=stages[row.step_numbers[0]]) for row in rows]


def step_count(plan: Plan, done: int) -> tuple[int, int]:
    """Return how many steps count as done after so many of the journal's, and how many there are."""
    rows = numbered_rows(plan)
    total = max((row.number for row in rows), default=0)
    return next((row.number - 1 for row in rows if row.step_numbers[-1] > done), total), total


def position_text(plan: Plan, done: int) -> str:
    """Say which step is running after so many of the journal's."""
    finished, total = step_count(plan, done)
    return f"step {min(finished + 1, total)} of {total}"
