"""Defines `sync watch`, which repeats the sync check and prints one line for each change of its result.

A check gives either a `CoverageReport`, which judges a real cluster by CloudWatch and cloudhsm-cli and consists of
findings, or a comparison of replicas. This file compares two successive reports of the first kind; `rules/changes.py`
does so for the second. The subject of a change is the key, replica or finding that changed.
"""

from __future__ import annotations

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
from hsmctl.sync.check_sources import choose_sources
from hsmctl.sync.checks import SyncChecks
from hsmctl.sync.commands.typed_target import TypedTarget
from hsmctl.sync.rules.changes import FINE, SyncChange, SyncChangeKind, report_changes
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, EvidenceLevel, SyncFinding, SyncSeverity
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.request import LAB_NODE, SyncRequest
from hsmctl.sync.rules.result import ComparisonResult, EvidenceResult, SyncResult
from hsmctl.sync.rules.verdict import SyncVerdict

_NOT_CHECKED = "not checked"


def evidence_changes(before: CoverageReport | None, after: CoverageReport) -> tuple[SyncChange, ...]:
    """Return how a cluster's verdict and findings changed since the previous check.

    For a first check, where `before` is None, return the verdict and every finding.
    """
    return tuple(_iter_evidence_changes(before, after))


def _iter_evidence_changes(before: CoverageReport | None, after: CoverageReport) -> Iterator[SyncChange]:
    """Yield a change of the verdict, then one for each finding that appeared, changed or went away.

    An unchanged verdict is yielded too if it now leaves out the keys of other crypto users than before. A finding's
    identity is its kind, its name, and a key reference or user that tells equal names apart.
    """
    old_verdict = None if before is None else str(before.verdict)
    if old_verdict != after.verdict or (before and _unlisted_users(before) != _unlisted_users(after)):
        yield SyncChange(
            kind=SyncChangeKind.VERDICT, subject="", before=old_verdict, after=after.verdict, says=after.summary
        )
    old_findings = _findings_by_identity(before)
    new_findings = _findings_by_identity(after)
    for identity in {**old_findings, **new_findings}:
        old_finding = old_findings.get(identity)
        new_finding = new_findings.get(identity)
        if old_finding and new_finding and _is_unchanged(old_finding, new_finding):
            continue
        kind, name, _ = identity
        yield SyncChange(
            kind=SyncChangeKind.FINDING,
            subject=f"{kind} {name}",
            before=_state(old_finding),
            after=_state(new_finding),
            says=_finding_sentence(new_finding),
        )


def _unlisted_users(report: CoverageReport) -> list[str]:
    """Return the crypto users whose keys the check did not list."""
    return [other.user for other in report.evidence.unlisted]


def _is_unchanged(old: SyncFinding, new: SyncFinding) -> bool:
    """Return whether a finding is the same as in the previous check.

    For counts that differ only the HSMs are compared, because on a busy cluster the numbers change at every check.
    """
    if old.kind is EvidenceKind.COUNT and old.hsms:
        return (old.severity, old.hsms) == (new.severity, new.hsms)
    return (old.severity, old.sentence) == (new.severity, new.sentence)


def _findings_by_identity(report: CoverageReport | None) -> dict[tuple[str, str, str], SyncFinding]:
    if report is None:
        return {}
    return {finding.identity: finding for finding in report.findings}


def _state(finding: SyncFinding | None) -> str:
    """Return the severity of a finding, or `fine` if there is none."""
    return finding.severity if finding else FINE


def _finding_sentence(finding: SyncFinding | None) -> str:
    if finding is None:
        return ""
    if fix := str(finding.fix):
        return f"{finding.sentence}, next: " + fix
    return finding.sentence


def _result_changes(before: SyncResult | None, after: SyncResult) -> tuple[SyncChange, ...]:
    """Return the changes since the previous check, which has read the same sources."""
    if isinstance(after, EvidenceResult):
        return evidence_changes(before.report if isinstance(before, EvidenceResult) else None, after.report)
    return _comparison_changes(before if isinstance(before, ComparisonResult) else None, after)


def _comparison_changes(before: ComparisonResult | None, after: ComparisonResult) -> tuple[SyncChange, ...]:
    """Return the changes of a comparison of replicas, and then those of the clusters behind them.

    A token can stand for a whole cluster, whose HSMs the comparison cannot tell apart. `clusters` has the
    `CoverageReport` of each such cluster that was checked too; the subject of its changes begins with the cluster's id.
    If an error kept clusters from being read (`clusters_error`), it gives the verdict unknown, but not again while it
    stays the same.
    """
    all_changes = list(report_changes(before.report if before else None, after.report))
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
    before: SyncResult | None = None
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
            round_changes = _result_changes(before, result)
            if last_error:
                round_changes = _with_end_of_outage(round_changes, result)
            last_error = ""
            yield result, round_changes
            before = result
        if count is not None:
            count -= 1
        if count != 0:
            clock.sleep(max(0.0, began + every - clock.monotonic()))


def _with_end_of_outage(round_changes: Sequence[SyncChange], result: SyncResult) -> tuple[SyncChange, ...]:
    """Return the changes of the first check after an error: all its verdicts, then its other changes."""
    verdicts = [change for change in _result_changes(None, result) if change.kind == SyncChangeKind.VERDICT]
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
    """Return the status symbol for a row's new state.

    A verdict, a finding's severity, and a key's state on one replica (a `Cell`, such as missing) have their own
    symbols. A failed check gets a warning, and so does a key that no replica lists any more: it is "absent", or "not
    seen" while some replica is unreadable. Any other state, such as fine, gets the tick `REPORTED`.
    """
    if row.kind == SyncChangeKind.VERDICT:
        return SyncVerdict(row.after).mark
    if row.kind == SyncChangeKind.FINDING and row.after in tuple(SyncSeverity):
        return SyncSeverity(row.after).mark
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
