"""`sync check` of a real cluster: AWS's counts, the report of a client host, and the keys that a crypto user sees."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.fanout import within
from hsmctl.base.fix import Fix
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.text_format import counted
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import ended_after
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.sync.check_sources import compares_tokens, has_evidence
from hsmctl.sync.cluster_check import ClusterChecks
from hsmctl.sync.rules.cluster_evidence import Clue, CoverageFinding, EvidenceLevel, EvidenceSeverity, NextStep, minute
from hsmctl.sync.rules.cluster_verdict import ComparedItem, CoverageReport, HsmCounts
from hsmctl.sync.rules.comparison import SyncVerdict

LAB_NODE = "lab-node"
MOST_SECONDS = 180.0
"""The time limit if none is typed."""
_EXPLAINED = 3
"""How many findings are shown with their evidence and steps, unless the output is wide."""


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
    """For a key: missing, lost, half deleted, different, attributes or sharing."""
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
    """The latest CloudWatch values by metric and HSM."""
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


def levels(context: Context, wanted: EvidenceOptions, cluster: str | None) -> frozenset[EvidenceLevel]:
    """The levels of evidence to use; none if replicas are compared one by one.

    To its clients a cluster is one replica, so it is checked by these levels unless there are several tokens to
    compare. A lab is checked in the same way. Its HSMs can also be read one by one, which shows whether the evidence
    was right.

    Raises:
        UsageError: the options do not fit together.
    """
    if wanted.via == LAB_NODE and context.kind is not ContextKind.LAB:
        raise UsageError("--via lab-node", "only the lab's HSMs can be read individually", "--via login")
    if wanted.via in tuple(EvidenceLevel):
        if wanted.replicas:
            why = "the HSMs of a real cluster cannot be read individually"
            raise UsageError(
                f"--via {wanted.via}",
                why,
                "leave out --replica, --deep, --require, --min-copies and the baseline options",
            )
        return frozenset(list(EvidenceLevel)[: list(EvidenceLevel).index(EvidenceLevel(str(wanted.via))) + 1])
    if wants_evidence(context, wanted) and not compares_tokens(context, cluster):
        return frozenset(EvidenceLevel)
    return frozenset()


def wants_evidence(context: Context, wanted: EvidenceOptions) -> bool:
    """Whether the cluster's own evidence is read because no option chooses anything else."""
    return wanted.via is None and not wanted.replicas and has_evidence(context)


def check_evidence(
    session: Session,
    cluster: str | None,
    asked: frozenset[EvidenceLevel],
    wanted: EvidenceOptions,
    seconds: float | None,
    warnings: tuple[str, ...] = (),
) -> int:
    """Check a real cluster, print the result and return the exit code."""
    found, report = checked_cluster(session, cluster, asked, wanted.client, seconds)
    code = report.exit_code
    if wanted.full_scope and not report.full_scope and code is ExitCode.OK:
        code = ExitCode.PARTIAL
    return session.show(
        COVERAGE, coverage_document(report, asked, session), region=found.region, warnings=warnings, code=code
    )


def checked_cluster(
    session: Session, cluster: str | None, asked: frozenset[EvidenceLevel], client: str | None, seconds: float | None
) -> tuple[Cluster, CoverageReport]:
    """Check a real cluster and record the result.

    Without `seconds` the limit allows for typing a password and for a client host that lists many keys.

    Raises:
        Unreachable: no answer within the time limit.
    """
    connection = session.connection
    if seconds is None:
        with ended_after(MOST_SECONDS):
            found = find_cluster(session, cluster)
            return found, connection.use(ClusterChecks).check_and_record(found, asked, client)
    until = connection.clock.monotonic() + seconds - session.age()
    found = within(lambda: find_cluster(session, cluster), "the cluster", clock=connection.clock, deadline=until)
    return found, connection.use(ClusterChecks).check_and_record(found, asked, client, until)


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
        users=None if evidence.users is None else len(evidence.users),
        keys=None if evidence.keys is None else len(evidence.keys),
        counts=evidence.counts,
        aws_requests=session.connection.aws.requests,
        findings=tuple(_row(each, session.context_options()) for each in report.findings),
        says=report.headline,
        checked=report.checked,
        not_checked=report.not_checked or None,
        as_users=evidence.as_users,
        compared=report.compared,
        hsms=report.hsms,
    )


def _row(finding: CoverageFinding, options: str) -> EvidenceRow:
    def in_context(command: str) -> str:
        return str(Fix.of_hint(command).in_context(options))

    return EvidenceRow(
        kind=finding.kind,
        name=finding.name,
        says=finding.says,
        severity=finding.severity,
        level=finding.source,
        grade=finding.grade,
        repair=in_context(finding.repair) or None,
        headline=finding.sentence,
        cause=finding.cause or None,
        hsms=finding.hsms,
        candidates=finding.candidates,
        certainty=finding.certainty,
        since=finding.since,
        effect=finding.effect or None,
        references=finding.references,
        evidence=finding.clues,
        next_steps=tuple(replace(each, command=in_context(each.command)) for each in finding.steps),
        caution=finding.caution or None,
    )


def coverage_lines(found: Coverage, page: Page) -> Iterator[str]:
    """The result as text."""
    if found.verdict == SyncVerdict.NO_DIFFERENCE_SEEN:
        yield f"{SyncVerdict(found.verdict).mark.glyph} {found.says}. {found.not_checked or ''}".strip()
    for number, row in enumerate(found.findings):
        yield f"{EvidenceSeverity(row.severity).mark.glyph} {row.headline}"
        if page.wide or (number < _EXPLAINED and row.severity != EvidenceSeverity.NOTE):
            yield from _explanation(row)
    if found.verdict != SyncVerdict.NO_DIFFERENCE_SEEN:
        yield ""
        more = " -o wide explains every problem." if found.findings[_EXPLAINED:] and not page.wide else ""
        yield f"{found.verdict.capitalize()}. {found.checked}{more}"
    if page.wide:
        columns: tuple[Column[HsmCounts], ...] = (
            Column(title="HSM", cell=lambda row: row.hsm_id),
            Column(title="AZ", cell=lambda row: row.zone),
            Column(title="KEYS", cell=lambda row: "–" if row.keys is None else f"{row.keys:,}", right=True),
            Column(title="USERS", cell=lambda row: "–" if row.users is None else f"{row.users:,}", right=True),
        )
        yield ""
        yield from table(columns, found.hsms, wide=True, width=page.width)
        yield f"{found.scope}; {counted(found.aws_requests, 'AWS request')}; as reported by AWS and cloudhsm-cli"


def _explanation(row: EvidenceRow) -> Iterator[str]:
    """Since when, the effect, the evidence and the next steps."""
    steps = [
        f"{each.title}{' (done)' if each.done else ''}{':' if each.command else '.'} {each.command or each.says}"
        for each in row.next_steps
    ]
    parts = {
        "Since": [f"{minute(row.since)} or earlier"] if row.since else [],
        "Effect": [row.effect] if row.effect else [],
        "Evidence": [f"{each.says} ({each.source})" for each in row.evidence],
        "Next": steps or ([row.repair] if row.repair else []),
        "Caution": [row.caution] if row.caution else [],
    }
    for title, lines in parts.items():
        yield from (f"  {'' if number else title:<10}{line}" for number, line in enumerate(lines))


def _one_line(row: EvidenceRow) -> str:
    command = next((each.command for each in row.next_steps if each.command and not each.done), row.repair)
    return (
        row.headline + (f", since {minute(row.since)}" if row.since else "") + (f", next: {command}" if command else "")
    )


def coverage_check(found: Coverage) -> Check:
    """The result for a monitoring system."""
    named = "; ".join(map(_one_line, found.findings[:5]))
    severities = {"drift": Level.CRITICAL, "attributes": Level.WARNING, "unseen": Level.UNKNOWN, "note": Level.OK}
    cases = [
        Case(
            labels={"kind": row.kind, "name": row.name, "says": row.says},
            level=severities[row.severity],
            says=_one_line(row),
        )
        for row in found.findings
    ]
    figures = {"active": found.active, "findings": len(found.findings)}
    figures |= {} if found.keys is None else {"keys": found.keys}
    says = f"{found.verdict}: {named}" if named else f"{found.says}. {found.checked}"
    return Check(level=SyncVerdict(found.verdict).level, says=says, figures=figures, cases=cases)


COVERAGE: View[Coverage] = View(
    schema="sync.coverage@1",
    document=Coverage,
    lines=coverage_lines,
    names=lambda found: dict.fromkeys(row.name for row in found.findings),
    items=lambda found: found.findings,
    check=coverage_check,
)
