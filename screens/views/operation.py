"""Operations started here or from the command line, with the steps and the log of the selected one."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import ABANDON, DESCRIBE, FILTER, FIX, RESUME
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.hints import error_text
from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.views.base_screen import BaseScreen
from hsmctl.screens.views.data_screen import Description
from hsmctl.screens.views.plan_change import confirm_and_resume
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn, apart, wrap_spans
from hsmctl.screens.widgets.detail import fact_lines, heading, note_lines
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, role, sign
from hsmctl.screens.widgets.plan_text import plan_lines
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.window import TextWindow
from textual import work
from textual.geometry import Size

from hsmctl.app.left_behind import LeftBehind, left_behind_lines
from hsmctl.app.plans import leaves_behind
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import OPERATIONS, STEPS, Mark
from hsmctl.base.text_format import age, counted, instant, lasting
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

    def took(self, now: datetime) -> timedelta | None:
        """Return the time from its start to its end, or until now; None if that is not known."""
        if self.running:
            return now - self.began if self.began else None
        ended = self.run.ended if self.run else self.journaled.updated_at if self.journaled else None
        return ended - self.began if ended and self.began and not self.interrupted else None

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


def state_lines(line: OperationEntry, width: int) -> Iterator[Spans]:
    """Show an error or an interruption, and how to continue. Nothing for running and successful operations."""
    reason = line.journaled.reason if line.journaled else ""
    if line.elsewhere:
        yield from note_lines(sign(Mark.PENDING), f"Running {line.elsewhere}", width)
    elif line.error:
        yield from note_lines(sign(Mark.BAD), line.error, width)
    elif line.interrupted:
        says = "Interrupted: it is not known whether the last step was completed"
        yield from note_lines(sign(Mark.ATTENTION), says, width)
    elif reason:
        yield from note_lines(sign(line.mark), f"{line.state.capitalize()}: {reason}", width)
    if line.interrupted:
        yield ("   ", TextRole.PLAIN), *keycap("f", "Check and resume"), *keycap(":abandon REASON", "Close it")


def step_lines(line: OperationEntry, now: datetime, width: int, after: int = 0) -> Iterator[Spans]:
    """Show the steps with the time they took and usually take, and a bar of both below the current one."""
    for number, step in enumerate(line.plan.steps[after:], after + 1):
        state = line.step(number)
        at_it = line.running and state is StepState.UNCERTAIN
        mark = Mark.PENDING if at_it else STEPS[state]
        spent = line.run.spent(number, now) if line.run else None
        usual = f"usually {lasting(step.usual)}" if step.usual and state is not StepState.DONE else ""
        times = ", ".join(filter(None, (_whole(spent) if spent is not None else "", usual)))
        its = TextRole.STRONG if at_it else role(mark) if mark not in (None, Mark.REPORTED) else TextRole.PLAIN
        lead = SPACE, sign(mark) if mark else ("○", TextRole.MUTED), (f" {number:>2} ", TextRole.MUTED)
        first, *more = wrap_spans((*lead, (capital(step.says), its)), width - len(times) - 2)
        yield apart(first, ((times, TextRole.STRONG if at_it else TextRole.MUTED),), width)
        yield from more
        if at_it and spent is not None and step.usual:
            yield _bar(spent / step.usual, width)


def _bar(share: float, width: int) -> Spans:
    """Show the time spent as a share of the usual time, which says nothing about the work that is left."""
    late = " longer than usual" if share > 1 else ""
    room = max(1, width - _INDENT - len(late))
    full = min(room, round(share * room))
    bar = ("━" * full, TextRole.WARN if late else TextRole.HEADING), ("─" * (room - full), TextRole.LINE)
    return (" " * _INDENT, TextRole.PLAIN), *bar, (late, TextRole.WARN)


def _whole(time: timedelta) -> str:
    """Return a length of time, without fractions of a second."""
    return lasting(timedelta(seconds=int(time.total_seconds())))


def log_lines(line: OperationEntry) -> Iterator[Spans]:
    """Show the messages of an operation that ran here."""
    for moment, text in line.run.messages if line.run is not None else ():
        yield (f" {moment:%H:%M:%S}  ", TextRole.MUTED), (text, TextRole.PLAIN)


def operation_facts(line: OperationEntry) -> Iterator[Fact]:
    """Return who started it and when, and the ids it has created or found."""
    yield "ID", line.known_as
    yield "Started", instant(line.began)
    yield "Cluster", line.plan.cluster_id or ""
    yield "Region", line.plan.region
    if line.journaled is not None:
        yield "By", line.journaled.caller or line.journaled.os_user
        for name, value in line.journaled.found.items():
            if value and value != line.plan.cluster_id:
                yield capital(name.replace("_", " ").replace("hsm", "HSM")), value.splitlines()[0]


_NONE: tuple[Spans, ...] = (
    (("Every change is listed here, with its steps and progress.", TextRole.MUTED),),
    (
        ("2", TextRole.KEY),
        (" lists the HSMs; there ", TextRole.MUTED),
        ("+", TextRole.KEY),
        (" adds one.", TextRole.MUTED),
    ),
)
_INDENT = 6
_LOG = 5
"""Least number of log lines shown."""
_FRAME = 14
"""Columns that a window takes beside its text."""
_WINDOW = 110


class OperationScreen(BaseScreen):
    """The list of operations."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, RESUME, ABANDON)
    reload_seconds = 5.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, FILTER)
    has_verdict = True

    def __init__(self, session: ContextSession) -> None:
        self._journaled: tuple[Operation, ...] = ()
        self._elsewhere: dict[str, str] = {}
        self._error: HsmctlError | None = None
        self._at: datetime | None = None
        self.operations: Table[OperationEntry] = Table(self._columns(), lambda line: line.operation_id, id="operations")
        super().__init__(session, self.operations)

    @property
    def current(self) -> Operation | None:
        """The selected operation, if it is interrupted."""
        line = self.operations.current
        return line.journaled if line is not None and line.interrupted else None

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Resuming is offered while an interrupted operation is selected."""
        return (FIX._replace(label="resume"), ABANDON, *self.main_commands) if self.current else self.main_commands

    @property
    def selected_id(self) -> str | None:
        """The id of the selected operation."""
        return self.operations.current.operation_id if self.operations.current else None

    @property
    def data_time(self) -> datetime | None:
        """When the list was read."""
        return self._at

    def on_mount(self) -> None:
        """Read the journal."""
        super().on_mount()
        self.read()

    def show(self) -> None:
        """Combine running changes with the journal, newest first."""
        self.operations.set_empty_text(_NONE if self._error is None else error_lines(self._error, self.size.width))
        self.operations.show(self._lines())
        self.verdict.draw(self._verdict)
        self.detail.draw(self._detail)

    def tick(self) -> None:
        """Update the ages in the table too."""
        super().tick()
        if self.on_top:
            self.table.redraw()
            self.detail.update()

    def action_refresh(self) -> None:
        """Read the journal again."""
        self.read()

    def reload(self) -> None:
        """Read the journal again."""
        self.read()

    @work(group="journal", exclusive=True)
    async def read(self) -> None:
        """Read the operations in the background."""
        try:
            (self._journaled, self._elsewhere), self._error = await call(self._operations), None
            self._at = self.session.connection.clock.now()
        except HsmctlError as error:
            self._error = error
        self.show()

    def _operations(self) -> tuple[tuple[Operation, ...], dict[str, str]]:
        """All operations, and by id where those run that this process does not run."""
        service = self.session.connection.operations
        found = service.all()
        return found, {
            each.operation_id: service.running_by(each) for each in found if service.holder(each) != os.getpid()
        }

    def describe(self, width: int) -> Description | None:
        """The operation's plan, or its error."""
        line = self.operations.current
        if line is None:
            return None
        if line.run is not None and line.run.error is not None:
            return error_details(line.run.error)
        lines = list(plan_lines(line.plan, width))
        if line.journaled and (line.interrupted or line.journaled.state is OperationState.ABANDONED):
            first = (("If it is abandoned:", TextRole.MUTED),) if line.interrupted else ()
            lines += [
                (),
                first,
                *_left_lines(leaves_behind(self.session.connection, line.journaled, ask_aws=False), width),
            ]
        return capital(line.plan.title), lines

    async def action_fix(self) -> None:
        """Resume the selected operation."""
        await (self.perform(RESUME) if self.current else super().action_fix())

    def action_resume(self, name: str = "") -> None:
        """Resume the named operation, or the selected one."""
        if name and not self.operations.select(name):
            self.warn(f"there is no operation {name}")
        elif self.current is None:
            self.warn("only an interrupted operation can be resumed")
        else:
            confirm_and_resume(self, self.current)

    def action_abandon(self, reason: str = "") -> None:
        """Close the selected operation without finishing it."""
        if self.current is None or not reason:
            self.warn("select an interrupted operation and type :abandon REASON")
        else:
            self.abandon(self.current, reason)

    @work(group="journal")
    async def abandon(self, operation: Operation, reason: str) -> None:
        """Record in the journal that the operation is abandoned, and show what it leaves behind."""
        connection = self.session.connection
        try:
            closed = await call(lambda: connection.operations.abandon(operation.operation_id, reason))
            left = await call(lambda: leaves_behind(connection, closed, ask_aws=True))
            lines = _left_lines(left, min(self.size.width, _WINDOW) - _FRAME)
            self.app.push_screen(TextWindow(f"Abandoned: {closed.plan.title}", lines))
        except HsmctlError as error:
            self.warn(error_text(error))
        self.hsmctl_app.look_anew()

    def _lines(self) -> list[OperationEntry]:
        account, journaled = self.session.fleet.account, {each.operation_id: each for each in self._journaled}
        # A resumed operation ran more than once: the last run has the current state.
        runs = {run.operation_id or f"{run.began.isoformat()} {run.plan.title}": run for run in self.session.fleet.runs}
        lines = [
            OperationEntry(
                operation_id=name,
                plan=run.plan,
                run=run,
                journaled=journaled.pop(run.operation_id, None),
            )
            for name, run in runs.items()
        ]
        # All contexts share the journal: skip operations of other accounts.
        ours = [each for each in journaled.values() if not account or each.plan.account in ("", account)]
        lines += [OperationEntry(operation_id=each.operation_id, plan=each.plan, journaled=each) for each in ours]
        lines = [replace(line, elsewhere=self._elsewhere.get(line.operation_id, "")) for line in lines]
        return sorted(lines, key=lambda line: (not line.running, not line.interrupted, -_seconds(line.began)))

    def _verdict(self, room: Size) -> list[Spans]:
        lines, width = self.operations.rows.items, room.width
        running, stopped = [each for each in lines if each.running], [each for each in lines if each.interrupted]
        if self._error is not None:
            return verdict_lines(Mark.UNPROVEN, "unknown", f"The journal cannot be read: {self._error}", width)
        if stopped:
            return verdict_lines(
                Mark.ATTENTION, "interrupted", f"{counted(len(stopped), 'operation')} did not finish", width
            )
        if running:
            says = f"{counted(len(running), 'operation')} in progress"
            return verdict_lines(Mark.PENDING, "running", says, width, "esc does not stop it")
        if self._at is None:
            return verdict_lines(Mark.PENDING, "checking", "Reading the journal", width)
        if lines and lines[0].error and lines[0].state != OperationState.ABANDONED:
            return verdict_lines(Mark.ATTENTION, lines[0].state, "The last operation did not succeed", width)
        return verdict_lines(
            Mark.REPORTED, "idle", "No operation is running" if lines else "Nothing was changed yet", width
        )

    def _detail(self, room: Size) -> list[Spans]:
        line = self.operations.current
        if line is None:
            return []
        told = list(state_lines(line, room.width))
        now = self.session.connection.clock.now()
        steps = list(step_lines(line, now, room.width))
        if line.running and line.done > 1 and len(told) + len(steps) > room.height:  # keep the current step in sight
            folded = SPACE, sign(Mark.REPORTED), (f"    {line.done} steps done", TextRole.MUTED)
            steps = [folded, *step_lines(line, now, room.width, after=line.done)]
        told += [*([()] if told else []), *steps, (), *fact_lines(operation_facts(line), room.width)]
        said = list(log_lines(line))[-max(_LOG, room.height - len(told) - 2) :]
        return [*told, *(((), heading("Log", "UTC"), *said) if said else ())]

    def _columns(self) -> tuple[TableColumn[OperationEntry], ...]:
        def began(line: OperationEntry) -> str:
            return age(self.session.connection.clock.now(), line.began)

        def took(line: OperationEntry) -> str:
            time = line.took(self.session.connection.clock.now())
            return "" if time is None else _whole(time)

        return (
            TableColumn(
                heading=("OPERATION",),
                text=lambda line: line.plan.title,
                draw=lambda line: (sign(line.mark), (f" {capital(line.plan.title)}", TextRole.PLAIN)),
                width=30,
                grows=True,
            ),
            TableColumn(heading=("STATE",), text=lambda line: line.state, draw=_state, width=10),
            TableColumn(
                heading=("STEPS",), text=lambda line: f"{line.done}/{len(line.plan.steps)}", width=6, align_right=True
            ),
            TableColumn(heading=("TIME",), text=took, width=10, align_right=True, from_width=90),
            TableColumn(
                heading=("AGE",),
                text=began,
                sort_key=lambda line: -_seconds(line.began),
                role=TextRole.MUTED,
                width=6,
                align_right=True,
            ),
            TableColumn(
                heading=("ID",), text=lambda line: line.known_as, role=TextRole.MUTED, width=26, from_width=110
            ),
        )


def _left_lines(things: Sequence[LeftBehind], width: int) -> list[Spans]:
    """Commands are indented most, and stand out."""
    return [
        wrapped
        for text in left_behind_lines(things)
        for wrapped in wrap_spans(((text, TextRole.ACCENT if text.startswith("    ") else TextRole.PLAIN),), width)
    ]


def _state(line: OperationEntry) -> Spans:
    return ((line.state, TextRole.PLAIN if line.mark is Mark.REPORTED else role(line.mark)),)


def _seconds(moment: datetime | None) -> float:
    return moment.timestamp() if moment else 0.0
