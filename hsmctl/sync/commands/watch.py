"""Defines `sync watch`, which repeats the sync check and prints one line for each change of its result."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.secret_rounds import new_round
from hsmctl.base.text_format import instant
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.checking.check_sources import choose_sources
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.commands.typed_target import TypedTarget
from hsmctl.sync.rules.checking.request import LAB_NODE, SyncRequest
from hsmctl.sync.rules.checking.result import SyncResult
from hsmctl.sync.rules.checking.watch import Watch
from hsmctl.sync.rules.checking.watch_changes import ABSENT, NOT_SEEN, SyncChange, SyncChangeKind
from hsmctl.sync.rules.evidence.cluster_evidence import SyncSeverity
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.verdict import SyncVerdict

_NOT_CHECKED = "not checked"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeRow:
    """One change between two checks."""

    at: datetime
    kind: str
    """verdict, replica, key, finding or error."""
    subject: str
    """The replica, the key or what the finding is about; empty for the verdict and for an error."""
    replica: str | None
    """The replica on which the state of the key changed."""
    before: str | None
    """The earlier state; null if there is none."""
    after: str
    says: str
    """Details as a sentence; may be empty."""


@verb(
    "watch",
    "hsmctl -c prod sync watch --every 5m --count 288",
    "hsmctl --lab sync watch --count 2 --every 1s -o table",
    repeats=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--replica",
    "names",
    cls=Rare,
    type=Completed("replica"),
    metavar="NAME",
    multiple=True,
    help="Watch only this HSM or token, as in sync check. Can be repeated.",
)
@click.option("--via", type=click.Choice([*map(str, EvidenceLevel), LAB_NODE]), help="What to read, as in sync check.")
@click.option("--every", type=Seconds(), default="60s", show_default=True, help="Time from one check to the next.")
@timeout_option(says="Time limit for each check.")
@click.option(
    "--count", type=click.IntRange(min=1), help="Stop after this many checks, with the exit code of the last one."
)
def watch_sync(
    session: Session,
    cluster: str | None,
    names: tuple[str, ...],
    via: str | None,
    every: float,
    count: int | None,
) -> int:
    """Repeat `sync check`, and print one line whenever the result changes.

    A real cluster is checked as by sync check; every HSM of a lab and every token is read, unless --via chooses other
    evidence. The lines are JSON unless -o is given. Ctrl-C stops it.
    """
    # Without -o or a query on the command line, print JSON lines.
    if "output" not in session.typed and session.out.query is None:
        session.out.format = Format.JSONL
    code = int(ExitCode.OK)
    context = session.connection.context
    # In the lab, each HSM can be read as a token; that is the default here.
    if via is None and context.conveniences.hsms_are_tokens and not context.tokens:
        via = LAB_NODE
    request = SyncRequest(via=via, names=names, reads_tokens=bool(names), in_background=True)
    # Without any level of evidence, keys are compared but no users or policies.
    reads_only_keys = not choose_sources(context, request, cluster).levels
    target = TypedTarget(session, cluster)

    def check() -> SyncResult:
        return session.connection.use(SyncChecks).check(target, request, target.show_progress)

    for outcome, round_changes in repeat_check(check, session.connection.clock, every=every, count=count):
        now = session.connection.clock.now()
        code = outcome.exit_code
        rows: tuple[ChangeRow, ...]
        if isinstance(outcome, HsmctlError):
            rows = (_error_row(outcome, now),)
        else:
            rows = tuple(_row(change, now) for change in round_changes)
        if reads_only_keys and context.clients:
            rows = tuple(map(_add_keys_only_note, rows))
        session.show(WATCH, rows, code=code)
        session.out.flush()
    return code


def repeat_check(
    check: Callable[[], SyncResult], clock: Clock, *, every: float, count: int | None = None
) -> Iterator[tuple[SyncResult | HsmctlError, tuple[SyncChange, ...]]]:
    """Repeat a check, and yield each result with its changes since the previous result.

    A check that fails yields its error instead, but the same error is not yielded twice in a row. The next check that
    succeeds reports its verdict even if that has not changed.

    Args:
        every: The seconds between the starts of two checks.
        count: The number of checks; None to go on for ever.
    """
    watch = Watch()
    last_error = ""
    while count is None or count > 0:
        began = clock.monotonic()
        try:
            with new_round(is_unattended=True):
                result = check()
        except HsmctlError as error:
            if str(error) != last_error:
                yield error, ()
            last_error = str(error)
        else:
            round_changes = watch.changes(result)
            if last_error:
                round_changes = _with_end_of_outage(round_changes, result)
            last_error = ""
            yield result, round_changes
        if count is not None:
            count -= 1
        if count != 0:
            clock.sleep(max(0.0, began + every - clock.monotonic()))


def _with_end_of_outage(round_changes: Sequence[SyncChange], result: SyncResult) -> tuple[SyncChange, ...]:
    """Return the changes of the first check after an error: all its verdicts, then its other changes."""
    verdicts = [change for change in Watch().changes(result) if change.kind == SyncChangeKind.VERDICT]
    other_changes = [change for change in round_changes if change.kind != SyncChangeKind.VERDICT]
    return *(replace(verdict, before=_NOT_CHECKED) for verdict in verdicts), *other_changes


def _row(change: SyncChange, now: datetime) -> ChangeRow:
    return ChangeRow(
        at=now,
        kind=change.kind,
        subject=change.subject,
        replica=change.replica or None,
        before=change.before,
        after=change.after,
        says=change.says,
    )


def _add_keys_only_note(row: ChangeRow) -> ChangeRow:
    """Add to a verdict that only keys were compared, and how to check users and policies too."""
    if row.kind != SyncChangeKind.VERDICT:
        return row
    return replace(
        row,
        says=f"{row.says}; skipped users and policies (run "
        + Command("sync check", cluster=SAME_CLUSTER, options={"--via": "host"})
        + ")",
    )


def _error_row(error: HsmctlError, now: datetime) -> ChangeRow:
    return ChangeRow(at=now, kind="error", subject="", replica=None, before=None, after=_NOT_CHECKED, says=str(error))


def _lines(rows: Sequence[ChangeRow], page: Page) -> list[str]:
    if not rows:
        return []
    columns: tuple[Column[ChangeRow], ...] = (
        Column(title="", cell=lambda row: _mark(row).glyph),
        Column(title="TIME", cell=lambda row: instant(row.at)),
        Column(title="WHAT", cell=_what_cell),
        Column(title="BEFORE", cell=lambda row: row.before or "–"),
        Column(title="AFTER", cell=_after_cell),
        Column(title="DETAILS", cell=_details_cell, shrinks=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _what_cell(row: ChangeRow) -> str:
    subject = row.subject or row.kind
    if row.replica:
        return f"{subject} on {row.replica}"
    return subject


def _after_cell(row: ChangeRow) -> str:
    return row.says if row.kind == SyncChangeKind.VERDICT else row.after


def _details_cell(row: ChangeRow) -> str:
    return "" if row.kind == SyncChangeKind.VERDICT else row.says


def _mark(row: ChangeRow) -> Mark:
    """Return the status symbol for a row's new state."""
    if row.kind == SyncChangeKind.VERDICT:
        return SyncVerdict(row.after).mark
    if row.kind == SyncChangeKind.FINDING and row.after in tuple(SyncSeverity):
        return SyncSeverity(row.after).mark
    if row.after in tuple(Cell):
        return Cell(row.after).mark
    if row.after in (ABSENT, NOT_SEEN, _NOT_CHECKED):
        return Mark.ATTENTION
    return Mark.REPORTED


WATCH: View[tuple[ChangeRow, ...]] = View(
    schema="sync.watch@1",
    document=tuple[ChangeRow, ...],
    lines=_lines,
    names=lambda rows: [row.subject for row in rows if row.subject],
    items=lambda rows: rows,
)

verbs = (watch_sync,)
