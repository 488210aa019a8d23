"""Findings about keys, users and policies: from the cluster's own evidence, and from what earlier commands stored."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Grade, Ok
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import brief as shortened
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.host.rules.user import Trouble
from hsmctl.state.rules.past_check import ADDRESSES, KEYS, POLICIES, PROBE, USERS, KnownProblem
from hsmctl.status.rules.facts import Facts, LastCheck
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic, age
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    KEY_METRIC,
    LASTING_GAP,
    USER_METRIC,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING, is_newer_than_gap
from hsmctl.sync.rules.known_problems import CLIENT, RECENT, gaps_of, is_itemized, seen_in, stored_finding
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.hsm_limits import limits

LAST_CHECK = "sync check"
"""What the finding about the last sync check is about."""
_ABSENT = (MISSING, LOST, HALF_DELETED)
_TOPICS = {USERS: StatusTopic.USERS, POLICIES: StatusTopic.USERS, KEYS: StatusTopic.KEYS}
"""The topic of a stored problem, by the first word of its subject."""


def of_coverage(facts: Facts, stored: Sequence[Problem], report: CoverageReport) -> Iterator[Problem]:
    """Findings from the cluster's own evidence, except counts that the stored problems explain."""
    evidence = report.evidence
    for finding in report.findings:
        if finding.name in evidence.moving or finding.kind is EvidenceKind.HSM:
            continue  # its state or its health says so already
        if not _counts_are_explained(finding, report, stored):
            yield _of_finding(finding, facts)
    yield from _of_equal_counts(facts.cluster, report)


def _counts_are_explained(finding: CoverageFinding, report: CoverageReport, stored: Sequence[Problem]) -> bool:
    """Whether counts differ by no more than the keys or users that are known to be missing."""
    is_new_gap_of_users = finding.name == USER_METRIC and finding.severity is EvidenceSeverity.NOTE
    if finding.kind is not EvidenceKind.COUNT or not (finding.hsms or is_new_gap_of_users):
        return False
    counts = report.evidence.counts.get(finding.name, {}).values()
    gap = max(counts, default=0) - min(counts, default=0)
    if finding.name == USER_METRIC:
        return gap <= sum(Trouble.COVERAGE in problem.details.troubles for problem in stored if problem.details)
    if finding.cause == LASTING_GAP:
        gap = max(report.key_trend.lasting[hsm_id].size for hsm_id in finding.hsms)
    return gap <= sum(_absent_keys(problem, finding) for problem in stored)


def _absent_keys(problem: Problem, gap: CoverageFinding) -> int:
    """How many keys of a gap a stored problem accounts for. A key that is newer than a lasting gap is not its cause."""
    key = problem.details
    if key is None or not (key.cause in _ABSENT or problem.cause is Cause.COPYING):
        return 0
    if gap.cause == LASTING_GAP and gap.since and is_newer_than_gap(key.made_after, gap.since):
        return 0
    return len(key.references) or 1


def _of_finding(finding: CoverageFinding, facts: Facts, at: datetime | None = None) -> Problem:
    """A finding of a sync check as a problem; `at` is when an earlier check saw it."""
    finding = finding.with_hold(held=facts.is_held)
    topic = _topic_of(finding)
    cause = _cause_of(finding)
    severity = StatusSeverity.of(finding.severity)
    if cause in (Cause.CHANGING, Cause.COPYING):
        severity = StatusSeverity.PENDING
    brief = str(finding.kind)
    if finding.severity is EvidenceSeverity.DRIFT:
        brief = f"{topic} differ"
    elif cause is Cause.COPYING:
        brief = "new key"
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
    if finding.cause == COPYING:
        return Cause.COPYING
    if finding.cause == LASTING_GAP:
        return Cause.LASTING_GAP
    if finding.severity is EvidenceSeverity.NOTE:
        # Counts differ for a while after a key was created. The other note is about too few approvers.
        return Cause.CHANGING if finding.kind is EvidenceKind.COUNT else Cause.TOO_FEW
    if finding.cause in (MISSING, LOST):
        return Cause.MISSING
    return Cause.DIFFERS


def _of_equal_counts(cluster: Cluster, report: CoverageReport) -> Iterator[Problem]:
    """Equal counts support only the grade inferred."""
    evidence = report.evidence
    if not evidence.active or evidence.failures:
        return
    keys = _common_count(evidence, KEY_METRIC)
    if report.gap_limit:
        yield from _of_changing_counts(report)
    elif keys is not None and not report.key_trend.lasting:
        yield _of_count(StatusTopic.KEYS, KEY_METRIC, keys, "token keys", evidence)
    free_users = _common_count(evidence, USER_METRIC)
    if free_users is not None:
        yield _of_count(StatusTopic.USERS, USER_METRIC, limits(cluster.hsm_type).users - free_users, "users", evidence)


def _of_changing_counts(report: CoverageReport) -> Iterator[Problem]:
    """Key counts that never agree exactly, and what they cannot show."""
    if any(finding.name == KEY_METRIC for finding in report.findings):
        return
    keys = max(report.evidence.counts[KEY_METRIC].values())
    problem = _of_count(StatusTopic.KEYS, KEY_METRIC, keys, "token keys", report.evidence)
    yield replace(problem, says=f"about {problem.says}. {report.gap_limit.removesuffix('.')}")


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
    if last.passed:
        yield finding
    elif is_itemized(last.at, facts.stored_problems):
        says = "last sync check: failed; its problems stay listed until they are fixed"
        if last.verdict == SyncVerdict.INCOMPLETE:
            says = "last sync check: incomplete; what it found is listed for as long as it matters"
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
    elif last.found_only_new_keys and facts.at - last.at < SETTLED:
        yield replace(finding, severity=StatusSeverity.PENDING, cause=Cause.COPYING, brief="new key", fix=check_again)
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
        finding = stored_finding(stored)
        is_absent_key = finding is not None and finding.cause in _ABSENT  # it stays until a check has seen it again
        if stored.subject in subjects_seen_now or (facts.at - stored.at > RECENT and not is_absent_key):
            continue
        if finding is None:
            yield _of_sentence(stored, facts)
        elif finding.identity not in listed:
            listed.add(finding.identity)
            if finding.cause == COPYING:
                yield from _of_earlier_copy(finding, facts, stored.at)
            else:
                yield _of_finding(finding, facts, stored.at)


def _of_earlier_copy(finding: CoverageFinding, facts: Facts, at: datetime) -> Iterator[Problem]:
    """A key that was being copied at an earlier check. Once it is no longer new, nobody knows whether it arrived."""
    if isinstance(facts.coverage, Ok) and _are_equal_after(facts.coverage.value, at):
        return
    problem = _of_finding(finding, facts, at)
    if finding.made_after and facts.at - finding.made_after < SETTLED:
        yield problem
        return
    yield replace(
        problem,
        severity=StatusSeverity.UNKNOWN,
        cause=Cause.NOT_SEEN,
        brief="not checked",
        says=f"Key {shortened(finding.name)} was new and not yet on every HSM at the last check",
    )


def _are_equal_after(report: CoverageReport, at: datetime) -> bool:
    """Whether counts from after this time agree, and would show a single key."""
    is_later = all(counts.at and counts.at > at for counts in report.hsms)
    return is_later and report.smallest_gap == 1 and _common_count(report.evidence, KEY_METRIC) is not None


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
