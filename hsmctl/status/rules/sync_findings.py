"""Findings about keys, users and policies: from the cluster's own evidence, and from what earlier commands stored."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Grade, Ok
from hsmctl.base.fix import Fix
from hsmctl.host.rules.user import Trouble
from hsmctl.state.rules.past_check import ADDRESSES, KEYS, POLICIES, PROBE, USERS, KnownProblem
from hsmctl.status.rules.facts import Facts, LastCheck
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic, age
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    USER_METRIC,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING
from hsmctl.sync.rules.known_problems import CLIENT, RECENT, gaps_of, is_itemized, seen_in, stored_finding
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.hsm_limits import limits

LAST_CHECK = "sync check"
"""What the finding about the last sync check is about."""
_TOPICS = {USERS: StatusTopic.USERS, POLICIES: StatusTopic.USERS, KEYS: StatusTopic.KEYS}
"""The topic of a stored problem, by the first word of its subject."""


def of_coverage(facts: Facts, stored: Sequence[Problem], report: CoverageReport) -> Iterator[Problem]:
    """Findings from the cluster's own evidence, except counts that the stored problems explain."""
    evidence = report.evidence
    for finding in report.findings:
        if finding.name in evidence.moving or finding.kind is EvidenceKind.HSM:
            continue  # its state or its health says so already
        if not _counts_are_explained(finding, evidence, stored):
            yield _of_finding(finding, facts)
    yield from _of_equal_counts(facts.cluster, evidence)


def _counts_are_explained(finding: CoverageFinding, evidence: ClusterEvidence, stored: Sequence[Problem]) -> bool:
    """Whether counts differ by no more than the keys or users that are known to be missing."""
    if finding.kind is not EvidenceKind.COUNT or not finding.hsms:
        return False
    earlier = [problem.details for problem in stored if problem.details]
    if finding.name == KEY_METRIC:
        absent = sum(len(key.references) or 1 for key in earlier if key.cause in (MISSING, LOST, HALF_DELETED))
    else:
        absent = sum(Trouble.COVERAGE in user.troubles for user in earlier)
    counts = evidence.counts[finding.name].values()
    return max(counts) - min(counts) <= absent


def _of_finding(finding: CoverageFinding, facts: Facts, at: datetime | None = None) -> Problem:
    """A finding of a sync check as a problem; `at` is when an earlier check saw it."""
    finding = finding.with_hold(held=facts.is_held)
    topic = _topic_of(finding)
    cause = _cause_of(finding)
    severity = StatusSeverity.of(finding.severity)
    if cause is Cause.CHANGING:
        severity = StatusSeverity.PENDING
    brief = str(finding.kind)
    if finding.severity is EvidenceSeverity.DRIFT:
        brief = f"{topic} differ"
    client = finding.name if cause is Cause.NOT_CONNECTED else ""
    return Problem(
        topic=topic,
        severity=severity,
        cause=cause,
        brief=brief,
        says=finding.sentence,
        about=finding.name,
        part=finding.identity,
        hsms=finding.hsms,
        client=client,
        grade=finding.grade,
        at=at,
        fix=finding.fix,
        details=finding,
    )


def _topic_of(finding: CoverageFinding) -> StatusTopic:
    if finding.kind in (EvidenceKind.USER, EvidenceKind.QUORUM, EvidenceKind.ANCHOR) or finding.name == USER_METRIC:
        return StatusTopic.USERS
    return StatusTopic.KEYS


def _cause_of(finding: CoverageFinding) -> Cause:
    if finding.kind is EvidenceKind.CONNECTION and finding.source is not EvidenceLevel.CONTROL:
        return Cause.LOGIN_REFUSED if finding.listed_by else Cause.NOT_CONNECTED
    if finding.severity is EvidenceSeverity.UNSEEN:
        return Cause.NOT_SEEN
    if finding.severity is EvidenceSeverity.NOTE:
        # Counts differ for a while after a key was created. The other note is about too few approvers.
        return Cause.CHANGING if finding.kind is EvidenceKind.COUNT else Cause.TOO_FEW
    if finding.cause in (MISSING, LOST):
        return Cause.MISSING
    return Cause.DIFFERS


def _of_equal_counts(cluster: Cluster, evidence: ClusterEvidence) -> Iterator[Problem]:
    """Equal counts support only the grade inferred."""
    if not evidence.active or evidence.failures:
        return
    keys = _common_count(evidence, KEY_METRIC)
    if keys is not None:
        yield _of_count(StatusTopic.KEYS, KEY_METRIC, keys, "token keys", evidence)
    free_users = _common_count(evidence, USER_METRIC)
    if free_users is not None:
        yield _of_count(StatusTopic.USERS, USER_METRIC, limits(cluster.hsm_type).users - free_users, "users", evidence)


def _common_count(evidence: ClusterEvidence, metric: str) -> int | None:
    """The count that every active HSM reports; None if one is missing or differs."""
    counts = evidence.counts.get(metric, {})
    numbers = set(counts.values())
    if len(numbers) == 1 and set(evidence.active) <= set(counts):
        return numbers.pop()
    return None


def _of_count(topic: StatusTopic, metric: str, count: int, noun: str, evidence: ClusterEvidence) -> Problem:
    return Problem(
        topic=topic,
        severity=StatusSeverity.OK,
        brief=f"{count:,}",
        says=f"{count:,} {noun} on each of {len(evidence.counts[metric])} HSMs",
        about=metric,
        grade=Grade.INFERRED,
        figure=count,
    )


def of_last_check(facts: Facts, troubled_clients: set[str], last: LastCheck | None) -> Iterator[Problem]:
    """Result of the last sync check, with its age. It is no problem beside the problems that explain it."""
    if last is None:
        return
    finding = Problem(
        topic=StatusTopic.KEYS,
        severity=StatusSeverity.OK,
        brief=last.verdict,
        says=f"last sync check: {last.says}",
        about=LAST_CHECK,
        at=last.at,
        time=last.at,
    )
    check_again = Fix.run("sync", "check", facts.cluster.cluster_id)
    gaps = gaps_of(last.at, facts.stored_problems)
    open_gaps = [gap for gap in gaps if not _has_own_problem(gap, facts, troubled_clients)]
    if last.well:
        yield finding
    elif is_itemized(last.at, facts.stored_problems):
        says = "last sync check: failed; its problems stay listed until they are fixed"
        yield replace(finding, brief="checked", says=says)
    elif open_gaps:
        yield replace(
            finding,
            severity=StatusSeverity.UNKNOWN,
            cause=_cause_of(open_gaps[0]),
            brief="incomplete",
            says=f"last sync check: incomplete: {open_gaps[0].sentence}",
            fix=check_again,
            suggestion=open_gaps[0].fix,
        )
    elif gaps:
        says = "last sync check: incomplete; its cause is listed as a problem of its own"
        yield replace(finding, brief="checked", says=says)
    elif SyncVerdict(last.verdict).mark is StatusSeverity.UNKNOWN.mark:
        yield replace(finding, severity=StatusSeverity.UNKNOWN, cause=Cause.NOT_SEEN, fix=check_again)
    else:
        yield replace(finding, severity=StatusSeverity.CRITICAL, cause=Cause.CHECK_FAILED, fix=check_again)


def _has_own_problem(gap: CoverageFinding, facts: Facts, troubled_clients: set[str]) -> bool:
    """Whether what a check could not see is listed as a problem of its own now."""
    if gap.kind is EvidenceKind.HSM:
        return facts.is_unhealthy(gap.name)
    if gap.kind is EvidenceKind.CONNECTION and gap.name in troubled_clients:
        return True
    if not isinstance(facts.coverage, Ok):
        return False
    return any(finding.identity == gap.identity for finding in facts.coverage.value.findings)


def of_known_problems(facts: Facts, known_problems: Sequence[KnownProblem]) -> Iterator[Problem]:
    """What other commands found recently, each once, unless its subject was seen just now."""
    subjects_seen_now: set[str] = set()
    if isinstance(facts.coverage, Ok):
        subjects_seen_now = set(seen_in(facts.coverage.value))
    listed: set[Hashable] = set()
    for stored in sorted(known_problems, key=lambda stored: stored.at, reverse=True):
        if not stored.says or stored.kind in (ADDRESSES, PROBE):
            continue
        if facts.at - stored.at > RECENT or stored.subject in subjects_seen_now:
            continue
        finding = stored_finding(stored)
        if finding is None:
            yield _of_sentence(stored, facts)
        elif finding.identity not in listed:
            listed.add(finding.identity)
            yield _of_finding(finding, facts, stored.at)


def _of_sentence(stored: KnownProblem, facts: Facts) -> Problem:
    """A problem of which only the sentence was stored."""
    cluster_id = facts.cluster.cluster_id
    siblings = [other for other in facts.stored_problems if other.subject == stored.subject]
    problem = Problem(
        topic=_TOPICS.get(stored.kind, StatusTopic.REACH),
        severity=StatusSeverity.CRITICAL,
        cause=Cause.CHECK_FAILED,
        brief="unresolved",
        says=f"{stored.says} (unresolved, last seen {age(facts.at - min(stored.at, facts.at))} ago)",
        about=stored.subject,
        part=siblings.index(stored),
        at=stored.at,
        fix=Fix.run("sync", "check", cluster_id),
    )
    if stored.kind != CLIENT:
        return problem
    client = stored.subject.partition(" ")[2]
    fix = Fix.run("client", "check", client, "--cluster", cluster_id)
    return replace(problem, cause=Cause.CLIENT_SETUP, client=client, fix=fix)
