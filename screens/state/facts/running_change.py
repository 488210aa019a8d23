"""`RunningChange`, the progress of an operation as the screens show it.

`ContextSession` folds each event of the operation into a new value with `with_event`. An operation continues when its
screen is closed. One that is cut off because hsmctl exits can be continued with `hsmctl operation resume`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from threading import Event as ThreadEvent

from hsmctl.base.command import Command, commands_in
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.change.rules.event import (
    Event,
    OperationFinished,
    OperationStarted,
    StepDone,
    StepProgress,
    StepStarted,
)
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.outcome import ChangeState, JobResult, job_result, outcome_text
from hsmctl.change.rules.plan import Plan
from hsmctl.screens.state.facts.step_counter import CountedStep, position_text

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
    step_began: datetime | None = None
    """When the current step began, or the safety checks before it, which can wait for minutes."""
    has_step_started: bool = False
    """Whether the safety checks before the current step are over."""
    awaited: str = ""
    """What those checks say that they are waiting for."""
    done: int = 0
    """The number of the journal's steps that are finished. The next one is the current one."""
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
    recorded: JobResult | None = None
    """Its result according to the journal; None while it runs, or if the journal has none."""
    is_resumable: bool = False
    risk: str = ""
    """A sentence about a danger that the operation has left behind; it is shown before the result."""
    billed: tuple[str, ...] = ()
    """What a stopped change has bought, each with its cost."""
    stop_request: ThreadEvent = field(default_factory=ThreadEvent, compare=False)
    """Setting it stops a change that this UI runs: at once while it waits, else before a step or a deletion."""

    @property
    def title(self) -> str:
        """Return the plan's title, with the cluster's name in the place of its id."""
        title = self.recorded.title if self.recorded else self.plan.job_title
        if self.plan.cluster_id and self.cluster_name:
            return title.replace(self.plan.cluster_id, self.cluster_name)
        return title

    @property
    def identity(self) -> str:
        """The id in the journal; the start time and title while there is none."""
        return self.operation_id or f"{self.began.isoformat()} {self.plan.title}"

    @property
    def running(self) -> bool:
        """Whether the operation is still running."""
        return self.ended is None

    @property
    def was_stopped(self) -> bool:
        """Whether it has ended because the operator stopped it."""
        return self.stop_request.is_set() and isinstance(self.error, Interrupted)

    @property
    def change_state(self) -> ChangeState:
        """Whether it is running, or how it has ended."""
        if self.running:
            return ChangeState.RUNNING
        if self.was_stopped:
            return ChangeState.STOPPED
        if self.recorded:
            return self.recorded.state
        return ChangeState.FAILED if self.error else ChangeState.DONE

    @property
    def outcome(self) -> str:
        """Its state and title."""
        return outcome_text(self.change_state, self.title)

    @property
    def how_to_continue(self) -> str:
        """The advice after a stop. The journal cannot resume a change that it has not recorded yet."""
        if self.operation_id:
            return "Later, f resumes it in Operations (x)."
        return "To continue later, start the change again."

    @property
    def billing(self) -> str:
        """A sentence about what a stopped change has bought; empty if nothing."""
        if self.billed:
            return f"Still billed: {', '.join(self.billed)}."
        return ""

    @property
    def position(self) -> str:
        """Return which step is running, and of how many."""
        return position_text(self.plan, self.done)

    def time_spent(self, step: CountedStep, now: datetime) -> timedelta | None:
        """Return the whole seconds that a step took, or has taken so far; None if it did not run here."""
        times = [self.took[number] for number in step.step_numbers if number in self.took]
        if self.step_began and self.done + 1 in step.step_numbers:
            times.append((self.ended or now) - self.step_began)
        if not times:
            return None
        return timedelta(seconds=int(sum(times, timedelta()).total_seconds()))

    def state(self, number: int) -> StepState:
        """Return the state of the journal's step `number`, counted from 1.

        The current step is UNCERTAIN, the journal's state for a step that was started and whose result is unknown.
        """
        if number <= self.done:
            return StepState.DONE
        if number > self.done + 1:
            return StepState.PLANNED
        if self.running or self.was_stopped:
            return StepState.UNCERTAIN
        return StepState.FAILED if self.error else StepState.PLANNED


def change_from_journal(operation: Operation, now: datetime) -> RunningChange:
    """Return an operation that another process is running, as far as the journal shows it."""
    done = len(operation.steps) - len(operation.left)
    return RunningChange(
        plan=operation.plan,
        began=operation.started_at or now,
        operation_id=operation.operation_id,
        step_began=operation.updated_at,
        done=done,
    )


def with_event(run: RunningChange, event: Event, now: datetime) -> RunningChange:
    """Apply an event. A repeated message is kept once."""
    match event:
        case OperationStarted(operation_id, plan):
            if run.operation_id not in ("", operation_id):  # a sequel
                run = replace(run, done=0, took={})
            return replace(run, operation_id=operation_id, plan=plan, step_began=now)
        case StepStarted(_, step):
            return _with_message(replace(run, step_began=now, has_step_started=True, awaited=""), step.heading, now)
        case StepProgress(_, text, _, _):
            for command in commands_in(text):
                if command.verb == "quorum sign":
                    run = replace(run, approval_request=command)
            return _with_message(replace(run, awaited="" if run.has_step_started else text), text, now)
        case StepDone(number, results):
            run = replace(run, results={**run.results, **results})
            took = {**run.took, number: now - (run.step_began or now)}
            return replace(run, done=number, took=took, step_began=now, has_step_started=False, approval_request=None)
        case OperationFinished():
            return replace(_with_message(run, "done", now), ended=now)


def with_error(run: RunningChange, error: HsmctlError, now: datetime) -> RunningChange:
    """Record that the change was refused or interrupted."""
    return replace(_with_message(run, str(error), now), error=error, ended=now)


def with_record(run: RunningChange, operation: Operation, risk: str) -> RunningChange:
    """Add what the journal says of a change that has ended."""
    result = job_result(operation, has_failed=run.error is not None and not run.was_stopped)
    return replace(run, recorded=result, is_resumable=operation.state is OperationState.OPEN, risk=risk)


def _with_message(run: RunningChange, text: str, now: datetime) -> RunningChange:
    if run.messages and run.messages[-1][1] == text:
        return run
    return replace(run, messages=(*run.messages, (now, text))[-MAX_MESSAGES:])
