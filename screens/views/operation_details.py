"""One operation, from the journal or running here: its state, steps, log and facts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.facts import Fact
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, role, sign

from hsmctl.base.marks import OPERATIONS, STEPS, Mark
from hsmctl.base.text_format import age, instant, lasting
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.plan import Plan


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationEntry:
    """One operation."""

    operation_id: str
    plan: Plan
    run: RunningChange | None = None
    journaled: Operation | None = None
    elsewhere: str = ""
    """Where another process is running it."""

    @property
    def known_as(self) -> str:
        """The id in the journal; a dash if there is none yet."""
        return self.run.operation_id or "–" if self.run is not None else self.operation_id

    @property
    def running(self) -> bool:
        """Whether it is running."""
        return bool(self.elsewhere) or (self.run is not None and self.run.running)

    @property
    def interrupted(self) -> bool:
        """Whether it was interrupted: not finished, and not running."""
        return not self.running and self.journaled is not None and self.journaled.state is OperationState.OPEN

    @property
    def mark(self) -> Mark:
        """The symbol of its state."""
        if self.running:
            return Mark.PENDING
        if self.journaled is not None:
            return OPERATIONS[self.journaled.state]
        return Mark.BAD if self.run is not None and self.run.error else Mark.REPORTED

    @property
    def state(self) -> str:
        """Its state in one word."""
        if self.running:
            return "running"
        if self.journaled is not None:
            return str(self.journaled.state)
        return "failed" if self.run is not None and self.run.error else "finished"

    @property
    def began(self) -> datetime | None:
        """When it was started."""
        return self.run.began if self.run else self.journaled.started_at if self.journaled else None

    @property
    def error(self) -> str:
        """What went wrong; empty if nothing did."""
        if self.run is not None and self.run.error is not None:
            return f"{self.run.error} · {self.run.error.hint}" if self.run.error.hint else str(self.run.error)
        return self.journaled.error if self.journaled and self.journaled.error else ""

    @property
    def done(self) -> int:
        """Number of finished steps."""
        if self.run is not None:
            return self.run.done
        steps = self.journaled.steps if self.journaled else ()
        return sum(each.state is StepState.DONE for each in steps)

    def step(self, number: int) -> StepState:
        """Return the state of a step."""
        if self.run is not None:
            return self.run.state(number)
        return self.journaled.steps[number - 1].state if self.journaled else StepState.PLANNED


def state_lines(line: OperationEntry, *, armed: bool, width: int) -> Iterator[Spans]:
    """Show an error or an interruption, and how to continue. Nothing for running and successful operations."""
    reason = line.journaled.reason if line.journaled else ""
    if line.elsewhere:
        yield from note_lines(sign(Mark.PENDING), f"running {line.elsewhere}", width)
    elif line.error:
        yield from note_lines(sign(Mark.BAD), line.error, width)
    elif line.interrupted:
        yield from note_lines(
            sign(Mark.ATTENTION), "interrupted: it is not known whether the last step was completed", width
        )
    elif reason:
        yield from note_lines(sign(line.mark), f"{line.state}: {reason}", width)
    if line.interrupted:
        first: Span = ("   ", TextRole.PLAIN) if armed else ("   type :arm, then ", TextRole.ACCENT)
        words = " checks this and continues   ", TextRole.MUTED
        yield (
            first,
            (":resume", TextRole.ACCENT),
            words,
            (":abandon REASON", TextRole.ACCENT),
            (" closes the operation", TextRole.MUTED),
        )


def step_lines(line: OperationEntry, now: datetime) -> Iterator[Spans]:
    """Show the steps, with the time spent on the current one and the usual time of later ones."""
    for number, step in enumerate(line.plan.steps, 1):
        state = line.step(number)
        at_it = line.running and state is StepState.UNCERTAIN
        mark = Mark.PENDING if at_it else STEPS[state]
        since = f"   {age(now, line.run.step_began)}" if at_it and line.run and line.run.step_began else ""
        usual = f"   usually {lasting(step.usual)}" if step.usual and state is not StepState.DONE else ""
        yield (
            (" ", TextRole.PLAIN),
            sign(mark) if mark else (" ", TextRole.PLAIN),
            (f" {number:>2}  ", TextRole.MUTED),
            (step.says, role(mark) if mark not in (None, Mark.REPORTED) else TextRole.PLAIN),
            (since, TextRole.STRONG),
            (usual, TextRole.MUTED),
        )


def log_lines(line: OperationEntry) -> Iterator[Spans]:
    """Show the messages of an operation that ran here."""
    for moment, text in line.run.messages if line.run is not None else ():
        yield (f" {moment:%H:%M:%S}  ", TextRole.MUTED), (text, TextRole.PLAIN)


def operation_facts(line: OperationEntry) -> Iterator[Fact]:
    """Return who started it and when, and the ids it has created or found."""
    yield "id", line.known_as
    yield "started", instant(line.began)
    yield "cluster", line.plan.cluster_id or ""
    yield "region", line.plan.region
    if line.journaled is not None:
        yield "by", line.journaled.caller or line.journaled.os_user
        for name, value in line.journaled.found.items():
            if value and value != line.plan.cluster_id:
                yield name.replace("_", " "), value.splitlines()[0]
