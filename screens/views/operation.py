"""The screen of operations, with the steps and the log of the selected one, and keys to resume or abandon it.

The list merges three sources into `OperationEntry` rows: the journal, which includes operations from the command line;
*runs* (`RunningChange`), which this UI executes and which have live progress; and background commands that have no
plan.
"""

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import ClassVar

from textual import work
from textual.geometry import Size

from hsmctl.app.left_behind import LeftBehind, left_behind_lines
from hsmctl.app.plans import leaves_behind
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, elapsed_text, instant, pluralize
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.outcome import ChangeState, change_state, change_title, jobs, outcome_text
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.plan_rows import row_state
from hsmctl.cluster.rules.takeover import takeover_warning_after
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.plan_change import confirm_and_resume
from hsmctl.screens.state.background.background_commands import BackgroundResult
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import ABANDON, DESCRIBE, FILTER, FIX, RESUME
from hsmctl.screens.state.content.journal_page import JournalPage, read_page
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.step_counter import counted_steps, current_step, position_text
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.plan_wording import PlanWording
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn, align_left_and_right, wrap_spans
from hsmctl.screens.widgets.detail import fact_lines, heading, note_lines
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, outcome_spans, role, sign
from hsmctl.screens.widgets.plan_text import plan_lines
from hsmctl.screens.widgets.reason_window import ReasonWindow
from hsmctl.screens.widgets.result_window import ResultWindow
from hsmctl.screens.widgets.table import Table


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationEntry:
    """One table row: an operation from the journal, a run in this UI, or both."""

    operation_id: str
    """The row's key: the id in the journal, or the start time and title if there is no id."""
    plan: Plan
    run: RunningChange | None = None
    """The live state, if this UI has run the operation."""
    journaled: Operation | None = None
    """The operation as last read from the journal, if it is there."""
    elsewhere: str = ""
    """A phrase that names the other process that is running it; empty if there is none."""
    cluster_name: str = ""
    result: BackgroundResult | None = None
    """Set for a command without a plan, whose window was closed before it answered."""

    @property
    def journal_id(self) -> str:
        """Return the id in the journal; a dash if there is none yet."""
        if self.run is not None:
            return self.run.operation_id or "–"
        return self.operation_id

    @property
    def running(self) -> bool:
        """Return whether it is running."""
        return bool(self.elsewhere) or (self.run is not None and self.run.running)

    @property
    def interrupted(self) -> bool:
        """Return whether it was interrupted: not finished, and not running."""
        return not self.running and self.journaled is not None and self.journaled.state is OperationState.OPEN

    @property
    def state(self) -> ChangeState:
        """Return its state. The journal decides, except that only a run here knows of a stop after an earlier error."""
        if self.running:
            return ChangeState.RUNNING
        if self.run is not None and self.run.error and (self.journaled is None or self.interrupted):
            return self.run.change_state
        if self.journaled is not None:
            return change_state(self.journaled, is_running=False)
        if self.result and self.result.code not in (ExitCode.OK, ExitCode.NO):
            return ChangeState.FAILED
        return ChangeState.DONE

    @property
    def mark(self) -> Mark:
        """The symbol of its state. A command that is done and has found something gets no tick."""
        if self.result and self.result.code == ExitCode.NO:
            return Mark.ATTENTION
        return self.state.mark

    @property
    def outcome(self) -> str:
        """Return its state and title, as its result and its event have them."""
        title = self.plan.job_title
        if self.run is not None:
            title = self.run.title
        elif self.journaled is not None:
            title = change_title(self.journaled)
        if self.plan.cluster_id and self.cluster_name:
            title = title.replace(self.plan.cluster_id, self.cluster_name)
        return outcome_text(self.state, title)

    @property
    def began(self) -> datetime | None:
        """Return when it was started, or last resumed here."""
        if self.run:
            return self.run.began
        if self.journaled:
            return self.journaled.started_at
        return None

    def duration(self, now: datetime) -> timedelta | None:
        """Return the time from its start to its end, or until now; None if that is not known."""
        if self.running:
            if self.began:
                return now - self.began
            return None
        if self.run:
            ended = self.run.ended
        elif self.journaled:
            ended = self.journaled.updated_at
        else:
            ended = None
        if ended and self.began and not self.interrupted:
            return ended - self.began
        return None

    @property
    def error(self) -> str:
        """Return what went wrong; empty if nothing did."""
        if self.run is not None and self.run.error is not None:
            if self.run.error.hint:
                return str(self.run.error) + " · " + self.run.error.hint
            return str(self.run.error)
        if self.journaled:
            return self.journaled.shortfall or self.journaled.error
        return ""

    @property
    def done(self) -> int:
        """Return the number of finished steps."""
        if self.run is not None:
            return self.run.done
        steps = self.journaled.steps if self.journaled else ()
        return sum(record.state is StepState.DONE for record in steps)

    @property
    def progress(self) -> str:
        """Return how many of its steps are done, such as `2/5`; nothing while it runs."""
        steps = counted_steps(self.plan)
        if self.running or not steps:
            return ""
        return f"{sum(step.step_numbers[-1] <= self.done for step in steps)}/{len(steps)}"

    def step(self, number: int) -> StepState:
        """Return the state of a step."""
        if self.run is not None:
            return self.run.state(number)
        state = self.journaled.steps[number - 1].state if self.journaled else StepState.PLANNED
        is_next = number == self.done + 1 and (self.running or self.interrupted)
        return StepState.UNCERTAIN if is_next and state is StepState.PLANNED else state


def _command_entry(result: BackgroundResult) -> OperationEntry:
    """Wrap a background command as an entry with an empty plan, so that the table can list it."""
    plan = Plan(title=result.title, region="", account="", made_at=result.began, cluster_id=None, steps=())
    run = RunningChange(plan=plan, began=result.began, ended=result.ended, error=result.error)
    return OperationEntry(operation_id=f"{result.began.isoformat()} {result.title}", plan=plan, run=run, result=result)


def _discard_if_outdated(operation: Operation | None, run: RunningChange) -> Operation | None:
    """Return the journal's operation, or None if it was read before the run succeeded and would look interrupted."""
    has_succeeded = not run.running and run.error is None
    if operation and has_succeeded and operation.state is OperationState.OPEN:
        return None
    return operation


def _output_lines(result: BackgroundResult) -> list[Spans]:
    return [((line, TextRole.PLAIN),) for line in result.lines]


def state_lines(entry: OperationEntry, width: int) -> Iterator[Spans]:
    """Yield an operation's error or interruption and how to continue, or the other process that runs it.

    A warning comes first if the interruption may have left a cluster initialized but not activated, because anyone who
    reaches its HSM can then set the admin's password.
    """
    reason = entry.journaled.reason if entry.journaled else ""
    if entry.interrupted and entry.journaled and (risk := takeover_warning_after(entry.journaled)):
        yield from note_lines(sign(Mark.BAD), risk, width)
    if entry.elsewhere:
        yield from note_lines(sign(Mark.PENDING), f"Running {entry.elsewhere}", width)
    elif entry.run and entry.run.was_stopped:
        stopped = f"Stopped; requests already sent continue. {entry.run.billing}"
        yield from note_lines(sign(Mark.ATTENTION), stopped.rstrip(), width)
    elif entry.error:
        mark = Mark.ATTENTION if entry.state is ChangeState.PARTLY_DONE else Mark.BAD
        yield from note_lines(sign(mark), entry.error, width)
    elif entry.interrupted:
        says = "Stopped; it is not known whether the last step was completed"
        yield from note_lines(sign(Mark.ATTENTION), says, width)
    elif reason:
        yield from note_lines(sign(entry.mark), f"{entry.state.capitalize()}: {reason}", width)
    if entry.interrupted:
        yield ("   ", TextRole.PLAIN), *keycap("f", "Resume"), *keycap("^d", "Abandon")


def step_lines(entry: OperationEntry, now: datetime, width: int, after: int = 0) -> Iterator[Spans]:
    """Yield the steps with their actual and usual durations, and a progress bar below the current one.

    A step is UNCERTAIN if it was reached and has no result: it is in progress while the operation runs, and gets a
    warning otherwise. Actual durations are known only for a run in this UI.

    Args:
        after: The number of leading steps to leave out.
    """
    for step in counted_steps(entry.plan)[after:]:
        state = row_state([entry.step(number) for number in step.step_numbers])
        in_progress = entry.running and state is StepState.UNCERTAIN
        spent = entry.run.time_spent(step, now) if entry.run else None
        times = []
        if spent is not None:
            times.append(elapsed_text(spent))
        if step.usual and state is not StepState.DONE:
            times.append(f"usually {elapsed_text(step.usual)}")
        times_text = ", ".join(times)
        bullet = sign(state.mark)
        title_role = TextRole.PLAIN
        if in_progress:
            bullet = sign(Mark.PENDING)
            title_role = TextRole.STRONG
        elif state is StepState.PLANNED:
            bullet = ("○", TextRole.MUTED)
        elif state is not StepState.DONE:
            title_role = role(state.mark)
        lead = SPACE, bullet, (f" {step.number:>2} ", TextRole.MUTED)
        first, *more = wrap_spans((*lead, (capital(step.title), title_role)), width - len(times_text) - 2)
        times_role = TextRole.STRONG if in_progress else TextRole.MUTED
        yield align_left_and_right(first, ((times_text, times_role),), width)
        yield from more
        if in_progress and spent is not None and step.usual:
            yield _time_bar(spent / step.usual, width)


def _time_bar(share: float, width: int) -> Spans:
    """Show the time spent as a share of the usual time, which says nothing about the work that is left."""
    late = " longer than usual" if share > 1 else ""
    room = max(1, width - _INDENT - len(late))
    full = min(room, round(share * room))
    bar_role = TextRole.WARN if late else TextRole.HEADING
    bar = ("━" * full, bar_role), ("─" * (room - full), TextRole.LINE)
    return (" " * _INDENT, TextRole.PLAIN), *bar, (late, TextRole.WARN)


def _duration_text(time: timedelta) -> str:
    """Return a length of time, without fractions of a second."""
    return elapsed_text(timedelta(seconds=int(time.total_seconds())))


def log_lines(entry: OperationEntry) -> Iterator[Spans]:
    """Show the messages of an operation that ran here."""
    if entry.run is None:
        return
    for moment, text in entry.run.messages:
        yield (f" {moment:%H:%M:%S}  ", TextRole.MUTED), (text, TextRole.PLAIN)


def operation_facts(entry: OperationEntry) -> Iterator[Fact]:
    """Return who started it and when, and the ids it has created or found."""
    yield "ID", entry.journal_id
    yield "Started", instant(entry.journaled.started_at if entry.journaled else entry.began)
    yield "Cluster", entry.plan.cluster_id or ""
    yield "Region", entry.plan.region
    if entry.journaled is not None:
        yield "By", entry.journaled.caller or entry.journaled.os_user
        # `found` holds the values that the steps have returned, such as the id of a new HSM.
        for name, value in entry.journaled.found.items():
            if value and value != entry.plan.cluster_id:
                yield capital(name.replace("_", " ").replace("hsm", "HSM")), value.splitlines()[0]


_NO_OPERATION_LINES: tuple[Spans, ...] = (
    (("Every change is listed here, with its steps and progress.", TextRole.MUTED),),
    (
        ("2", TextRole.KEY),
        (" lists the HSMs; there ", TextRole.MUTED),
        ("+", TextRole.KEY),
        (" adds one.", TextRole.MUTED),
    ),
)
_INDENT = 6
_MIN_LOG_LINES = 5
"""Least number of log lines shown."""
_WINDOW_FRAME_WIDTH = 14
"""The columns that a window's border and padding take."""
_RESULT_WINDOW_WIDTH = 110
_REASON_WINDOW_WIDTH = 96


class OperationScreen(BaseScreen):
    """The table of operations, with a summary banner (`verdict`) and a pane for the selected one (`detail`).

    `read` loads the journal on a thread, at the start and then every `reload_seconds` or on request. If it fails,
    `_error` is set and the old data stays.
    """

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, RESUME, ABANDON)
    shows_history = True
    reload_seconds = 5.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE._replace(label="show, copy, save"), FILTER)
    has_verdict = True

    def __init__(self, session: ContextSession) -> None:
        self._page: JournalPage | None = None
        self._journaled: tuple[Operation, ...] = ()
        self._other_processes: dict[str, str] = {}
        self._error: HsmctlError | None = None
        self._read_at: datetime | None = None
        self._runs_seen = len(session.fleet.runs)
        """The number of this UI's changes when the screen was last opened."""
        self.operations: Table[OperationEntry] = Table(
            self._columns(), lambda entry: entry.operation_id, id="operations"
        )
        super().__init__(session, self.operations)

    @property
    def current(self) -> Operation | None:
        """Return the selected operation, if it is interrupted."""
        entry = self.operations.current
        if entry is not None and entry.interrupted:
            return entry.journaled
        return None

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer, with resume and abandon if the selected operation is interrupted."""
        if self.current:
            return (FIX._replace(label="resume"), ABANDON, *self.main_commands)
        return self.main_commands

    @property
    def selected_id(self) -> str | None:
        """Return the id of the selected operation."""
        entry = self.operations.current
        if entry is None or entry.result:
            return None
        return entry.operation_id

    @property
    def detail_title(self) -> str:
        """Return what the selected operation does; its id is among the details."""
        entry = self.operations.current
        if entry is None:
            return super().detail_title
        return capital(entry.plan.job_title)

    @property
    def data_time(self) -> datetime | None:
        """Return when the list was read."""
        return self._read_at

    def on_mount(self) -> None:
        """Read the journal."""
        super().on_mount()
        self.read()

    def come_back(self) -> None:
        """Select the change that is running, or else one that was made since the last visit."""
        super().come_back()
        runs = self.session.running or self.session.fleet.runs[self._runs_seen :]
        self._runs_seen = len(self.session.fleet.runs)
        if runs:
            self.operations.select_when_listed(runs[-1].identity)
        self.hsmctl_app.dismiss_results()  # this screen has them in full

    def show(self) -> None:
        """Combine running changes with the journal, newest first."""
        empty_text: Sequence[Spans]
        if self._error is None:
            empty_text = _NO_OPERATION_LINES
        else:
            empty_text = error_lines(self._error, self.size.width, self.runnable)
        self.operations.set_empty_text(empty_text)
        self.operations.show(self._entries())
        if self.operations.is_selection_gone and self.session.running and self.operations.rows.shown:  # it got an id
            self.operations.select(self.operations.rows.shown[0].operation_id)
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

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why the journal could not be read."""
        return (self._error,) if self._error else ()

    def reload(self) -> None:
        """Read the journal again."""
        self.read()

    @work(group="journal", exclusive=True)
    async def read(self) -> None:
        """Read the operations in the background."""
        try:
            (self._journaled, self._other_processes) = await call(self._read_operations)
            self._error = None
            self._read_at = self.session.connection.clock.now()
        except HsmctlError as error:
            self._error = error
        self.show()

    def _read_operations(self) -> tuple[tuple[Operation, ...], dict[str, str]]:
        """Return the journal's recent operations, and by operation id a phrase for who is running each.

        The phrase is, for example, "in process 42", and empty if no process runs the operation. Operations whose lock
        this process holds have no entry.
        """
        service = self.session.connection.operations
        self._page = read_page(self.session.connection.journal, self._page)
        operations = tuple(job[-1] for job in jobs(self._page.operations()))
        return operations, {
            operation.operation_id: service.running_by(operation)
            for operation in operations
            if service.holder(operation) != os.getpid()
        }

    def describe(self, width: int) -> Description | None:
        """Return the operation's result and plan, or its error."""
        entry = self.operations.current
        if entry is None:
            return None
        if entry.run is not None and entry.run.error is not None:
            return error_details(entry.run.error, self.runnable)
        if entry.result:
            return capital(entry.plan.title), _output_lines(entry.result)
        state = ("State", str(entry.state))
        if entry.done < len(entry.plan.steps):
            state = ("State", f"{entry.state}, at {position_text(entry.plan, entry.done)}")
        wording = PlanWording(cluster_id=entry.plan.cluster_id or "", context=self.session.connection.context)
        lines = [*fact_lines((state, *operation_facts(entry))), (), *plan_lines(entry.plan, wording, width)]
        if entry.journaled and (entry.interrupted or entry.journaled.state is OperationState.ABANDONED):
            first: Spans = ()
            if entry.interrupted:
                first = (("If it is abandoned:", TextRole.MUTED),)
            lines += [
                (),
                first,
                *_leftover_lines(leaves_behind(self.session.connection, entry.journaled, ask_aws=False), width),
            ]
        return capital(entry.plan.title), lines

    async def action_fix(self) -> None:
        """Handle the fix key, `f`: resume the selected operation if it is interrupted, else act as on other screens."""
        if self.current:
            await self.perform(RESUME)
        else:
            await super().action_fix()

    def action_resume(self, name: str = "") -> None:
        """Resume the named operation, or the selected one."""
        if name and not self.operations.select(name):
            self.warn(f"there is no operation {name}")
        elif self.current is None:
            self.warn("only an unfinished change can be resumed; start any other anew")
        else:
            confirm_and_resume(self, self.current)

    def action_abandon(self, reason: str = "") -> None:
        """Close the selected operation without finishing it; without a reason, show what would stay and ask."""
        operation = self.current
        if operation is None:
            self.warn("only an unfinished change can be abandoned")
        elif reason:
            self.abandon(operation, reason)
        else:
            self._ask_to_abandon(operation)

    def _ask_to_abandon(self, operation: Operation) -> None:
        def abandon_if_confirmed(reason: str | None) -> None:
            if reason:
                self.abandon(operation, reason)

        left_behind = leaves_behind(self.session.connection, operation, ask_aws=False)
        effects = [
            (("Its remaining steps will not run, and nothing is undone.", TextRole.PLAIN),),
            (),
            *_leftover_lines(left_behind, min(self.size.width, _REASON_WINDOW_WIDTH) - _WINDOW_FRAME_WIDTH),
        ]
        self.app.push_screen(ReasonWindow(f"Abandon: {operation.plan.title}", effects, "Abandon"), abandon_if_confirmed)

    @work(group="abandon")
    async def abandon(self, operation: Operation, reason: str) -> None:
        """Record in the journal that the operation is abandoned, and show what it leaves behind."""
        connection = self.session.connection
        try:
            closed = await call(lambda: connection.operations.abandon(operation.operation_id, reason))
            left_behind = await call(lambda: leaves_behind(connection, closed, ask_aws=True))
            lines = _leftover_lines(left_behind, min(self.size.width, _RESULT_WINDOW_WIDTH) - _WINDOW_FRAME_WIDTH)
            self.app.push_screen(ResultWindow(f"Abandoned: {closed.plan.title}", lines))
        except HsmctlError as error:
            self.warn(error_text(error))
        # Make all screens read their data again.
        self.hsmctl_app.look_anew()

    def _entries(self) -> list[OperationEntry]:
        """Merge runs, journaled operations and background commands: running first, then interrupted, then newest."""
        account = self.session.fleet.account
        journaled = {operation.operation_id: operation for operation in self._journaled}
        # A resumed operation ran more than once: the last run has the current state.
        runs = {run.identity: run for run in self.session.fleet.runs}
        entries = [
            OperationEntry(
                operation_id=name,
                plan=run.plan,
                run=run,
                journaled=_discard_if_outdated(journaled.pop(run.operation_id, None), run),
            )
            for name, run in runs.items()
        ]
        # All contexts share the journal: skip operations of other accounts.
        account_operations = [
            operation for operation in journaled.values() if not account or operation.plan.account in ("", account)
        ]
        entries += [
            OperationEntry(operation_id=operation.operation_id, plan=operation.plan, journaled=operation)
            for operation in account_operations
        ]
        entries += map(_command_entry, self.hsmctl_app.background_commands.results)
        names = {cluster.cluster_id: cluster.name for cluster in self.session.fleet.clusters or ()}
        entries = [
            replace(
                entry,
                elsewhere=self._other_processes.get(entry.operation_id, ""),
                cluster_name=names.get(entry.plan.cluster_id or "", ""),
            )
            for entry in entries
        ]
        return sorted(
            entries, key=lambda entry: (not entry.running, not entry.interrupted, -_timestamp_or_zero(entry.began))
        )

    def _verdict(self, room: Size) -> list[Spans]:
        """Return the banner that sums up the list."""
        entries = self.operations.rows.items
        width = room.width
        running = [entry for entry in entries if entry.running]
        interrupted = [entry for entry in entries if entry.interrupted]
        if self._error is not None:
            return verdict_lines(Mark.UNPROVEN, "unknown", f"The journal cannot be read: {self._error}", width)
        if interrupted:
            state = max((entry.state for entry in interrupted), key=lambda state: state.rank)
            says = f"{pluralize(len(interrupted), 'change')} can be resumed or abandoned"
            return verdict_lines(state.mark, state, says, width)
        if running:
            says = f"{pluralize(len(running), 'operation')} in progress"
            return verdict_lines(Mark.PENDING, "running", says, width, "esc does not stop it")
        if self._read_at is None:
            return verdict_lines(Mark.PENDING, "checking", "Reading the journal", width)
        if entries and entries[0].error and entries[0].state is ChangeState.FAILED:
            return verdict_lines(Mark.ATTENTION, entries[0].state, "The last operation did not succeed", width)
        says = "No operation is running" if entries else "Nothing was changed yet"
        if self._page and self._page.left_out:
            return verdict_lines(Mark.REPORTED, "idle", says, width, ":operation list --all has the older ones")
        return verdict_lines(Mark.REPORTED, "idle", says, width)

    def _detail(self, room: Size) -> list[Spans]:
        entry = self.operations.current
        if entry is None:
            return []
        lines = list(state_lines(entry, room.width))
        if entry.result:
            return [*lines, *_output_lines(entry.result)]
        now = self.session.connection.clock.now()
        steps = list(step_lines(entry, now, room.width))
        counted = counted_steps(entry.plan)
        done = counted.index(current_step(counted, entry.done)) if steps else 0
        if entry.running and done > 1 and len(lines) + len(steps) > room.height:  # keep the current step in sight
            folded = SPACE, sign(Mark.REPORTED), (f"    Steps 1 to {done}", TextRole.MUTED)
            steps = [folded, *step_lines(entry, now, room.width, after=done)]
        if lines:
            lines.append(())
        lines += [*steps, (), *fact_lines(operation_facts(entry), room.width)]
        log_height = max(_MIN_LOG_LINES, room.height - len(lines) - 2)
        if messages := list(log_lines(entry))[-log_height:]:
            lines += [(), heading("Log", "UTC"), *messages]
        return lines

    def _columns(self) -> tuple[TableColumn[OperationEntry], ...]:
        def age_text(line: OperationEntry) -> str:
            return age(self.session.connection.clock.now(), line.began)

        def duration_text(line: OperationEntry) -> str:
            time = line.duration(self.session.connection.clock.now())
            if time is None:
                return ""
            return _duration_text(time)

        return (
            TableColumn(
                heading=("OPERATION",),
                text=lambda line: line.plan.title,
                draw=lambda line: (sign(line.mark), SPACE, *outcome_spans(line.outcome, line.mark)),
                width=30,
                grows=True,
            ),
            TableColumn(
                heading=("STATE",), text=lambda line: line.state, role=TextRole.MUTED, width=10, from_width=150
            ),
            TableColumn(heading=("STEPS",), text=lambda line: line.progress, width=6, align_right=True),
            TableColumn(heading=("TIME",), text=duration_text, width=10, align_right=True, from_width=90),
            TableColumn(
                heading=("AGE",),
                text=age_text,
                sort_key=lambda line: -_timestamp_or_zero(line.began),
                role=TextRole.MUTED,
                width=6,
                align_right=True,
            ),
            TableColumn(
                heading=("ID",), text=lambda line: line.journal_id, role=TextRole.MUTED, width=26, from_width=110
            ),
        )


def _leftover_lines(leftovers: Sequence[LeftBehind], width: int) -> list[Spans]:
    """Format what an operation leaves behind, so that the commands stand out."""
    lines: list[Spans] = []
    for text in left_behind_lines(leftovers):
        text_role = TextRole.ACCENT if text.startswith("    ") else TextRole.PLAIN
        lines += wrap_spans(((text, text_role),), width)
    return lines


def _timestamp_or_zero(moment: datetime | None) -> float:
    if moment:
        return moment.timestamp()
    return 0.0
