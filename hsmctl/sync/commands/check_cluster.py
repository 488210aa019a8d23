"""`sync check` of a real cluster: AWS's counts, the report of a client host, and the keys that a crypto user sees."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.fanout import within
from hsmctl.base.marks import VERDICTS, Mark
from hsmctl.base.settings import ContextKind
from hsmctl.base.text_format import counted
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import ended_after
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.sync.cluster_check import ClusterChecks
from hsmctl.sync.rules.cluster_evidence import CoverageFinding, EvidenceLevel, EvidenceSeverity
from hsmctl.sync.rules.cluster_verdict import CoverageReport, CoverageVerdict, words

LAB_NODE = "lab-node"
_MOST_SECONDS = 180.0
"""The time limit if none is typed."""
EVIDENCE_MARKS = {
    EvidenceSeverity.DRIFT: Mark.BAD,
    EvidenceSeverity.ATTRIBUTES: Mark.ATTRIBUTES,
    EvidenceSeverity.UNSEEN: Mark.UNREADABLE,
    EvidenceSeverity.NOTE: Mark.ATTENTION,
}
_LEVELS = {
    CoverageVerdict.NOT_IN_SYNC: Level.CRITICAL,
    CoverageVerdict.ATTRIBUTES_DIFFER: Level.WARNING,
    CoverageVerdict.INCOMPLETE: Level.WARNING,
    CoverageVerdict.UNKNOWN: Level.UNKNOWN,
    CoverageVerdict.NO_DIFFERENCE_SEEN: Level.OK,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceRow:
    """One finding: something is wrong, or could not be seen."""

    kind: str
    """connection, hsm, user, key, quorum, trust anchor, count or audit log."""
    name: str
    says: str
    severity: str
    """drift, attributes, unseen or note."""
    level: str
    """The level of evidence that it comes from: control, host or login."""
    grade: str
    """reported, or inferred from counts."""
    repair: str | None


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


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceOptions:
    """The options of a check of a real cluster."""

    via: str | None = None
    """The highest level of evidence: control, host or login; lab-node reads the lab's HSMs one by one."""
    client: str | None = None
    full_scope: bool = False
    replicas: bool = False
    """Whether an option was given that needs replicas."""


def levels(session: Session, wanted: EvidenceOptions) -> frozenset[EvidenceLevel]:
    """The levels of evidence to use; none if replicas are compared one by one.

    To its clients a cluster is one replica, so it is checked by these levels unless the context has tokens. A lab is
    checked in the same way. Its HSMs can also be read one by one, which shows whether the evidence was right.

    Raises:
        UsageError: the options do not fit together.
    """
    context = session.connection.context
    if wanted.via == LAB_NODE and context.kind is not ContextKind.LAB:
        raise UsageError("--via lab-node", "only the HSMs of a lab can be read one by one", "--via login")
    if wanted.via in tuple(EvidenceLevel):
        if wanted.replicas:
            why = "the HSMs of a real cluster cannot be read one by one"
            raise UsageError(
                f"--via {wanted.via}",
                why,
                "leave out --replica, --deep, --require, --min-copies and the baseline options",
            )
        return frozenset(list(EvidenceLevel)[: list(EvidenceLevel).index(EvidenceLevel(str(wanted.via))) + 1])
    alone = wanted.via is None and not context.tokens and not wanted.replicas
    return frozenset(EvidenceLevel) if alone and (context.clients or context.clusters) else frozenset()


def check_evidence(
    session: Session,
    cluster: str | None,
    asked: frozenset[EvidenceLevel],
    wanted: EvidenceOptions,
    seconds: float | None,
) -> int:
    """Check a real cluster, print the result and return the exit code.

    Without `seconds` the limit allows for typing a password and for a client host that lists many keys.

    Raises:
        Unreachable: no answer within the time limit.
    """
    connection = session.connection
    if seconds is None:
        with ended_after(_MOST_SECONDS):
            found = find_cluster(session, cluster)
            report = connection.use(ClusterChecks).check_and_record(found, asked, wanted.client)
    else:
        until = connection.clock.monotonic() + seconds - session.age()
        found = within(lambda: find_cluster(session, cluster), "the cluster", clock=connection.clock, deadline=until)
        report = connection.use(ClusterChecks).check_and_record(found, asked, wanted.client, until)
    code = report.exit_code
    if wanted.full_scope and not report.full_scope and code is ExitCode.OK:
        code = ExitCode.PARTIAL
    return session.show(COVERAGE, _document(report, asked, connection.aws.requests), region=found.region, code=code)


def find_cluster(session: Session, cluster: str | None) -> Cluster:
    """The named or the only cluster, after a check of the account."""
    session.check_account(cluster)
    return session.connection.account.only(cluster)


def _document(report: CoverageReport, levels: frozenset[EvidenceLevel], requests: int) -> Coverage:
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
        aws_requests=requests,
        findings=tuple(map(_row, report.findings)),
    )


def _row(finding: CoverageFinding) -> EvidenceRow:
    return EvidenceRow(
        kind=finding.kind,
        name=finding.name,
        says=finding.says,
        severity=finding.severity,
        level=finding.source,
        grade=finding.grade,
        repair=finding.repair or None,
    )


def _lines(found: Coverage, page: Page) -> Iterator[str]:
    yield f"{VERDICTS[found.verdict].glyph} {_says(found)}"
    yield f"  {found.scope}"
    yield f"  {counted(found.aws_requests, 'AWS request')}"
    columns: tuple[Column[EvidenceRow], ...] = (
        Column(title="", cell=lambda row: EVIDENCE_MARKS[EvidenceSeverity(row.severity)].glyph),
        Column(title="WHAT", cell=lambda row: row.kind),
        Column(title="NAME", cell=lambda row: row.name, shrinks=True),
        Column(title="FOUND", cell=lambda row: row.says),
        Column(title="BY", cell=lambda row: row.level),
        Column(title="GRADE", cell=lambda row: row.grade),
    )
    if found.findings:
        yield ""
        yield from table(columns, found.findings, wide=page.wide, width=page.width)
        yield from dict.fromkeys(f"repair: {row.repair}" for row in found.findings if row.repair)


def _says(found: Coverage) -> str:
    partial = found.keys is not None and not found.full_scope
    return words(found.verdict, [row.severity for row in found.findings], partial=partial)


def _verdict(found: Coverage) -> Check:
    named = ", ".join(f"{row.kind} {row.name} {row.says}" for row in found.findings[:5])
    severities = {"drift": Level.CRITICAL, "attributes": Level.WARNING, "unseen": Level.UNKNOWN, "note": Level.OK}
    cases = [
        Case(
            labels={"kind": row.kind, "name": row.name, "says": row.says}, level=severities[row.severity], says=row.says
        )
        for row in found.findings
    ]
    figures = {"active": found.active, "findings": len(found.findings)}
    figures |= {} if found.keys is None else {"keys": found.keys}
    says = f"{_says(found)}: {named}" if named else f"{_says(found)}; {found.scope}"
    return Check(level=_LEVELS[CoverageVerdict(found.verdict)], says=says, figures=figures, cases=cases)


COVERAGE: View[Coverage] = View(
    schema="sync.coverage@1",
    document=Coverage,
    lines=_lines,
    names=lambda found: dict.fromkeys(row.name for row in found.findings),
    items=lambda found: found.findings,
    check=_verdict,
)
