"""The commands `operation list`, `show`, `resume` and `abandon`."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.app.left_behind import LeftBehind, left_behind_lines
from hsmctl.app.plans import ask_to_resume, leaves_behind, playbook_of
from hsmctl.base.asking import asking
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, clip_long_words, instant
from hsmctl.change.rules.operation import Operation, OperationState, StepRecord, StepState
from hsmctl.change.rules.outcome import ChangeState, job_result
from hsmctl.change.rules.plan import confirmation_reason
from hsmctl.change.rules.plan_summary import summarize_plan
from hsmctl.change.safety import one_way_steps, with_resuming_advice
from hsmctl.cli.change import (
    OVERRIDES,
    ChangeOptions,
    begin_change,
    can_ask,
    change_result,
    changes,
    planning_occasions,
    settle_settings,
)
from hsmctl.cli.change_progress import run_with_progress
from hsmctl.cli.change_view import CHANGE, PLAN, StepRow, plan_document, short_check_lines, step_document
from hsmctl.cli.confirmation import Confirmation
from hsmctl.cli.dry_run import with_opened_keys
from hsmctl.cli.needs import meet_needs
from hsmctl.cli.parameters import Completed, only_cluster_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.verb import LONG, Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.rules.takeover import takeover_warning_after
from hsmctl.key.planned_tokens import PlannedTokens


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationRow:
    """The summary of one operation, as `operation list` shows it."""

    operation_id: str
    title: str
    target: str
    state: str
    """open, finished, refused (nothing was changed) or abandoned."""
    pid: int | None
    """The process on this machine that is running it."""
    running_elsewhere: str | None
    """The user and machine that are running it, if that is another machine."""
    steps_done: int
    steps_total: int
    started_at: datetime | None
    updated_at: datetime | None
    error: str | None
    """Why its current step last failed."""
    shortfall: str | None = None
    """Why a finished operation has not achieved all that was asked."""
    is_closed_by_error: bool = False
    """Whether hsmctl has abandoned it, because resuming cannot succeed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepShown:
    """One step of an operation and its result."""

    step: StepRow
    state: str
    """planned, uncertain (it may have happened), failed (it did not happen) or done."""
    found: Mapping[str, str]
    """The results of the step by name, such as the id of a new HSM."""
    error: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationShown:
    """One operation with all its steps."""

    operation: OperationRow
    region: str
    account: str
    caller: str | None
    os_user: str | None
    reason: str | None
    """Why it was abandoned."""
    steps: tuple[StepShown, ...]
    found: Mapping[str, str]
    """The results of all steps by name."""
    left_behind: tuple[LeftBehind, ...] | None = None
    """The resources that remain if the operation is abandoned; null for other operations."""


@verb("list", "hsmctl operation list", "hsmctl operation list --all -o json")
@click.option("--all", "whole", is_flag=True, help="Include finished, refused and abandoned operations.")
@only_cluster_option
def list_operations(session: Session, only_cluster: str | None, *, whole: bool) -> int:
    """List open operations, newest first."""
    operations = session.connection.operations
    selected = [
        operation
        for operation in _account_operations(session, whole=whole)
        if whole or operation.state is OperationState.OPEN
    ]
    rows = tuple(
        _row(operation, operations.holder(operation), operations.running_elsewhere(operation))
        for operation in reversed(selected)
        if only_cluster in (None, operation.target, operation.plan.cluster_id)
    )
    return session.show(LIST, rows, warnings=operations.damage_warnings())


@verb("show", "hsmctl operation show 01KAT3", "hsmctl operation show 01KAT3 -o json --query found")
@click.argument("operation", type=Completed("operation"))
def show_operation(session: Session, operation: str) -> int:
    """Show the steps of an operation; the first or last characters of its id are enough."""
    operations = session.connection.operations
    stored_operation = operations.find(operation)
    document = _operation_document(
        stored_operation, operations.holder(stored_operation), operations.running_elsewhere(stored_operation)
    )
    if stored_operation.state is OperationState.ABANDONED:
        document = replace(document, left_behind=leaves_behind(session.connection, stored_operation, ask_aws=False))
    return session.show(SHOW, document, region=stored_operation.plan.region)


def _all_overrides(function: Callable[..., int]) -> Callable[..., int]:
    """Add every option that overrides a check, because any plan can be resumed."""
    for option, says in reversed(list(OVERRIDES.items())):
        click.option(option, metavar="REASON", default="", help=says)(function)
    return function


@verb("resume", "hsmctl operation resume 01KAT3", "hsmctl operation resume 01KAT3 --confirm r5t6y2")
@click.argument("operation", type=Completed("operation"))
@changes
@_all_overrides
def resume(session: Session, operation: str, options: ChangeOptions, **overrides: str) -> int:
    """Resume an interrupted operation; completed steps are not repeated, uncertain steps are checked first."""
    begin_change(session, options)
    connection = session.connection
    open_operation = connection.operations.find_open(operation)
    # If the plan was made for a certain client host, continue through that host.
    connection.use(PlannedTokens).use_planned_host(open_operation.plan)
    playbook = playbook_of(connection, open_operation.plan.noun)
    session.out.risk = playbook.risk(open_operation)
    reasons = {f"--{name.replace('_', '-')}": reason for name, reason in overrides.items() if reason}
    with asking(planning_occasions(session, options)):
        ask_to_resume(connection, open_operation)
    plan = connection.operations.review(open_operation, playbook).with_waivers(reasons)
    checks = tuple(with_resuming_advice(check, open_operation.operation_id) for check in plan.preconditions)
    plan = replace(plan, preconditions=checks)
    session.out.cluster = open_operation.found.get("cluster_id") or session.out.cluster
    if options.dry_run:
        plan = with_opened_keys(session, plan, open_operation, playbook)
        code = ExitCode.CONFLICT if plan.unmet else ExitCode.OK
        return session.show(PLAN, plan_document(plan), region=plan.region, code=code)
    connection.operations.close_if_impossible(open_operation.operation_id, checks)
    records = (replace(record, step=step) for record, step in zip(open_operation.steps, plan.steps, strict=True))
    open_operation = replace(open_operation, steps=tuple(records))
    # `runnable` adds the cluster and context to suggested commands.
    for line in _step_lines(session.out.runnable(_operation_document(open_operation, None))):
        session.out.say(line)
    summary = session.out.runnable(summarize_plan(plan))
    for line in short_check_lines(summary, left_out=summary.unmet[:1]):
        session.out.say(clip_long_words(line))
    confirmation = None
    if open_operation.destructive:
        why = confirmation_reason(record.step for record in open_operation.left)
        ids = open_operation.plan.confirming_ids
        confirmation = Confirmation(open_operation.plan.title, open_operation.confirmation, options.confirm, why, ids)
    elif one_way_steps((record.step for record in open_operation.left), playbook) and can_ask(options):
        confirmation = Confirmation(plan.title, open_operation.confirmation, None)
    meet_needs(session, open_operation, playbook, summarize_plan(plan).unmet, confirmation)
    # The list above numbers every step, unlike a plan.
    step_lines = {
        record.number: f"step {record.number} of {len(plan.steps)}: {record.step.heading}"
        for record in open_operation.left
    }
    events = connection.operations.resume(
        open_operation.operation_id, playbook, confirmed=True, reviewed=checks, reasons=reasons
    )
    finished = run_with_progress(session, events, step_lines)
    # Settings that the plan needs are not saved here; a warning has the command that saves them.
    warnings = settle_settings(session, open_operation.plan, save=False)
    return session.show(
        CHANGE,
        change_result(session, finished, open_operation.plan),
        region=open_operation.plan.region,
        warnings=warnings,
    )


@verb("abandon", 'hsmctl operation abandon 01KAT3 --reason "done by hand"', limit=LONG)
@click.argument("operation", type=Completed("operation"))
@click.option("--reason", required=True, help="Reason (logged).")
@click.option("--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged).")
@click.option("--dry-run", is_flag=True, help="Show what would be left behind, and keep the operation open.")
def abandon(session: Session, operation: str, reason: str, break_glass: str, *, dry_run: bool) -> int:
    """Close an open operation without finishing it; completed steps are not undone.

    The answer says what is left behind, what that costs, and which commands remove it.
    """
    begin_change(session, ChangeOptions(break_glass=break_glass, dry_run=dry_run))
    connection = session.connection
    operations = session.connection.operations
    operation_id = operations.find(operation).operation_id
    stored_operation = operations.find_open(operation_id) if dry_run else operations.abandon(operation_id, reason)
    document = _operation_document(
        stored_operation, operations.holder(stored_operation), operations.running_elsewhere(stored_operation)
    )
    # Warn if the cluster stays initialized but not activated: anyone who reaches it can set the admin's password.
    session.out.risk = takeover_warning_after(stored_operation)
    leftovers = leaves_behind(connection, stored_operation, ask_aws=True)
    session.out.changed = True
    return session.show(SHOW, replace(document, left_behind=leftovers), region=stored_operation.plan.region)


noun = Noun(
    "operation", "List, resume and abandon interrupted changes.", list_operations, show_operation, resume, abandon
)


def _account_operations(session: Session, *, whole: bool) -> list[Operation]:
    """Return the operations of the context's AWS account, and those that belong to no account.

    Args:
        whole: Whether to read the whole journal, with all closed operations, instead of its summary.
    """
    account = session.connection.context.account_id
    operations = session.connection.operations
    candidates = operations.all() if whole else operations.current()
    return [operation for operation in candidates if account is None or operation.plan.account in ("", account)]


def _row(operation: Operation, pid: int | None, elsewhere: str) -> OperationRow:
    """Return the summary of an operation.

    Args:
        pid: The process on this machine that is running the operation, if any.
        elsewhere: The user and the other machine that are running it; empty if there is none.
    """
    return OperationRow(
        operation_id=operation.operation_id,
        title=operation.plan.title,
        target=operation.target,
        state=operation.state,
        pid=pid,
        running_elsewhere=elsewhere or None,
        steps_done=len(operation.steps) - len(operation.left),
        steps_total=len(operation.steps),
        started_at=operation.started_at,
        updated_at=operation.updated_at,
        error=operation.error or None,
        shortfall=operation.shortfall or None,
        is_closed_by_error=operation.state is OperationState.ABANDONED
        and job_result(operation).state is ChangeState.FAILED,
    )


def _operation_document(operation: Operation, pid: int | None, elsewhere: str = "") -> OperationShown:
    return OperationShown(
        operation=_row(operation, pid, elsewhere),
        region=operation.plan.region,
        account=operation.plan.account,
        caller=operation.caller or None,
        os_user=operation.os_user or None,
        reason=operation.reason or None,
        steps=tuple(map(_step_with_result, operation.steps)),
        found=operation.found,
    )


def _step_with_result(record: StepRecord) -> StepShown:
    row = step_document(record.number, record.step)
    return StepShown(step=row, state=record.state, found=record.found, error=record.error or None)


def _state_text(row: OperationRow) -> str:
    if row.running_elsewhere:
        return f"running as {row.running_elsewhere}"
    if row.pid:
        return f"running as process {row.pid}"
    return _shown_state(row)


def _shown_state(row: OperationRow) -> ChangeState | OperationState:
    """Return the operation's state, or the result of the change where that state would say something else."""
    if row.shortfall:
        return ChangeState.PARTLY_DONE
    return ChangeState.FAILED if row.is_closed_by_error else OperationState(row.state)


def _mark(row: OperationRow) -> Mark:
    if row.pid or row.running_elsewhere:
        return Mark.PENDING
    return _shown_state(row).mark


def _list_lines(rows: tuple[OperationRow, ...], page: Page) -> list[str]:
    columns: tuple[Column[OperationRow], ...] = (
        Column(title="", cell=lambda row: _mark(row).glyph),
        Column(title="OPERATION", cell=lambda row: row.operation_id),
        Column(title="STATE", cell=_state_text),
        Column(title="STEPS", cell=lambda row: f"{row.steps_done}/{row.steps_total}", right=True),
        Column(title="SINCE", cell=lambda row: age(page.now, row.started_at), right=True),
        Column(title="CHANGE", cell=lambda row: row.title if page.wide else clip_long_words(row.title)),
        Column(title="ERROR", cell=lambda row: row.error or "", wide=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _show_lines(document: OperationShown, page: Page) -> Iterator[str]:
    row = document.operation
    began = f"{instant(row.started_at)} ({age(page.now, row.started_at)})" if row.started_at else ""
    yield from details(
        [
            ("operation", row.operation_id),
            ("change", clip_long_words(row.title)),
            ("target", row.target),
            ("state", _state_text(row)),
            ("started", began),
            ("by", " ".join(part for part in (document.caller, document.os_user) if part)),
            ("reason", document.reason or row.shortfall or ""),
        ]
    )
    yield ""
    yield from _step_lines(document)
    if document.left_behind is not None:
        yield ""
        yield from left_behind_lines(document.left_behind)
    if _state_text(row) == OperationState.OPEN:
        yield ""
        yield "resume it with: " + Command("operation resume", row.operation_id, cluster=None)


def _step_lines(document: OperationShown) -> Iterator[str]:
    for record in document.steps:
        state_suffix = "" if record.state in (StepState.DONE, StepState.PLANNED) else f" ({record.state})"
        glyph = StepState(record.state).mark.glyph
        if record.state == StepState.PLANNED:
            glyph = " "
        yield f"{glyph} {record.step.number} {clip_long_words(record.step.says)}{state_suffix}"
        if record.error:
            yield f"    {record.error}"
        for name, value in record.found.items():
            if "\n" not in value:  # certificates and other long texts are shown by `-o json` only
                yield f"    {name.replace('_', ' ')}  {value}"


LIST: View[tuple[OperationRow, ...]] = View(
    schema="operation.list@1",
    document=tuple[OperationRow, ...],
    lines=_list_lines,
    names=lambda rows: [row.operation_id for row in rows],
    items=lambda rows: rows,
    nothing="no open operations",
)
SHOW: View[OperationShown] = View(
    schema="operation.show@1",
    document=OperationShown,
    lines=_show_lines,
    names=lambda shown: [shown.operation.operation_id],
    items=lambda shown: shown.steps,
)
