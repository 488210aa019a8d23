"""`operation`: list, show, resume and abandon changes that were started."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.app.left_behind import LeftBehind, left_behind_lines
from hsmctl.app.plans import leaves_behind, playbook_of
from hsmctl.base.command import Command
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, clipped, instant
from hsmctl.change.rules.operation import Operation, OperationState, StepRecord, StepState
from hsmctl.change.rules.plan import confirmation_reason
from hsmctl.cli.change import ChangeOptions, begin, changes, completed, confirm, run_with_progress, settle_settings
from hsmctl.cli.change_view import CHANGE, PLAN, StepRow, plan_document, step_document
from hsmctl.cli.parameters import Completed, only_cluster_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.verb import LONG, Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.rules.takeover import risk_after
from hsmctl.key.planned_tokens import PlannedTokens


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationRow:
    """One operation of a list."""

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


@dataclass(frozen=True, slots=True, kw_only=True)
class StepShown:
    """One step of an operation and its result."""

    step: StepRow
    state: str
    """planned, uncertain (it may have happened), failed (it did not happen) or done."""
    found: Mapping[str, str]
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
    left_behind: tuple[LeftBehind, ...] | None = None
    """What abandoning it leaves, or left at the time; null for other operations."""


@verb("list", "hsmctl operation list", "hsmctl operation list --all -o json")
@click.option("--all", "whole", is_flag=True, help="Include finished, refused and abandoned operations.")
@only_cluster_option
def list_operations(session: Session, only_cluster: str | None, *, whole: bool) -> int:
    """List open operations, newest first."""
    operations = session.connection.operations
    listed = [operation for operation in _ours(session, whole=whole) if whole or operation.state is OperationState.OPEN]
    rows = tuple(
        _row(operation, operations.holder(operation), operations.running_elsewhere(operation))
        for operation in reversed(listed)
        if only_cluster in (None, operation.target, operation.plan.cluster_id)
    )
    return session.show(LIST, rows, warnings=operations.lost())


@verb("show", "hsmctl operation show 01KAT3", "hsmctl operation show 01KAT3 -o json --query found")
@click.argument("operation", type=Completed("operation"))
def show_operation(session: Session, operation: str) -> int:
    """Show the steps of an operation; the first or last characters of its id are enough."""
    operations = session.connection.operations
    found = operations.find(operation)
    shown = _operation_document(found, operations.holder(found), operations.running_elsewhere(found))
    if found.state is OperationState.ABANDONED:
        shown = replace(shown, left_behind=leaves_behind(session.connection, found, ask_aws=False))
    return session.show(SHOW, shown, region=found.plan.region)


@verb("resume", "hsmctl operation resume 01KAT3", "hsmctl operation resume 01KAT3 --confirm r5t6y2")
@click.argument("operation", type=Completed("operation"))
@changes
def resume(session: Session, operation: str, options: ChangeOptions) -> int:
    """Resume an interrupted operation; completed steps are not repeated, uncertain steps are checked first."""
    begin(session, options)
    connection = session.connection
    found = connection.operations.open_one(operation)
    connection.use(PlannedTokens).use_planned_host(found.plan)
    playbook = playbook_of(connection, found.plan.noun)
    session.out.risk = playbook.risk(found)
    found = playbook.resumable(found)
    if options.dry_run:
        return session.show(PLAN, plan_document(found.plan), region=found.plan.region)
    for line in _step_lines(session.out.runnable(_operation_document(found, None))):
        session.out.say(line)
    if found.destructive:
        why = confirmation_reason(record.step for record in found.left)
        confirm(found.plan.title, found.confirmation, options.confirm, why, found.plan.confirming_ids)
    finished = run_with_progress(session, connection.operations.resume(found.operation_id, playbook, confirmed=True))
    warnings = settle_settings(session, found.plan, save=False)
    return session.show(CHANGE, completed(session, finished, found.plan), region=found.plan.region, warnings=warnings)


@verb("abandon", 'hsmctl operation abandon 01KAT3 --reason "done by hand"', limit=LONG)
@click.argument("operation", type=Completed("operation"))
@click.option("--reason", required=True, help="Reason (logged).")
@click.option("--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged).")
@click.option("--dry-run", is_flag=True, help="Show what would be left behind, and keep the operation open.")
def abandon(session: Session, operation: str, reason: str, break_glass: str, *, dry_run: bool) -> int:
    """Close an open operation without finishing it; completed steps are not undone.

    The answer says what is left behind, what that costs, and which commands remove it.
    """
    begin(session, ChangeOptions(break_glass=break_glass, dry_run=dry_run))
    connection = session.connection
    operations = session.connection.operations
    name = operations.find(operation).operation_id
    found = operations.open_one(name) if dry_run else operations.abandon(name, reason)
    shown = _operation_document(found, operations.holder(found), operations.running_elsewhere(found))
    session.out.risk = risk_after(found)
    left = leaves_behind(connection, found, ask_aws=True)
    return session.show(SHOW, replace(shown, left_behind=left), region=found.plan.region)


noun = Noun(
    "operation", "List, resume and abandon interrupted changes.", list_operations, show_operation, resume, abandon
)


def _ours(session: Session, *, whole: bool) -> list[Operation]:
    """Return the operations of the context's account, and those without one; all closed ones only with `whole`."""
    account = session.connection.context.account_id
    operations = session.connection.operations
    candidates = operations.all() if whole else operations.current()
    return [operation for operation in candidates if account is None or operation.plan.account in ("", account)]


def _row(operation: Operation, pid: int | None, elsewhere: str) -> OperationRow:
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
    )


def _operation_document(operation: Operation, pid: int | None, elsewhere: str = "") -> OperationShown:
    return OperationShown(
        operation=_row(operation, pid, elsewhere),
        region=operation.plan.region,
        account=operation.plan.account,
        caller=operation.caller or None,
        os_user=operation.os_user or None,
        reason=operation.reason or None,
        steps=tuple(map(_step, operation.steps)),
        found=operation.found,
    )


def _step(record: StepRecord) -> StepShown:
    row = step_document(record.number, record.step)
    return StepShown(step=row, state=record.state, found=record.found, error=record.error or None)


def _state(row: OperationRow) -> str:
    if row.running_elsewhere:
        return f"running as {row.running_elsewhere}"
    if row.pid:
        return f"running as process {row.pid}"
    return row.state


def _mark(row: OperationRow) -> Mark:
    if row.pid or row.running_elsewhere:
        return Mark.PENDING
    return OperationState(row.state).mark


def _list_lines(rows: tuple[OperationRow, ...], page: Page) -> list[str]:
    columns: tuple[Column[OperationRow], ...] = (
        Column(title="", cell=lambda row: _mark(row).glyph),
        Column(title="OPERATION", cell=lambda row: row.operation_id),
        Column(title="STATE", cell=_state),
        Column(title="STEPS", cell=lambda row: f"{row.steps_done}/{row.steps_total}", right=True),
        Column(title="SINCE", cell=lambda row: age(page.now, row.started_at), right=True),
        Column(title="CHANGE", cell=lambda row: row.title if page.wide else clipped(row.title)),
        Column(title="ERROR", cell=lambda row: row.error or "", wide=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _show_lines(shown: OperationShown, page: Page) -> Iterator[str]:
    row = shown.operation
    began = f"{instant(row.started_at)} ({age(page.now, row.started_at)})" if row.started_at else ""
    yield from details(
        [
            ("operation", row.operation_id),
            ("change", clipped(row.title)),
            ("target", row.target),
            ("state", _state(row)),
            ("started", began),
            ("by", " ".join(part for part in (shown.caller, shown.os_user) if part)),
            ("reason", shown.reason or ""),
        ]
    )
    yield ""
    yield from _step_lines(shown)
    if shown.left_behind is not None:
        yield ""
        yield from left_behind_lines(shown.left_behind)
    if _state(row) == OperationState.OPEN:
        yield ""
        yield "resume it with: " + Command("operation resume", row.operation_id, cluster=None)


def _step_lines(shown: OperationShown) -> Iterator[str]:
    for each in shown.steps:
        words = "" if each.state in (StepState.DONE, StepState.PLANNED) else f" ({each.state})"
        glyph = StepState(each.state).mark.glyph
        if each.state == StepState.PLANNED:
            glyph = " "
        yield f"{glyph} {each.step.number} {clipped(each.step.says)}{words}"
        if each.error:
            yield f"    {each.error}"
        for name, value in each.found.items():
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
