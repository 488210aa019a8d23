"""Numbers the steps of a plan, so that all views show the same "step 3 of 7".

The journal counts every step. The user sees *rows*, each of which may stand for several steps (`step_numbers`, from 1).
In a `cluster up` that is long or restores a backup, rows are further grouped into *phases*, the stages of the wizard
for a new cluster, and the phases are counted instead.
"""

from __future__ import annotations

from dataclasses import replace

from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.plan_rows import PlanRow, plan_rows

_MOST_UNFOLDED = 10
"""Up to this many rows of a `cluster up` are listed one by one."""


def has_phases(plan: Plan) -> bool:
    """Return whether the plan is a `cluster up` with so many rows that they are grouped."""
    return plan.noun == "cluster up" and len(plan_rows(plan.steps)) > _MOST_UNFOLDED


def _is_numbered_by_phase(plan: Plan) -> bool:
    if plan.noun != "cluster up":
        return False
    from hsmctl.screens.state.facts.cluster_progress import is_restore  # the first frame does not need it

    return has_phases(plan) or is_restore(plan)


def numbered_rows(plan: Plan) -> list[PlanRow]:
    """Return the rows of a plan, numbered without gaps. The rows of a phase share its number, as in the wizard."""
    if not _is_numbered_by_phase(plan):
        return plan_rows(plan.steps)
    return [row for rows in rows_by_phase(plan).values() for row in rows]


def rows_by_phase(plan: Plan) -> dict[str, list[PlanRow]]:
    """Return the rows of a `cluster up` by the titles that the view of a new cluster gives its steps."""
    from hsmctl.screens.state.facts.cluster_progress import stage_by_step  # the first frame does not need it

    stages = stage_by_step(plan)
    phases: dict[str, list[PlanRow]] = {}
    for row in plan_rows(plan.steps):
        rows = phases.setdefault(stages[row.step_numbers[0]].title, [])
        rows.append(replace(row, number=rows[0].number if rows else len(phases)))
    return phases


def step_count(plan: Plan, done: int) -> tuple[int, int]:
    """Return the finished and the total steps as the user counts them, after `done` steps of the journal."""
    rows = numbered_rows(plan)
    total = max((row.number for row in rows), default=0)
    # The first row with an unfinished step is the current one; all numbers below its own are finished.
    return next((row.number - 1 for row in rows if row.step_numbers[-1] > done), total), total


def position_text(plan: Plan, done: int) -> str:
    """Return a text such as `step 3 of 7`, after `done` steps of the journal."""
    finished, total = step_count(plan, done)
    return f"step {min(finished + 1, total)} of {total}"
