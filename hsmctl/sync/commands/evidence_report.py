"""`sync check` of a real cluster: AWS's counts, the report of a client host, and the keys that a crypto user sees."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sized
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TypeVar

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.fanout import within
from hsmctl.base.fix import Fix
from hsmctl.base.settings import Context
from hsmctl.base.settings.clients import client_hint, has_client_host
from hsmctl.base.settings.repairs import stored_login_hint
from hsmctl.base.text_format import counted
from hsmctl.cli.problem_text import MORE_IN_WIDE, ProblemText, problem_lines
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import ended_after
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.cluster.cluster_table import unmatched_tables
from hsmctl.connection import is_stored
from hsmctl.sync.check_sources import compares_tokens, has_evidence, plain_levels
from hsmctl.sync.commands.finding_text import all_notes, current_steps, further_keys_note, short_notes
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.rules.evidence.cluster_evidence import (
    Clue,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
    NextStep,
    minute,
)
from hsmctl.sync.rules.evidence.cluster_verdict import ComparedItem, CoverageReport, HsmCounts
from hsmctl.sync.rules.evidence.key_location import LOST, MISSING
from hsmctl.sync.rules.required_keys import require_keys, settled_exit
from hsmctl.sync.rules.time_limits import EVIDENCE_SECONDS
from hsmctl.sync.rules.verdict import SyncVerdict

T = TypeVar("T")

LAB_NODE = "lab-node"
_MOST_EXPLAINED = 3
"""How many problems are shown with their evidence, unless the output is wide."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceRow:
    """One cause: something is wrong, or could not be seen."""

    kind: str
    """connection, hsm, user, key, quorum, trust anchor or count."""
    name: str
    says: str
    severity: str
    """drift, attributes, unseen or note."""
    level: str
    """The level of evidence that it comes from: control, host or login."""
    grade: str
    """reported, or inferred from counts."""
    repair: str | None
    headline: str
    """What is wrong and where, as a sentence."""
    cause: str | None
    """For a key: missing, lost, half deleted, different, attributes, sharing or being copied; else lasting gap."""
    hsms: tuple[str, ...]
    """The HSMs on which it is wrong; empty if they cannot be named."""
    candidates: tuple[str, ...]
    """Other HSMs on which it may be wrong."""
    certainty: str
    """How well the HSM is known: certain, probable, candidates or unknown."""
    since: datetime | None
    """The earliest time at which it is known to have been wrong."""
    effect: str | None
    references: tuple[str, ...]
    """The key references; two for a key pair."""
    evidence: tuple[Clue, ...]
    next_steps: tuple[NextStep, ...]
    caution: str | None
    """What must not be done."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Coverage:
    """The result of a check of a real cluster."""

    cluster_id: str
    verdict: str
    scope: str
    """How much the check could see."""
    full_scope: bool
    levels: tuple[str, ...]
    """The levels of evidence that were used."""
    host: str | None
    """The client host that was asked."""
    active: int
    connected: int | None
    users: int | None
    keys: int | None
    counts: Mapping[str, Mapping[str, int]]
    """The latest CloudWatch values by metric and HSM; of one minute, if the HSMs have one in common."""
    smallest_gap: int
    """The fewest keys whose loss the counts would show; more than 1 if they change quickly."""
    aws_requests: int
    """Requests sent to AWS, including retries."""
    findings: tuple[EvidenceRow, ...]
    says: str
    """The result in one sentence."""
    checked: str
    """What was checked and what was not, in sentences."""
    not_checked: str | None
    as_users: tuple[str, ...]
    """The crypto users that listed keys."""
    compared: tuple[ComparedItem, ...]
    """What agrees, and what was not seen."""
    hsms: tuple[HsmCounts, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceOptions:
    """The options of a check of a real cluster."""

    via: str | None = None
    """The highest level of evidence: control, host or login; lab-node reads the lab's HSMs one by one."""
    client: str | None = None
    full_scope: bool = False
    replicas: bool = False
    """Whether an option was given that needs replicas."""
    require_keys: bool = False

    def view(self, view: View[T], code: int) -> View[T]:
        """The view of a result with this exit code. What --require-keys lets pass is OK for Nagios and JUnit too."""
        check_of = view.check
        if not (self.require_keys and code == ExitCode.OK and check_of):
            return view

        def passed_check(document: T) -> Check:
            check = check_of(document)
            return replace(check, level=Level.OK, cases=[replace(case, level=Level.OK) for case in check.cases])

        return replace(view, check=passed_check)


def levels(context: Context, options: EvidenceOptions, cluster: str | None) -> frozenset[EvidenceLevel]:
    """The levels of evidence to use; none if replicas are compared one by one.

    To its clients a cluster is one replica, so it is checked by these levels unless there are several tokens to
    compare. A lab is checked in the same way. Its HSMs can also be read one by one, which shows whether the evidence
    was right.

    Raises:
        UsageError: the options do not fit together.
    """
    if options.via == LAB_NODE and not context.conveniences.hsms_are_tokens:
        raise UsageError("--via lab-node", "only the lab's HSMs can be read individually", "--via login")
    if options.via in tuple(EvidenceLevel):
        if options.replicas:
            why = "the HSMs of a real cluster cannot be read individually"
            raise UsageError(
                f"--via {options.via}",
                why,
                "leave out --replica, --deep, --require, --min-copies and the baseline options",
            )
        all_levels = list(EvidenceLevel)
        highest = all_levels.index(EvidenceLevel(str(options.via)))
        return frozenset(all_levels[: highest + 1])
    if wants_evidence(context, options, cluster) and not compares_tokens(context, cluster):
        return frozenset(EvidenceLevel) if options.client else plain_levels(context)
    return frozenset()


def wants_evidence(context: Context, options: EvidenceOptions, cluster: str | None) -> bool:
    """Whether the cluster's own evidence is read because no option chooses anything else."""
    return options.via is None and not options.replicas and has_evidence(context, cluster)


def check_evidence(
    session: Session,
    cluster: str | None,
    evidence_levels: frozenset[EvidenceLevel],
    options: EvidenceOptions,
    seconds: float | None,
    warnings: tuple[str, ...] = (),
) -> int:
    """Check a real cluster, print the result and return the exit code."""
    described_cluster, report = checked_cluster(session, cluster, evidence_levels, options.client, seconds)
    code = report.exit_code
    if options.require_keys:
        report = require_keys(report, session.connection.context_of(described_cluster).checked_users)
        code = settled_exit(report)
    if options.full_scope and not report.full_scope and code is ExitCode.OK:
        code = ExitCode.PARTIAL
    warnings += unmatched_tables(session.connection.context, session.connection.account.listed_so_far())
    shown_code = session.show(
        options.view(COVERAGE, code),
        coverage_document(report, evidence_levels, session),
        region=described_cluster.region,
        warnings=warnings,
        code=code,
    )
    if report.evidence.keys is None and options.via != EvidenceLevel.CONTROL:
        _advise_setting(session, described_cluster, evidence_levels, report)
    return shown_code


def _advise_setting(
    session: Session, cluster: Cluster, evidence_levels: frozenset[EvidenceLevel], report: CoverageReport
) -> None:
    """Name the setting for lack of which users or keys were not listed."""
    context = session.connection.context_of(cluster)
    if report.evidence.users is None:
        if not has_client_host(context):
            session.out.advise(f"to check users too, {client_hint(context, 'host')}")
    elif EvidenceLevel.LOGIN in evidence_levels and not any(entry.user for entry in context.tokens):
        failed_without_terminal = EvidenceLevel.LOGIN in report.evidence.failures and not session.out.interactive
        if not (context.user and context.password) or (failed_without_terminal and not is_stored(context.password)):
            session.out.advise(f"to check keys too, {stored_login_hint(has_user=bool(context.user))}")


def checked_cluster(
    session: Session,
    cluster: str | None,
    evidence_levels: frozenset[EvidenceLevel],
    client: str | None,
    seconds: float | None,
) -> tuple[Cluster, CoverageReport]:
    """Check a real cluster and record the result.

    Without `seconds` the limit allows for typing a password and for a client host that lists many keys.

    Raises:
        Unreachable: no answer within the time limit.
    """
    connection = session.connection
    if seconds is None:
        with ended_after(EVIDENCE_SECONDS):
            described_cluster = find_cluster(session, cluster)
            return described_cluster, connection.use(EvidenceChecks).check_and_record(
                described_cluster, evidence_levels, client
            )
    until = connection.clock.monotonic() + seconds - session.age()
    described_cluster = within(
        lambda: find_cluster(session, cluster), "the cluster", clock=connection.clock, deadline=until
    )
    return described_cluster, connection.use(EvidenceChecks).check_and_record(
        described_cluster, evidence_levels, client, until
    )


def find_cluster(session: Session, cluster: str | None) -> Cluster:
    """The named cluster, that of the context's only token, or the only cluster, after a check of the account."""
    context = session.connection.context
    if cluster is None and len(context.tokens) == 1 and len(context.clusters) != 1:
        cluster = context.tokens[0].cluster or None
    session.check_account(cluster)
    return session.connection.account.only(cluster)


def coverage_document(report: CoverageReport, levels: frozenset[EvidenceLevel], session: Session) -> Coverage:
    """The document of a check that used these levels of evidence."""
    evidence = report.evidence
    return Coverage(
        cluster_id=evidence.cluster_id,
        verdict=report.verdict,
        scope=report.scope,
        full_scope=report.full_scope,
        levels=tuple(source for source in EvidenceLevel if source in levels),
        host=evidence.host or None,
        active=len(evidence.active),
        connected=evidence.connected,
        users=_length(evidence.users),
        keys=_length(evidence.keys),
        counts=evidence.counts,
        smallest_gap=report.smallest_gap,
        aws_requests=session.connection.aws.requests,
        findings=tuple(map(_row, report.findings)),
        says=report.headline,
        checked=report.checked,
        not_checked=report.not_checked or None,
        as_users=evidence.as_users,
        compared=report.compared,
        hsms=report.hsms,
    )


def _length(listing: Sized | None) -> int | None:
    if listing is None:
        return None
    return len(listing)


def _row(finding: CoverageFinding) -> EvidenceRow:
    return EvidenceRow(
        kind=finding.kind,
        name=finding.name,
        says=finding.says,
        severity=finding.severity,
        level=finding.source,
        grade=finding.grade,
        repair=finding.repair or None,
        headline=finding.sentence,
        cause=finding.cause or None,
        hsms=finding.hsms,
        candidates=finding.candidates,
        certainty=finding.certainty,
        since=finding.since,
        effect=finding.effect or None,
        references=finding.references,
        evidence=finding.clues,
        next_steps=finding.steps,
        caution=finding.caution or None,
    )


def coverage_lines(coverage: Coverage, page: Page) -> Iterator[str]:
    """The result as text."""
    if coverage.verdict == SyncVerdict.NO_DIFFERENCE_SEEN:
        yield f"{SyncVerdict(coverage.verdict).mark.glyph} {coverage.says}. {coverage.not_checked or ''}".strip()
    yield from problem_lines(_problems(coverage, page))
    if coverage.verdict != SyncVerdict.NO_DIFFERENCE_SEEN:
        yield ""
        yield f"{coverage.verdict.capitalize()}. {coverage.checked}"
        if not page.wide and any(row.evidence or row.next_steps for row in coverage.findings):
            yield MORE_IN_WIDE
    if page.wide:
        columns: tuple[Column[HsmCounts], ...] = (
            Column(title="HSM", cell=lambda row: row.hsm_id),
            Column(title="AZ", cell=lambda row: row.zone),
            Column(title="KEYS", cell=lambda row: count_cell(row.keys), right=True),
            Column(title="USERS", cell=lambda row: count_cell(row.users), right=True),
        )
        yield ""
        yield from table(columns, coverage.hsms, wide=True, width=page.width)
        yield f"{coverage.scope}; {counted(coverage.aws_requests, 'AWS request')}; as reported by AWS and cloudhsm-cli"


def count_cell(count: int | None) -> str:
    """A number in a table; a dash if it is unknown."""
    if count is None:
        return "–"
    return f"{count:,}"


def _problems(coverage: Coverage, page: Page) -> Iterator[ProblemText]:
    """The findings; unless the page is wide, the keys that the same HSMs lack are one problem."""
    rows_by_cause: dict[Hashable, list[EvidenceRow]] = {}
    for row in coverage.findings:
        cause: Hashable = row
        if row.kind == EvidenceKind.KEY and row.cause in (MISSING, LOST) and not page.wide:
            cause = (row.severity, row.hsms, row.candidates, row.certainty)
        rows_by_cause.setdefault(cause, []).append(row)
    for number, (row, *others) in enumerate(rows_by_cause.values()):
        notes = [further_keys_note([other.name for other in others])]
        if page.wide:
            notes += all_notes(row.evidence, row.effect, row.caution, row.next_steps)
        elif number < _MOST_EXPLAINED and row.severity != EvidenceSeverity.NOTE:
            notes += short_notes(row.evidence, row.effect, row.caution)
        yield ProblemText(
            mark=EvidenceSeverity(row.severity).mark,
            places=(page.clusters.short(coverage.cluster_id),),
            says=_dated(row),
            notes=tuple(notes),
            steps=current_steps(row.next_steps) or (Fix(says=row.repair or ""),),
        )


def _dated(row: EvidenceRow) -> str:
    if row.since:
        return f"{row.headline} (since {minute(row.since)})"
    return row.headline


def _one_line(row: EvidenceRow) -> str:
    line = row.headline
    if row.since:
        line += f", since {minute(row.since)}"
    command = next((step.command for step in row.next_steps if step.command and not step.done), row.repair)
    if command:
        line += f", next: {command}"
    return line


def coverage_check(coverage: Coverage) -> Check:
    """The result for a monitoring system."""
    first_findings = "; ".join(map(_one_line, coverage.findings[:5]))
    severities = {"drift": Level.CRITICAL, "attributes": Level.WARNING, "unseen": Level.UNKNOWN, "note": Level.OK}
    cases = [
        Case(
            labels={"kind": row.kind, "name": row.name, "says": row.says},
            level=severities[row.severity],
            says=_one_line(row),
        )
        for row in coverage.findings
    ]
    figures = {"active": coverage.active, "findings": len(coverage.findings)}
    if coverage.keys is not None:
        figures["keys"] = coverage.keys
    says = f"{coverage.says}. {coverage.checked}"
    if first_findings:
        says = f"{coverage.verdict}: {first_findings}"
    return Check(level=SyncVerdict(coverage.verdict).level, says=says, figures=figures, cases=cases)


COVERAGE: View[Coverage] = View(
    schema="sync.coverage@1",
    document=Coverage,
    lines=coverage_lines,
    names=lambda coverage: dict.fromkeys(row.name for row in coverage.findings),
    items=lambda coverage: coverage.findings,
    check=coverage_check,
)
