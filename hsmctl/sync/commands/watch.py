"""`sync watch`: check repeatedly and write one line for each change."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.check_sources import choose_sources
from hsmctl.sync.checks import SyncChecks
from hsmctl.sync.commands.typed_target import TypedTarget
from hsmctl.sync.rules.changes import FINE, SyncChange, SyncChangeKind, changes
from hsmctl.sync.rules.evidence.cluster_evidence import CoverageFinding, EvidenceKind, EvidenceLevel, EvidenceSeverity
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.request import LAB_NODE, SyncRequest
from hsmctl.sync.rules.result import ComparisonResult, EvidenceResult, SyncResult
from hsmctl.sync.rules.verdict import SyncVerdict

_NOT_CHECKED = "not checked"


def evidence_changes(before: CoverageReport | None, after: CoverageReport) -> tuple[SyncChange, ...]:
    """The changes since the check before. For a first check: the verdict and every finding."""
    return tuple(_changes(before, after))


def _changes(before: CoverageReport | None, after: CoverageReport) -> Iterator[SyncChange]:
    old_verdict = None if before is None else str(before.verdict)
    if old_verdict != after.verdict or (before and _unlisted_users(before) != _unlisted_users(after)):
        yield SyncChange(
            kind=SyncChangeKind.VERDICT, subject="", before=old_verdict, after=after.verdict, says=after.summary
        )
    old_findings = _by_identity(before)
    new_findings = _by_identity(after)
    for identity in {**old_findings, **new_findings}:
        old = old_findings.get(identity)
        new = new_findings.get(identity)
        if old and new and _is_unchanged(old, new):
            continue
        kind, name, _ = identity
        yield SyncChange(
            kind=SyncChangeKind.FINDING,
            subject=f"{kind} {name}",
            before=_state(old),
            after=_state(new),
            says=_says(new),
        )


def _unlisted_users(report: CoverageReport) -> list[str]:
    return [other.user for other in report.evidence.unlisted]


def _is_unchanged(old: CoverageFinding, new: CoverageFinding) -> bool:
    """The numbers of a gap change at every check of a busy cluster, so only its HSMs count."""
    if old.kind is EvidenceKind.COUNT and old.hsms:
        return (old.severity, old.hsms) == (new.severity, new.hsms)
    return (old.severity, old.sentence) == (new.severity, new.sentence)


def _by_identity(report: CoverageReport | None) -> dict[tuple[str, str, str], CoverageFinding]:
    if report is None:
        return {}
    return {finding.identity: finding for finding in report.findings}


def _state(finding: CoverageFinding | None) -> str:
    return finding.severity if finding else FINE


def _says(finding: CoverageFinding | None) -> str:
    if finding is None:
        return ""
    if fix := str(finding.fix):
        return f"{finding.sentence}, next: " + fix
    return finding.sentence


def _result_changes(before: SyncResult | None, after: SyncResult) -> tuple[SyncChange, ...]:
    """The changes since the check before, which has read the same sources."""
    if isinstance(after, EvidenceResult):
        return evidence_changes(before.report if isinstance(before, EvidenceResult) else None, after.report)
    return _comparison_changes(before if isinstance(before, ComparisonResult) else None, after)


def _comparison_changes(before: ComparisonResult | None, after: ComparisonResult) -> tuple[SyncChange, ...]:
    """The changes of the comparison, then those of each cluster, whose id begins their subjects."""
    all_changes = list(changes(before.report if before else None, after.report))
    earlier_reports = {result.cluster.cluster_id: result.report for result in before.clusters} if before else {}
    for result in after.clusters:
        cluster_id = result.cluster.cluster_id
        cluster_changes = evidence_changes(earlier_reports.get(cluster_id), result.report)
        all_changes += [replace(change, subject=f"{cluster_id} {change.subject}".strip()) for change in cluster_changes]
    error = after.clusters_error
    earlier_error = before.clusters_error if before else None
    if error and str(error) != str(earlier_error):
        says = f"unknown: the cluster's own evidence was not read: {error}"
        unknown = SyncVerdict.UNKNOWN
        all_changes.append(
            SyncChange(kind=SyncChangeKind.VERDICT, subject="clusters", before=None, after=unknown, says=says)
        )
    return tuple(all_changes)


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
    after: str
    says: str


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
    if "output" not in session.typed and session.out.query is None:
        session.out.format = Format.JSONL
    code = int(ExitCode.OK)
    context = session.connection.context
    if via is None and context.conveniences.hsms_are_tokens and not context.tokens:
        via = LAB_NODE
    request = SyncRequest(via=via, names=names, reads_tokens=bool(names), in_background=True)
    reads_only_keys = not choose_sources(context, request, cluster).levels
    target = TypedTarget(session, cluster)

    def check() -> SyncResult:
        return session.connection.use(SyncChecks).check(target, request, target.show_progress)

    for outcome, round_changes in watched(check, session.connection.clock, every=every, count=count):
        now = session.connection.clock.now()
        code = outcome.exit_code
        rows: tuple[ChangeRow, ...]
        if isinstance(outcome, HsmctlError):
            rows = (_failed(outcome, now),)
        else:
            rows = tuple(_row(change, now) for change in round_changes)
        if reads_only_keys and context.clients:
            rows = tuple(map(_keys_only, rows))
        session.show(WATCH, rows)
        session.out.flush()
    return code


def watched(
    check: Callable[[], SyncResult], clock: Clock, *, every: float, count: int | None = None
) -> Iterator[tuple[SyncResult | HsmctlError, tuple[SyncChange, ...]]]:
    """Repeat a check; yields its result and the changes. `every` is the time between the starts of two checks.

    A failed check yields its error and is repeated. The same error is reported only once, and the next check
    that ends gives its verdict even if that has not changed.
    """
    before: SyncResult | None = None
    failure = ""
    while count is None or count > 0:
        began = clock.monotonic()
        try:
            result = check()
        except HsmctlError as error:
            if str(error) != failure:
                yield error, ()
            failure = str(error)
        else:
            round_changes = _result_changes(before, result)
            if failure:
                round_changes = _with_end_of_outage(round_changes, result)
            failure = ""
            yield result, round_changes
            before = result
        if count is not None:
            count -= 1
        if count != 0:
            clock.sleep(max(0.0, began + every - clock.monotonic()))


def _with_end_of_outage(round_changes: Sequence[SyncChange], result: SyncResult) -> tuple[SyncChange, ...]:
    """The verdicts of a check that follows an error, then its other changes."""
    verdicts = [change for change in _result_changes(None, result) if change.kind == SyncChangeKind.VERDICT]
    others = [change for change in round_changes if change.kind != SyncChangeKind.VERDICT]
    return *(replace(verdict, before=_NOT_CHECKED) for verdict in verdicts), *others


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


def _keys_only(row: ChangeRow) -> ChangeRow:
    """A verdict on replicas says what a check through a client host would add."""
    if row.kind != SyncChangeKind.VERDICT:
        return row
    return replace(
        row,
        says=f"{row.says}; skipped users and policies (run "
        + Command("sync check", cluster=SAME_CLUSTER, options={"--via": "host"})
        + ")",
    )


def _failed(error: HsmctlError, now: datetime) -> ChangeRow:
    return ChangeRow(at=now, kind="error", subject="", replica=None, before=None, after=_NOT_CHECKED, says=str(error))


def _lines(rows: Sequence[ChangeRow], page: Page) -> list[str]:
    if not rows:
        return []
    columns: tuple[Column[ChangeRow], ...] = (
        Column(title="", cell=lambda row: _mark(row).glyph),
        Column(title="TIME", cell=lambda row: instant(row.at)),
        Column(title="WHAT", cell=_what),
        Column(title="BEFORE", cell=lambda row: row.before or "–"),
        Column(title="AFTER", cell=_after),
        Column(title="DETAILS", cell=_details, shrinks=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _what(row: ChangeRow) -> str:
    subject = row.subject or row.kind
    if row.replica:
        return f"{subject} on {row.replica}"
    return subject


def _after(row: ChangeRow) -> str:
    return row.says if row.kind == SyncChangeKind.VERDICT else row.after


def _details(row: ChangeRow) -> str:
    return "" if row.kind == SyncChangeKind.VERDICT else row.says


def _mark(row: ChangeRow) -> Mark:
    if row.kind == SyncChangeKind.VERDICT:
        return SyncVerdict(row.after).mark
    if row.kind == SyncChangeKind.FINDING and row.after in tuple(EvidenceSeverity):
        return EvidenceSeverity(row.after).mark
    if row.after in tuple(Cell):
        return Cell(row.after).mark
    if row.after in ("absent", "not seen", _NOT_CHECKED):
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
