"""`RunningChange`, the progress of an operation as the screens show it.

`ContextSession` folds each event of the operation into a new value with `with_event`. An operation continues when its
screen is closed. One that is cut off because hsmctl exits can be continued with `hsmctl operation resume`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from hsmctl.base.command import Command, commands_in
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.event import (
    ENDED_EARLY,
    Event,
    OperationFinished,
    OperationStarted,
    StepDone,
    StepProgress,
    StepStarted,
)
from hsmctl.change.rules.operation import Operation, StepState
from hsmctl.change.rules.plan import Plan
from hsmctl.screens.state.facts.step_counter import position_text, step_count

MAX_MESSAGES = 200
"""Largest number of log lines kept for each operation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningChange:
    """A plan that is being applied, or was."""

    plan: Plan
    began: datetime
    cluster_name: str = ""
    """The name of the cluster that it changes."""
    operation_id: str = ""
    """Empty until the journal has recorded it."""
    number: int = 0
    """The current step, counted from 1."""
    step_began: datetime | None = None
    """When the current step began, or the safety checks before it, which can wait for minutes."""
    done: int = 0
    """The number of finished steps."""
    took: Mapping[int, timedelta] = field(default_factory=dict)
    """The time of each step that was finished in this run, by its number."""
    results: Mapping[str, str] = field(default_factory=dict)
    """What these steps returned, such as new ids."""
    messages: tuple[tuple[datetime, str], ...] = ()
    """The progress messages with their times, oldest first."""
    approval_request: Command | None = None
    """The `quorum sign` command that approvers must run, while the current step waits for them."""
    ended: datetime | None = None
    error: HsmctlError | None = None
    risk: str = ""
    """A sentence about a danger that the operation has left behind; it is shown before the result."""

    @property
    def title(self) -> str:
        """Return the plan's title, with the cluster's name in the place of its id."""
        if ENDED_EARLY in self.results:
            return self.results[ENDED_EARLY]
        if self.plan.cluster_id and self.cluster_name:
            return self.plan.title.replace(self.plan.cluster_id, self.cluster_name)
        return self.plan.title

    @property
    def running(self) -> bool:
        """Whether the operation is still running."""
        return self.ended is None

    @property
    def position(self) -> str:
        """Return which step is running, and of how many."""
        return position_text(self.plan, max(self.done, self.number - 1))

    @property
    def progress(self) -> tuple[int, int]:
        """The finished and the total steps, as the user counts them."""
        return step_count(self.plan, max(self.done, self.number - 1))

    def time_spent(self, number: int, now: datetime) -> timedelta | None:
        """Return the time that step `number` took, or has taken so far; None if it did not run here.

        Between two steps, `self.number` is still that of the finished one. The next step (`done + 1`) then counts as
        current, so that the time of its safety checks shows.
        """
        is_current = number == max(self.number, self.done + 1)
        if is_current and self.step_began:
            return (self.ended or now) - self.step_began
        return self.took.get(number)

    def state(self, number: int) -> StepState:
        """Return the state of step `number`, counted from 1.

        The step that is running is UNCERTAIN, the journal's state for a step that was started and whose result is
        unknown.
        """
        if number <= self.done:
            return StepState.DONE
        if self.error is not None and number == self.number:
            return StepState.FAILED
        if number == self.number and self.running:
            return StepState.UNCERTAIN
        return StepState.PLANNED


def change_from_journal(operation: Operation, now: datetime) -> RunningChange:
    """Return an operation that another process is running, as far as the journal shows it."""
    done = len(operation.steps) - len(operation.left)
    return RunningChange(
        plan=operation.plan,
        began=operation.started_at or now,
        operation_id=operation.operation_id,
        number=min(done + 1, len(operation.steps)),
        step_began=operation.updated_at,
        done=done,
    )


def with_event(run: RunningChange, event: Event, now: datetime) -> RunningChange:
    """Apply an event. A repeated message is kept once."""
    match event:
        case OperationStarted(operation_id, plan):
            if run.operation_id not in ("", operation_id):  # a sequel
                run = replace(run, number=0, done=0, took={})
            return replace(run, operation_id=operation_id, plan=plan, step_began=now)
        case StepStarted(number, step):
            return _with_message(replace(run, number=number, step_began=now), step.says, now)
        case StepProgress(_, text, _, _):
            for command in commands_in(text):
                if command.verb == "quorum sign":
                    run = replace(run, approval_request=command)
            return _with_message(run, text, now)
        case StepDone(number, results):
            run = replace(run, results={**run.results, **results})
            took = {**run.took, number: now - (run.step_began or now)}
            return replace(run, done=number, took=took, step_began=now, approval_request=None)
        case OperationFinished():
            return replace(_with_message(run, "done", now), ended=now)


def with_error(run: RunningChange, error: HsmctlError, now: datetime) -> RunningChange:
    """Record that the change was refused or interrupted."""
    return replace(_with_message(run, str(error), now), error=error, ended=now)


def _with_message(run: RunningChange, text: str, now: datetime) -> RunningChange:
    if run.messages and run.messages[-1][1] == text:
        return run
    return replace(run, messages=(*run.messages, (now, text))[-MAX_MESSAGES:])
