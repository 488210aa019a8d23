"""Findings about keys, users and policies: from the cluster's own evidence, and from what earlier commands stored."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import HsmState
from hsmctl.base.command import Command
from hsmctl.base.evidence import Grade, Ok, value_or
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import brief as shortened
from hsmctl.base.text_format import counted, duration, some
from hsmctl.cluster.rules.count_gaps import SETTLED, latest_together
from hsmctl.host.rules.user import Trouble
from hsmctl.state.rules.earlier_releases import UNFINISHED_VERDICTS
from hsmctl.state.rules.observation import Method, Topic
from hsmctl.state.rules.open_problems import OpenProblem, Standing
from hsmctl.status.rules.client_findings import check_fix
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.host_findings import follows_from_hosts
from hsmctl.status.rules.problem import Cause, Measurement, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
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
from hsmctl.sync.rules.evidence.stored_findings import from_details
from hsmctl.sync.rules.problem_findings import current_finding
from hsmctl.token.rules.hsm_limits import limits

LAST_CHECK = "sync check"
"""What the finding about the last sync check is about."""
_ABSENT = (MISSING, LOST, HALF_DELETED)
_TOPICS = {Topic.USERS: StatusTopic.USERS, Topic.POLICIES: StatusTopic.USERS, Topic.CLIENT: StatusTopic.REACH}


def of_coverage(facts: Facts, stored: Sequence[Problem], report: CoverageReport) -> Iterator[Problem]:
    """Yield the findings from the cluster's own evidence, except counts that the stored problems explain."""
    evidence = report.evidence
    partly_read = {
        problem.finding.name
        for problem in facts.open_problems
        if problem.found_in.scope.method is Method.READING
        and problem.found_in.verdict
        and not problem.found_in.scope.subjects
    }
    stored = [problem for problem in stored if problem.about not in partly_read]
    present_ids = {hsm.hsm_id for hsm in facts.cluster.hsms if hsm.state is not HsmState.DELETED}
    for finding in report.findings:
        if finding.name in evidence.moving or finding.kind is EvidenceKind.HSM:
            continue  # its state or its health says so already
        if finding.hsms and present_ids.isdisjoint(finding.hsms):
            continue  # they were removed after the evidence was read
        if not _counts_are_explained(finding, report, stored):
            yield _of_finding(finding)
    yield from _of_equal_counts(facts, report)


def _counts_are_explained(finding: CoverageFinding, report: CoverageReport, stored: Sequence[Problem]) -> bool:
    """Return whether counts differ by no more than the keys or users that are known to be missing."""
    is_new_gap_of_users = finding.name == USER_METRIC and finding.severity is EvidenceSeverity.NOTE
    if finding.kind is not EvidenceKind.COUNT or not (finding.hsms or is_new_gap_of_users):
        return False
    counts = report.evidence.counts.get(finding.name, {}).values()
    gap = max(counts, default=0) - min(counts, default=0)
    if finding.name == USER_METRIC:
        return gap <= sum(
            Trouble.COVERAGE in problem.sync_finding.troubles for problem in stored if problem.sync_finding
        )
    if finding.cause == LASTING_GAP:
        gap = max(report.key_trend.lasting[hsm_id].size for hsm_id in finding.hsms)
    return gap <= sum(_absent_keys(problem, finding) for problem in stored)


def _absent_keys(problem: Problem, gap: CoverageFinding) -> int:
    """Count the keys of a gap that a stored problem explains. A key newer than a lasting gap is not its cause."""
    key = problem.sync_finding
    if key is None or problem.severity is StatusSeverity.UNKNOWN:
        return 0
    if not (key.cause in _ABSENT or problem.cause is Cause.COPYING):
        return 0
    if gap.cause == LASTING_GAP and gap.since and is_newer_than_gap(key.made_after, gap.since):
        return 0
    return len(key.references) or 1


def _of_finding(finding: CoverageFinding, at: datetime | None = None) -> Problem:
    """Convert a finding of a sync check into a problem; `at` is when an earlier check saw it."""
    topic = _topic_of(finding)
    cause = _cause_of(finding)
    severity = StatusSeverity.of(finding.severity)
    if cause in (Cause.CHANGING, Cause.COPYING):
        severity = StatusSeverity.PENDING
    brief = str(finding.kind)
    if finding.cause == GONE:
        brief = f"{finding.kind} gone"
    elif finding.severity is EvidenceSeverity.DRIFT:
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
        discriminator=finding.identity,
        hsms=finding.hsms,
        client=client,
        grade=finding.grade,
        as_of=at,
        sync_finding=finding,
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
    if finding.cause in (MISSING, LOST, GONE):
        return Cause.MISSING
    return Cause.DIFFERS


def _of_equal_counts(facts: Facts, report: CoverageReport) -> Iterator[Problem]:
    """Report that the counts are equal, which supports only the grade inferred."""
    evidence = report.evidence
    if not evidence.active or evidence.failures:
        return
    keys = _common_count(facts, evidence, KEY_METRIC)
    if report.gap_limit:
        yield from _of_changing_counts(report)
    elif keys is not None and not report.key_trend.lasting:
        yield _of_count(StatusTopic.KEYS, KEY_METRIC, keys, "token keys", evidence)
    free_users = _common_count(facts, evidence, USER_METRIC)
    if free_users is not None:
        users = limits(facts.cluster.hsm_type).users - free_users
        yield _of_count(StatusTopic.USERS, USER_METRIC, users, "users", evidence)


def _of_changing_counts(report: CoverageReport) -> Iterator[Problem]:
    """Report key counts that never agree exactly, and what they cannot show."""
    if any(finding.name == KEY_METRIC for finding in report.findings):
        return
    keys = max(report.evidence.counts[KEY_METRIC].values())
    problem = _of_count(StatusTopic.KEYS, KEY_METRIC, keys, "token keys", report.evidence)
    yield replace(problem, says=f"about {problem.says}. {report.gap_limit.removesuffix('.')}")


def _common_count(facts: Facts, evidence: ClusterEvidence, metric: str) -> int | None:
    """Return the count that every active HSM reports; None if one is missing or differs."""
    series = evidence.series.get(metric, {})
    working_series = {hsm_id: samples for hsm_id, samples in series.items() if not facts.is_unhealthy(hsm_id)}
    if len(working_series) < len(series) and len(set(latest_together(working_series).values())) > 1:
        return None  # the counts of all HSMs are from before the failure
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
        measurement=Measurement(value=count),
    )


def of_last_check(facts: Facts, troubled_clients: set[str]) -> Iterator[Problem]:
    """Yield the last sync check with its age, and what checks have left open that is no problem of its own."""
    last = facts.last_check
    results = []
    for problem in filter(_is_about_check, facts.open_problems):
        gap = from_details(problem.finding.details)
        if gap and problem.standing is Standing.OLD and not (facts.clients and facts.cluster.hsms):
            continue  # the host or the HSMs that it could not read are gone
        if gap and (facts.parking or facts.is_only_counted):
            continue  # there is nothing to read
        which = "last" if problem.found_in is last else "earlier"
        result = replace(
            _of_sentence(problem, facts), brief=problem.found_in.verdict, says=f"{which} {problem.finding.says}"
        )
        if gap is None:
            results.append(result)
        elif not _has_own_problem(gap, facts, troubled_clients):
            says = f"{which} sync check: incomplete: {gap.sentence}"
            result = replace(result, severity=StatusSeverity.UNKNOWN, cause=_cause_of(gap), brief="incomplete")
            client = gap.name if result.cause is Cause.NOT_CONNECTED and gap.name in facts.clients else ""
            results.append(replace(result, says=says, client=client))
    if last:
        result = Problem(
            topic=StatusTopic.KEYS, severity=StatusSeverity.OK, brief=last.verdict, says=last.says, as_of=last.at
        )
        if last.verdict in UNFINISHED_VERDICTS:
            result = replace(
                result, brief="checked", says="incomplete; what it found is listed for as long as it matters"
            )
        elif not last.passed:
            result = replace(result, brief="checked", says="failed; its problems stay listed until they are fixed")
        results.append(replace(result, says=f"last sync check: {result.says}"))
    if results:
        worst = min(results, key=lambda result: result.severity.rank)
        yield replace(
            worst, about=LAST_CHECK, discriminator=None, measurement=Measurement(timestamp=last.at if last else None)
        )


def _is_about_check(problem: OpenProblem) -> bool:
    """Return whether it is what a check could not see, or the verdict of a check that stored no evidence."""
    topic = problem.finding.subject.topic
    if topic is Topic.KEYS:
        return bool(problem.found_in.verdict) and problem.finding.key is None
    return topic in (Topic.CHECK, Topic.TOKENS)


def _has_own_problem(gap: CoverageFinding, facts: Facts, troubled_clients: set[str]) -> bool:
    """Return whether what a check could not see is listed as a problem of its own now."""
    if gap.kind is EvidenceKind.HSM:
        return facts.is_unhealthy(gap.name)
    if gap.kind is EvidenceKind.CONNECTION and gap.name in troubled_clients:
        return True
    if follows_from_hosts(_of_finding(gap), facts, troubled_clients):
        return True
    if not isinstance(facts.coverage, Ok):
        return False
    return any(finding.identity == gap.identity for finding in facts.coverage.value.findings)


def of_open_problems(facts: Facts) -> Iterator[Problem]:
    """Yield the open problems of keys, users, policies and client set-ups; the halves of a key pair are one."""
    listed: set[Hashable] = set()
    further_keys = []
    for problem in facts.open_problems:
        stored = problem.finding
        if stored.subject.topic in (Topic.ADDRESSES, Topic.AVAILABILITY, Topic.PROBE) or _is_about_check(problem):
            continue
        if stored.subject.topic is Topic.CLIENT and facts.is_host_gone(stored.name, problem.found_in.at):
            continue
        finding = current_finding(problem, facts.cluster, value_or(facts.backups, ()))
        if finding and finding.troubles == (Trouble.LOCKED,) and finding.name.lower() in facts.retired_users:
            continue
        if finding is None and stored.key:
            further_keys.append(problem)
        elif finding is None:
            yield _of_sentence(problem, facts)
        elif (finding.identity, finding.cause) not in listed:
            listed.add((finding.identity, finding.cause))
            if finding.cause == COPYING:
                yield from _of_earlier_copy(finding, facts, problem.found_in.at)
            else:
                yield _of_finding(finding, problem.found_in.at)
    if differing := [problem for problem in further_keys if not problem.finding.is_new]:
        names = [shortened(problem.finding.name) for problem in differing]
        says = f"{counted(len(names), 'more problem')} with keys: {some(names)}"
        yield replace(_of_sentence(differing[0], facts), says=says, discriminator=None)


def _of_earlier_copy(finding: CoverageFinding, facts: Facts, at: datetime) -> Iterator[Problem]:
    """Report a key that an earlier check saw being copied. Once it is no longer new, its arrival is unknown."""
    if isinstance(facts.coverage, Ok) and _are_equal_after(facts, facts.coverage.value, at):
        return
    if facts.parking:
        return  # no check can tell before it has HSMs again
    problem = _of_finding(finding, at)
    if facts.at - (finding.made_after or finding.since or at) < SETTLED:
        yield problem
        return
    yield replace(
        problem,
        severity=StatusSeverity.UNKNOWN,
        cause=Cause.NOT_SEEN,
        brief="not checked",
        says=f"Key {shortened(finding.name)} was new and not yet on every HSM at the last check",
    )


def _are_equal_after(facts: Facts, report: CoverageReport, at: datetime) -> bool:
    """Return whether counts from after this time agree, and would show a single key."""
    is_later = all(counts.at and counts.at > at for counts in report.hsms)
    return is_later and report.smallest_gap == 1 and _common_count(facts, report.evidence, KEY_METRIC) is not None


def _of_sentence(open_problem: OpenProblem, facts: Facts) -> Problem:
    """Return a problem of which only the sentence was stored."""
    cluster_id = facts.cluster.cluster_id
    stored = open_problem.finding
    seen_at = open_problem.found_in.at
    problem = Problem(
        topic=_TOPICS.get(stored.subject.topic, StatusTopic.KEYS),
        severity=StatusSeverity.CRITICAL,
        cause=Cause.CHECK_FAILED,
        brief="unresolved",
        says=f"{stored.says} (unresolved, last seen {duration(facts.at - min(seen_at, facts.at))} ago)",
        about=" ".join(stored.subject).strip(),
        discriminator=stored.problem_id,
        as_of=seen_at,
        remedy=Remedy(fix=Fix(command=Command("sync check", cluster=cluster_id))),
    )
    if stored.is_new and facts.at - seen_at < SETTLED:
        return replace(problem, severity=StatusSeverity.PENDING, cause=Cause.COPYING, brief="new key")
    if open_problem.standing is not Standing.CURRENT or open_problem.found_in.verdict in UNFINISHED_VERDICTS:
        problem = replace(problem, severity=StatusSeverity.UNKNOWN, cause=Cause.NOT_SEEN)
    if stored.subject.topic is not Topic.CLIENT:
        return problem
    return replace(
        problem, cause=Cause.CLIENT_SETUP, client=stored.name, remedy=Remedy(fix=check_fix(facts, stored.name))
    )
