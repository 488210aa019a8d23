"""Builds and prints the answer of `sync check` for a real cluster: JSON, text and the monitoring result.

The document is called `CoverageDocument` after cloudhsm-cli's word for whether an object is on every HSM.
`coverage_document` builds it from the check's result, and everything else here renders that document.
"""

from collections.abc import Hashable, Iterator, Mapping, Sized
from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.command import advice_lines
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import pluralize
from hsmctl.cli.problem_text import MORE_IN_WIDE, ProblemText, problem_lines
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.cluster.rules.count_gaps import describe_counts
from hsmctl.sync.commands.finding_text import (
    all_notes,
    current_steps,
    duration_note,
    first_sentence,
    further_keys_note,
    short_note,
)
from hsmctl.sync.rules.checking.result import EvidenceResult
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    Clue,
    EvidenceKind,
    NextStep,
    SyncFinding,
    SyncSeverity,
    format_minute,
)
from hsmctl.sync.rules.evidence.cluster_verdict import ComparedItem, HsmCounts, gone_keys_sentence
from hsmctl.sync.rules.evidence.key_location import LOST, MISSING
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.unlisted_owners import owner_names
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.sync.rules.verdict import SyncVerdict

_MOST_EXPLAINED = 3
"""How many problems are shown with their effect, unless the output is wide."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceRow:
    """One finding in the JSON document: something is wrong, or could not be checked."""

    kind: str
    """connection, hsm, user, key, quorum, trust anchor or count."""
    name: str
    """The key, user, HSM, metric or level that the finding is about."""
    says: str
    """What is wrong, without the name; `headline` is the full sentence."""
    severity: str
    """`drift` (HSMs differ), `attributes` (only attributes differ), `unseen` (not checked) or `note`."""
    level: str
    """The level of evidence that it comes from: control, host or login."""
    grade: str
    """reported, or inferred from counts."""
    repair: str | None
    """The command that repairs it; null if there is none."""
    headline: str
    """What is wrong and where, as a sentence."""
    cause: str | None
    """For a key: missing, lost, half deleted, different, attributes, sharing or being copied; else lasting gap."""
    hsms: tuple[str, ...]
    """The HSMs that have the problem; empty if they cannot be named."""
    candidates: tuple[str, ...]
    """Other HSMs that may have the problem."""
    certainty: str
    """How well the HSM is known: certain, probable, candidates or unknown."""
    since: datetime | None
    """The earliest time at which the problem is known to have existed."""
    effect: str | None
    """What the problem means for applications."""
    references: tuple[str, ...]
    """The key references; two for a key pair."""
    evidence: tuple[Clue, ...]
    """The facts that lead to the finding, each with its source."""
    next_steps: tuple[NextStep, ...]
    caution: str | None
    """What must not be done."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoverageDocument:
    """The result of a check of a real cluster."""

    cluster_id: str
    verdict: str
    exit: int
    """The exit code, which includes what the options require."""
    scope: str
    """How much the check could see."""
    full_scope: bool
    levels: tuple[str, ...]
    """The levels of evidence that were used."""
    host: str | None
    """The client host that was asked."""
    active: int
    """The number of ACTIVE HSMs."""
    connected: int | None
    """The number of HSMs that the client host is connected to; null if no host answered."""
    users: int | None
    """The number of users; null if they were not listed."""
    keys: int | None
    """The number of listed keys; null if no crypto user listed any."""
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
    skipped_hosts: tuple[str, ...]
    """A sentence about each client host that was tried before `host` and could not be used."""
    skipped_host_steps: tuple[str, ...]
    """What to do about those hosts, each step once."""
    as_users: tuple[str, ...]
    """The crypto users that listed keys."""
    key_scope: KeyScope | None
    """Whose keys were listed, and whose were not; null if no crypto user listed any."""
    compared: tuple[ComparedItem, ...]
    """What was found to agree, and what could not be checked."""
    hsms: tuple[HsmCounts, ...]
    gone_keys: tuple[str, ...] = ()
    """The keys that an earlier check listed and no HSM has, while their deletion is neither confirmed nor ruled out."""
    working_hsms_agree: str | None = None
    """A sentence, if the HSMs that work agree, and only a failed one keeps the check from passing."""


def coverage_document(result: EvidenceResult, aws_requests: int) -> CoverageDocument:
    """Return the document of a cluster's evidence."""
    report = result.report
    evidence = report.evidence
    skipped_hosts = evidence.skipped_hosts if evidence.host else ()
    return CoverageDocument(
        cluster_id=evidence.cluster_id,
        verdict=report.verdict,
        exit=result.exit_code,
        scope=report.scope,
        full_scope=report.full_scope,
        levels=tuple(source for source in EvidenceLevel if source in result.levels),
        host=evidence.host or None,
        active=len(evidence.active),
        connected=evidence.connected,
        users=_length(evidence.users),
        keys=_length(evidence.keys),
        counts=evidence.counts,
        smallest_gap=report.smallest_gap,
        aws_requests=aws_requests,
        findings=tuple(map(_row, report.findings)),
        says=report.headline,
        checked=report.checked,
        not_checked=report.not_checked or None,
        skipped_hosts=tuple(host.says for host in skipped_hosts),
        skipped_host_steps=tuple(dict.fromkeys(host.fix for host in skipped_hosts)),
        as_users=evidence.as_users,
        key_scope=evidence.key_scope,
        compared=report.compared,
        hsms=report.hsms,
        gone_keys=report.gone_keys,
        working_hsms_agree=report.agreement or None,
    )


def _length(listing: Sized | None) -> int | None:
    if listing is None:
        return None
    return len(listing)


def _row(finding: SyncFinding) -> EvidenceRow:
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


def coverage_lines(coverage: CoverageDocument, page: Page) -> Iterator[str]:
    """Yield the result as text."""
    has_passed = coverage.verdict in (SyncVerdict.NO_DIFFERENCE_SEEN, SyncVerdict.PARKED)
    if has_passed:
        not_checked = coverage.not_checked if page.wide else unchecked_keys_note(coverage)
        yield f"{SyncVerdict(coverage.verdict).mark.glyph} {coverage.says}. {not_checked or ''}".strip()
    yield from coverage_problem_lines(coverage, page)
    if not has_passed:
        yield ""
        checked = coverage.checked if page.wide else unchecked_keys_note(coverage)
        yield f"{coverage.verdict.capitalize()}. {checked}".strip()
        if not page.wide and has_evidence(coverage):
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
        yield (
            f"{coverage.scope}; {pluralize(coverage.aws_requests, 'AWS request')}; as reported by AWS and cloudhsm-cli"
        )


def coverage_problem_lines(coverage: CoverageDocument, page: Page, *, is_brief: bool = False) -> Iterator[str]:
    """Yield the findings, the keys that are gone, and the client hosts that were skipped, with their next steps."""
    if coverage.working_hsms_agree:
        yield f"{Mark.REPORTED.glyph} {page.clusters.short(coverage.cluster_id)}: {coverage.working_hsms_agree}"
    yield from problem_lines(_problems(coverage, page, is_brief=is_brief))
    if gone := gone_keys_sentence(coverage.gone_keys):
        yield f"{Mark.UNPROVEN.glyph} {page.clusters.short(coverage.cluster_id)}: {gone}"
    yield from (
        f"{Mark.ATTENTION.glyph} Skipped a client host: {says}; used {coverage.host}" for says in coverage.skipped_hosts
    )
    for step in coverage.skipped_host_steps:
        yield from advice_lines("  next: ", step)


def has_evidence(coverage: CoverageDocument) -> bool:
    """Return whether a finding has evidence or steps, so that `-o wide` shows more."""
    return any(row.evidence or row.next_steps for row in coverage.findings)


def unchecked_keys_note(coverage: CoverageDocument) -> str:
    """Return one sentence on which keys were not listed; empty if there is nothing to add."""
    scope = coverage.key_scope
    if scope is None or scope.complete or not scope.unlisted:
        return first_sentence(coverage.not_checked or "")
    reported_users = {row.name for row in coverage.findings}
    users = [
        unlisted_user.user
        for unlisted_user in scope.unlisted or ()
        if not (unlisted_user.has_failed and unlisted_user.user in reported_users)
    ]
    if not users:
        return ""
    treatment = "only counted" if all(hsm.keys is not None for hsm in coverage.hsms) else "not checked"
    return f"The keys of {owner_names(users)} were {treatment}."


def count_cell(count: int | None) -> str:
    """Format a number for a table, or a dash if it is unknown."""
    if count is None:
        return "–"
    return f"{count:,}"


def _problems(coverage: CoverageDocument, page: Page, *, is_brief: bool) -> Iterator[ProblemText]:
    """Yield the text of each finding."""
    rows_by_group: dict[Hashable, list[EvidenceRow]] = {}
    for row in coverage.findings:
        group: Hashable = row
        if row.kind == EvidenceKind.KEY and row.cause in (MISSING, LOST) and not page.wide:
            group = (row.severity, row.hsms, row.candidates, row.certainty)
        rows_by_group.setdefault(group, []).append(row)
    headlines = dict.fromkeys(rows[0].headline for rows in rows_by_group.values())
    explained_headlines = list(headlines)[:_MOST_EXPLAINED]
    for row, *further_rows in rows_by_group.values():
        notes = [further_keys_note([further_row.name for further_row in further_rows])]
        if page.wide:
            notes += all_notes(row.evidence, row.effect, row.caution, row.next_steps)
        elif row.headline in explained_headlines and row.severity != SyncSeverity.NOTE:
            notes.append(_partial_counts_note(row, coverage))
            notes.append(short_note(row.effect, row.caution))
        yield ProblemText(
            mark=SyncSeverity(row.severity).mark,
            places=(page.clusters.short(coverage.cluster_id),),
            says=row.headline + _time_note(row, page),
            notes=tuple(notes),
            steps=current_steps(row.next_steps, wide=page.wide, is_brief=is_brief) or (Fix(says=row.repair or ""),),
        )


def _partial_counts_note(row: EvidenceRow, coverage: CoverageDocument) -> str:
    """Return a note with the differing key counts, if a key's finding names no HSM and an HSM has no count.

    The missing count may be the reason why the HSM could not be named.
    """
    counts = coverage.counts.get(KEY_METRIC, {})
    is_unlocated_key = row.kind == EvidenceKind.KEY and not row.hsms
    if is_unlocated_key and len(counts) < coverage.active and len(set(counts.values())) > 1:
        return f"Not every HSM has a key count. The others have {describe_counts(counts)}."
    return ""


def _time_note(row: EvidenceRow, page: Page) -> str:
    if row.since and page.wide:
        return f" (since {format_minute(row.since)})"
    return duration_note(row.since, page.now)


def _one_line(row: EvidenceRow) -> str:
    """Format a finding for the monitoring line: its headline, since when, and the next command."""
    line = row.headline
    if row.since:
        line += f", since {format_minute(row.since)}"
    command = next((step.command for step in row.next_steps if step.command and not step.done), row.repair)
    if command:
        line += f", next: {command}"
    return line


def coverage_check(coverage: CoverageDocument) -> MonitoringResult:
    """Return the result for a monitoring system."""
    first_findings = "; ".join(map(_one_line, coverage.findings[:5]))
    severities = {
        "drift": NagiosState.CRITICAL,
        "attributes": NagiosState.WARNING,
        "unseen": NagiosState.UNKNOWN,
        "note": NagiosState.OK,
    }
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
    says = f"{coverage.says}. {coverage.checked} {gone_keys_sentence(coverage.gone_keys)}".rstrip()
    if first_findings:
        says = f"{coverage.verdict}: " + ". ".join(filter(None, (coverage.working_hsms_agree, first_findings)))
    check = MonitoringResult(level=SyncVerdict(coverage.verdict).level, says=says, figures=figures, cases=cases)
    return check.with_exit_code(coverage.exit)


COVERAGE: View[CoverageDocument] = View(
    schema="sync.coverage@1",
    document=CoverageDocument,
    lines=coverage_lines,
    names=lambda coverage: dict.fromkeys(row.name for row in coverage.findings),
    items=lambda coverage: coverage.findings,
    check=coverage_check,
)
