"""Groups the steps of a plan into the rows that the operator sees.

A request to AWS and the wait for its result are separate steps, so that an interrupted plan can resume with the wait.
To a person they are one action. So the steps "create A, create B, wait for A, wait for B" are shown as two rows, with
the step numbers (1, 3) and (2, 4). The journal and JSON keep the steps' own numbers.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from itertools import groupby

from hsmctl.change.rules.operation import StepState
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.change.rules.shared_actions import SharedAction
from hsmctl.change.rules.shared_inputs import StepHsm

_WAITS_FOR_PREVIOUS = (
    SharedAction.WAIT_CLUSTER,
    SharedAction.WAIT_COPY,
    SharedAction.WAIT_DELETED,
    SharedAction.WAIT_GONE,
    SharedAction.WAIT_STORE,
    SharedAction.WAIT_KMS_KEY,
)
"""The actions that only wait for the result of the change before them."""


@dataclass(frozen=True, slots=True)
class PlanRow:
    """One displayed row of a plan; `number` counts rows from 1."""

    number: int
    step: Step
    """The row's first step, with the usual duration and the preconditions of all its steps."""
    step_numbers: tuple[int, ...]
    """The numbers of its steps, as the journal and JSON have them."""


def plan_rows(steps: Sequence[Step]) -> list[PlanRow]:
    """Return the rows for a plan's steps. The wait for an HSM is matched with its request by the input `name`."""
    rows: list[PlanRow] = []
    requested_hsms: dict[str, int] = {}
    follows_change = False
    for number, step in enumerate(steps, 1):
        index = None
        if step.action == SharedAction.CREATE_HSM:
            requested_hsms[StepHsm.of(step.inputs).name] = len(rows)
        elif step.action == SharedAction.WAIT_HSM:
            index = requested_hsms.pop(StepHsm.of(step.inputs).name, None)
        elif step.action in _WAITS_FOR_PREVIOUS and follows_change:
            index = len(rows) - 1
        if index is None:
            rows.append(PlanRow(len(rows) + 1, step, (number,)))
        else:
            rows[index] = _with_wait(rows[index], number, step)
        # A row that only reads or waits has the effect WAIT, and no wait is merged into it.
        follows_change = rows[-1].step.effect is not Effect.WAIT
    return rows


def row_state(states: Sequence[StepState]) -> StepState:
    """Return a row's state from those of its steps, of which the request is the first.

    It is the state of the first step that is not DONE. But if the request is done and its wait is only PLANNED, the row
    is UNCERTAIN, which means started with an unknown result.
    """
    if states[0] is not StepState.DONE:
        return states[0]
    open_state = next((state for state in states if state is not StepState.DONE), StepState.DONE)
    return StepState.UNCERTAIN if open_state is StepState.PLANNED else open_state


def _with_wait(row: PlanRow, number: int, wait: Step) -> PlanRow:
    usual = sum(filter(None, (row.step.usual, wait.usual)), timedelta()) or None
    step = replace(row.step, usual=usual, preconditions=(*row.step.preconditions, *wait.preconditions))
    return PlanRow(row.number, step, (*row.step_numbers, number))


def rows_by_stage(rows: Sequence[PlanRow]) -> list[PlanRow]:
    """Return the rows of a long plan with the alike changes of each stage as one, and without its checks.

    Of a stage that changes nothing outside this machine, the rows of its last kind stay.
    """
    groups: list[list[PlanRow]] = []
    for _, of_stage in groupby(rows, lambda row: row.step.stage):
        by_action: dict[str, list[PlanRow]] = {}
        for row in of_stage:
            by_action.setdefault(row.step.action, []).append(row)
        changes = [alike for alike in by_action.values() if alike[0].step.effect is not Effect.WAIT]
        groups += changes or list(by_action.values())[-1:]
    return [_as_one_row(number, alike) for number, alike in enumerate(groups, 1)]


def _as_one_row(number: int, rows: Sequence[PlanRow]) -> PlanRow:
    first = rows[0].step
    says = first.heading + (f" (+{len(rows) - 1} alike)" if len(rows) > 1 else "")
    usual = sum((row.step.usual for row in rows if row.step.usual), timedelta()) or None
    step_numbers = sorted(step_number for row in rows for step_number in row.step_numbers)
    return PlanRow(number, replace(first, says=says, short="", usual=usual), tuple(step_numbers))
