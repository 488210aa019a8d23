"""`sync watch`: check repeatedly and write one line for each change."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TypeVar

import click

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.fanout import within
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import typed, verb
from hsmctl.cli.view import Page, View
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.commands.evidence_report import (
    LAB_NODE,
    EvidenceOptions,
    find_cluster,
    levels,
    wants_evidence,
)
from hsmctl.sync.commands.replica_run import checked
from hsmctl.sync.commands.token_clusters import TokenClusters, check_token_clusters
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.rules.changes import FINE, SyncChange, SyncChangeKind, changes
from hsmctl.sync.rules.evidence.cluster_evidence import CoverageFinding, EvidenceKind, EvidenceLevel, EvidenceSeverity
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.time_limits import COMPARISON_HELP, EVIDENCE_SECONDS
from hsmctl.sync.rules.verdict import SyncVerdict


def cluster_checks(
    session: Session, cluster: str | None, evidence_levels: frozenset[EvidenceLevel], seconds: float
) -> Callable[[], CoverageReport]:
    """Checks a cluster at each call, each time within this limit."""
    connection = session.connection

    def check() -> CoverageReport:
        until = connection.clock.monotonic() + seconds
        described_cluster = within(
            lambda: find_cluster(session, cluster), "AWS", clock=connection.clock, deadline=until
        )
        return connection.use(EvidenceChecks).check_and_record(described_cluster, evidence_levels, deadline=until)

    return check


def evidence_changes(before: CoverageReport | None, after: CoverageReport) -> tuple[SyncChange, ...]:
    """The changes since the check before. For a first check: the verdict and every finding."""
    return tuple(_changes(before, after))


def _changes(before: CoverageReport | None, after: CoverageReport) -> Iterator[SyncChange]:
    old_verdict = None if before is None else str(before.verdict)
    if old_verdict != after.verdict:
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


@dataclass(frozen=True, slots=True)
class TokenRound:
    """One comparison of tokens, with the evidence of their clusters."""

    comparison: Report
    clusters: TokenClusters

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of both."""
        return self.clusters.exit_code(self.comparison.exit_code)


def _token_round(session: Session, cluster: str | None, seconds: float | None) -> TokenRound:
    """Each of the two parts has the whole time limit, so that a token that hangs does not hide the evidence."""
    comparison = checked(session, cluster, (), seconds)
    until = session.connection.clock.monotonic() + (seconds or EVIDENCE_SECONDS)
    return TokenRound(comparison, check_token_clusters(session, cluster, None, until))


def _round_changes(before: TokenRound | None, after: TokenRound) -> tuple[SyncChange, ...]:
    """The changes of the comparison, then those of each cluster, whose id begins their subjects."""
    earlier_comparison = before.comparison if before else None
    all_changes = list(changes(earlier_comparison, after.comparison))
    earlier = before.clusters if before else TokenClusters()
    earlier_reports = {report.evidence.cluster_id: report for report in earlier.reports}
    for report in after.clusters.reports:
        cluster_id = report.evidence.cluster_id
        cluster_changes = evidence_changes(earlier_reports.get(cluster_id), report)
        all_changes += [replace(change, subject=f"{cluster_id} {change.subject}".strip()) for change in cluster_changes]
    error = after.clusters.error
    if error and str(error) != str(earlier.error):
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
@timeout_option("10s", "Time limit for each check.", show_default=f"3m for a cluster; else {COMPARISON_HELP}")
@click.option(
    "--count", type=click.IntRange(min=1), help="Stop after this many checks, with the exit code of the last one."
)
def watch_sync(
    session: Session,
    cluster: str | None,
    names: tuple[str, ...],
    via: str | None,
    every: float,
    deadline: float,
    count: int | None,
) -> int:
    """Repeat `sync check`, and print one line whenever the result changes.

    A real cluster is checked as by sync check; every HSM of a lab and every token is read, unless --via chooses other
    evidence. The lines are JSON unless -o is given. Ctrl-C stops it.
    """
    if "output" not in session.typed and session.out.query is None:
        session.out.format = Format.JSONL
    code = int(ExitCode.OK)
    seconds = deadline if typed("deadline") else None

    clock = session.connection.clock
    context = session.connection.context
    rounds: Iterator[tuple[Report | CoverageReport | TokenRound | HsmctlError, tuple[SyncChange, ...]]]
    options = EvidenceOptions(via=via, replicas=bool(names))
    adds_evidence = bool(context.tokens) and wants_evidence(context, options, cluster)
    if via is None and context.conveniences.hsms_are_tokens:
        options = replace(options, via=LAB_NODE)
    if evidence_levels := levels(context, options, cluster):
        checks = cluster_checks(session, cluster, evidence_levels, seconds or EVIDENCE_SECONDS)
        rounds = watched(checks, evidence_changes, clock, every=every, count=count)
    elif adds_evidence:
        rounds = watched(
            lambda: _token_round(session, cluster, seconds), _round_changes, clock, every=every, count=count
        )
    else:
        rounds = watched(lambda: checked(session, cluster, names, seconds), changes, clock, every=every, count=count)
    for outcome, round_changes in rounds:
        now = session.connection.clock.now()
        code = outcome.exit_code
        rows: tuple[ChangeRow, ...]
        if isinstance(outcome, HsmctlError):
            rows = (_failed(outcome, now),)
        else:
            rows = tuple(_row(change, now) for change in round_changes)
        if isinstance(outcome, Report) and context.clients:
            rows = tuple(map(_keys_only, rows))
        session.show(WATCH, rows)
        session.out.flush()
    return code


R = TypeVar("R", Report, CoverageReport, TokenRound)


def watched(
    check: Callable[[], R],
    compare: Callable[[R | None, R], tuple[SyncChange, ...]],
    clock: Clock,
    *,
    every: float,
    count: int | None = None,
) -> Iterator[tuple[R | HsmctlError, tuple[SyncChange, ...]]]:
    """Repeat a check; yields its report and the changes. `every` is the time between the starts of two checks.

    A failed check yields its error and is repeated. The same error is reported only once.
    """
    before: R | None = None
    failure = ""
    while count is None or count > 0:
        began = clock.monotonic()
        try:
            report = check()
        except HsmctlError as error:
            if str(error) != failure:
                yield error, ()
            failure = str(error)
        else:
            failure = ""
            yield report, compare(before, report)
            before = report
        if count is not None:
            count -= 1
        if count != 0:
            clock.sleep(max(0.0, began + every - clock.monotonic()))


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
    return ChangeRow(at=now, kind="error", subject="", replica=None, before=None, after="not checked", says=str(error))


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
    if row.after in ("absent", "not seen", "not checked"):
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
