"""Reports for `status` whether all HSMs of a cluster have the same keys, users and policies.

There are three entry points:

`judge_open_problems` converts the *open problems*: what earlier sync checks have stored, and no later one has seen
fixed. Only checks that logged in can name a key.

`judge_coverage` converts the *coverage report*, which is this run's evidence: CloudWatch's counts for each HSM and,
with `--host`, a client host's report. It leaves out what the open problems explain, so that one fault is reported once.
If the key `orders` is known to be missing, a count that is lower by 1 is left out, and one that is lower by 5 is
reported.

`judge_last_check` adds one line about the sync checks themselves.
"""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import HsmState
from hsmctl.base.command import Command
from hsmctl.base.evidence import Grade, Ok, value_or
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import duration, list_names, pluralize
from hsmctl.base.text_format import short_label as shortened
from hsmctl.cluster.rules.count_gaps import SETTLED, latest_common_counts
from hsmctl.cluster.rules.host_tests import FAILED_CHECK, is_about_addresses
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.host.rules.user import UserDefect
from hsmctl.state.rules.earlier_releases import UNFINISHED_VERDICTS
from hsmctl.state.rules.lost_keys import is_lost_key
from hsmctl.state.rules.observation import HOST_TOPICS, Method, Observation, Topic
from hsmctl.state.rules.open_problems import OpenProblem, ProblemStanding
from hsmctl.state.rules.ownership import is_excused
from hsmctl.state.rules.partial_password import PARTIAL_PASSWORD
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.host_findings import follows_from_hosts
from hsmctl.status.rules.host_problems import check_fix, host_problems
from hsmctl.status.rules.lost_key_findings import judge_lost_keys
from hsmctl.status.rules.password_findings import partial_password_problem
from hsmctl.status.rules.problem import Cause, Measurement, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    KEY_METRIC,
    LASTING_GAP,
    NO_COUNTS,
    SURPLUS,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_findings import uncounted_hsms
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING, is_newer_than_gap
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.problem_findings import current_finding, listed_losses
from hsmctl.sync.rules.evidence.stored_findings import from_details
from hsmctl.sync.rules.removing.surplus import loss_findings
from hsmctl.token.rules.hsm_limits import limits

LAST_CHECK = "sync check"
"""The value of `Problem.about` in the finding about the last sync check."""
_ABSENT_CAUSES = (MISSING, LOST, HALF_DELETED)
"""The causes which mean that an HSM lacks a key."""
_EXCUSED = "Another machine may only lack access, so this is no problem for an hour after all keys were listed"
_TOPICS = {Topic.USERS: StatusTopic.USERS, Topic.POLICIES: StatusTopic.USERS, Topic.CLIENT: StatusTopic.REACH}


def judge_coverage(facts: Facts, stored: Sequence[Problem], report: CoverageReport) -> Iterator[Problem]:
    """Yield the findings of this run's evidence, except differences in counts that the `stored` problems explain.

    Findings about an HSM that is joining or leaving (`evidence.moving`), or about the state of an HSM, are left to the
    rules for HSMs.

    A stored problem explains nothing if it comes from an incomplete comparison of the HSMs. That is a sync check (it
    has a `verdict`) that read each HSM separately (`Method.READING`), but missed an HSM or some of its objects. Such a
    check stores no `scope.subjects`, the parts of the cluster that it has seen completely.

    Args:
        stored: The open problems, as `judge_open_problems` has converted them.
    """
    evidence = report.evidence
    names_from_incomplete_checks = {
        problem.finding.name
        for problem in facts.open_problems
        if problem.found_in.scope.method is Method.READING
        and problem.found_in.verdict
        and not problem.found_in.scope.subjects
    }
    stored = [problem for problem in stored if problem.about not in names_from_incomplete_checks]
    present_ids = {hsm.hsm_id for hsm in facts.cluster.hsms if hsm.state is not HsmState.DELETED}
    for finding in report.findings:
        if finding.name in evidence.moving or finding.kind is EvidenceKind.HSM:
            continue  # its state or its health says so already
        if finding.hsms and present_ids.isdisjoint(finding.hsms):
            continue  # they were removed after the evidence was read
        uncounted_ids = uncounted_hsms(finding, evidence)
        if uncounted_ids and all(map(facts.is_unhealthy, uncounted_ids)):
            continue  # an earlier check has found them mute
        if not _counts_are_explained(finding, report, stored):
            yield _convert_finding(finding)
    yield from _equal_count_findings(facts, report)


def _counts_are_explained(finding: SyncFinding, report: CoverageReport, stored: Sequence[Problem]) -> bool:
    """Return whether counts differ by no more than the keys or users that are known to be missing."""
    is_new_gap_of_users = finding.name == USER_METRIC and finding.severity is SyncSeverity.NOTE
    if finding.kind is not EvidenceKind.COUNT or not (finding.hsms or is_new_gap_of_users):
        return False
    counts = report.evidence.compared_counts(finding.name).values()
    gap = max(counts, default=0) - min(counts, default=0)
    if finding.name == USER_METRIC:
        return gap <= sum(
            UserDefect.COVERAGE in problem.sync_finding.troubles for problem in stored if problem.sync_finding
        )
    if finding.cause == LASTING_GAP:
        gap = max(report.key_trend.lasting[hsm_id].size for hsm_id in finding.hsms)
    return gap <= sum(_count_explained_keys(problem, finding) for problem in stored)


def _count_explained_keys(problem: Problem, gap: SyncFinding) -> int:
    """Return how many keys of a difference in counts (`gap`) a stored problem explains.

    The problem must say that an HSM lacks the key or is still receiving it, and must not have become unknown. A key
    that is newer than a lasting gap cannot be its cause. A key pair has two `references`, and so explains two keys.
    """
    key_finding = problem.sync_finding
    # Without a finding, only a sentence was stored, which does not say how many keys are missing.
    if key_finding is None or problem.severity is StatusSeverity.UNKNOWN:
        return 0
    if not (key_finding.cause in _ABSENT_CAUSES or problem.cause is Cause.COPYING):
        return 0
    if gap.cause == LASTING_GAP and gap.since and is_newer_than_gap(key_finding.made_after, gap.since):
        return 0
    return len(key_finding.references) or 1


def _convert_finding(finding: SyncFinding, seen_at: datetime | None = None) -> Problem:
    """Convert a finding of a sync check to a problem; `seen_at` is when an earlier check saw it."""
    if finding.cause == NO_COUNTS:  # `allow_time_to_start` knows better whether the HSM is new
        finding = replace(finding, severity=SyncSeverity.UNSEEN)
    topic = _topic_of(finding)
    cause = _cause_of(finding)
    severity = StatusSeverity.of(finding.severity)
    if cause in (Cause.CHANGING, Cause.COPYING):
        severity = StatusSeverity.PENDING
    brief = str(finding.kind)
    if finding.cause == GONE:
        brief = f"{finding.kind} gone"
    elif finding.severity is SyncSeverity.DRIFT:
        brief = f"{topic} differ"
    elif cause is Cause.COPYING:
        brief = "new key"
    elif cause is Cause.LOGIN_REFUSED:
        brief = "login refused"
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
        as_of=seen_at,
        sync_finding=finding,
    )


def _topic_of(finding: SyncFinding) -> StatusTopic:
    if finding.kind in (EvidenceKind.USER, EvidenceKind.QUORUM, EvidenceKind.ANCHOR) or finding.name == USER_METRIC:
        return StatusTopic.USERS
    return StatusTopic.KEYS


def _cause_of(finding: SyncFinding) -> Cause:
    """Return the cause of a finding, as `status` names it."""
    if finding.kind is EvidenceKind.CONNECTION and finding.source is not EvidenceLevel.CONTROL:
        return Cause.LOGIN_REFUSED if finding.listed_by else Cause.NOT_CONNECTED
    if finding.severity is SyncSeverity.UNSEEN:
        return Cause.NOT_SEEN
    if finding.cause == COPYING:
        return Cause.COPYING
    if finding.cause == LASTING_GAP:
        return Cause.LASTING_GAP
    if finding.severity is SyncSeverity.NOTE:
        # Counts differ for a while after a key was created. The other note is about too few approvers.
        return Cause.CHANGING if finding.kind is EvidenceKind.COUNT else Cause.TOO_FEW
    if finding.cause in (MISSING, LOST, GONE):
        return Cause.MISSING
    return Cause.DIFFERS


def _equal_count_findings(facts: Facts, report: CoverageReport) -> Iterator[Problem]:
    """Yield OK findings for the counts that are equal on all HSMs.

    Their grade is only "inferred", because equal counts do not prove equal keys. If keys come and go so fast that the
    counts could hide a small loss, `report.gap_limit` is a sentence that says so, and the finding includes it.
    """
    evidence = report.evidence
    if not evidence.active or evidence.failures:
        return
    keys = _common_count(facts, evidence, KEY_METRIC)
    if report.gap_limit:
        yield from _changing_count_findings(report)
    elif keys is not None and not report.key_trend.lasting:
        yield _count_finding(StatusTopic.KEYS, KEY_METRIC, keys, "token keys", evidence)
    free_users = _common_count(facts, evidence, USER_METRIC)
    if free_users is not None:
        users = limits(facts.cluster.hsm_type).users - free_users
        yield _count_finding(StatusTopic.USERS, USER_METRIC, users, "users", evidence)


def _changing_count_findings(report: CoverageReport) -> Iterator[Problem]:
    """Yield an OK finding for key counts that keep changing, with a note on what they cannot reveal."""
    if any(finding.name == KEY_METRIC for finding in report.findings):
        return
    keys = max(report.evidence.counts[KEY_METRIC].values())
    problem = _count_finding(StatusTopic.KEYS, KEY_METRIC, keys, "token keys", report.evidence)
    yield replace(problem, says=f"about {problem.says}. {report.gap_limit.removesuffix('.')}")


def _common_count(facts: Facts, evidence: ClusterEvidence, metric: str) -> int | None:
    """Return the count that every HSM reports, apart from silent ones; None if one is missing or differs.

    The evidence has the counts of the last minute that all HSMs have in common. With an unhealthy HSM that minute can
    be long ago, so the newer counts of the working HSMs must agree too.
    """
    series = evidence.series.get(metric, {})
    working_ids = _counted_ids(facts, evidence)
    working_series = {hsm_id: samples for hsm_id, samples in series.items() if not facts.is_unhealthy(hsm_id)}
    if len(working_series) < len(series) and len(set(latest_common_counts(working_series).values())) > 1:
        return None  # the counts of all HSMs are from before the failure
    counts = {hsm_id: count for hsm_id, count in evidence.counts.get(metric, {}).items() if hsm_id in working_ids}
    numbers = set(counts.values())
    if len(numbers) == 1 and counts.keys() >= working_ids:
        return numbers.pop()
    return None


def _counted_ids(facts: Facts, evidence: ClusterEvidence) -> set[str]:
    """Return the HSMs whose counts are compared. Only an earlier check can have found one to be mute."""
    mute_ids = {*facts.unhealthy_ids}.difference(evidence.counts.get(KEY_METRIC, ()))
    return {*evidence.compared} - mute_ids


def _count_finding(topic: StatusTopic, metric: str, count: int, noun: str, evidence: ClusterEvidence) -> Problem:
    return Problem(
        topic=topic,
        severity=StatusSeverity.OK,
        brief=f"{count:,}",
        says=f"{count:,} {noun} on each of {len(evidence.compared_counts(metric))} HSMs",
        about=metric,
        grade=Grade.INFERRED,
        measurement=Measurement(value=count),
    )


def judge_last_check(facts: Facts, clients_with_problems: set[str]) -> Iterator[Problem]:
    """Yield at most one finding about the sync checks themselves: the last one's result, or what they missed.

    The finding for the last check itself is always OK, even if that failed or was incomplete, because what it found is
    listed as separate problems.

    Args:
        clients_with_problems: The clients that already have a problem, which explains a failure to connect through
            them.
    """
    last_check = facts.last_check
    candidates = []
    excused = ""
    for problem in filter(_is_about_check, facts.open_problems):
        # The finding about what the check could not see; None if only the check's verdict was stored.
        unseen = from_details(problem.finding.details)
        if unseen and problem.standing is ProblemStanding.OLD and not (facts.clients and facts.cluster.hsms):
            continue  # the host or the HSMs that it could not read are gone
        if unseen and (facts.parking or facts.is_only_counted or not facts.cluster.state.in_service):
            continue  # there is nothing to read
        if unseen and is_excused(problem.finding, problem.found_in, facts.last_sufficient_check, facts.at):
            excused = f". {_EXCUSED}: {unseen.says}"
            continue
        last_or_earlier = "last" if problem.found_in is last_check else "earlier"
        result = replace(
            _convert_sentence(problem, facts),
            brief=problem.found_in.verdict,
            says=f"{last_or_earlier} {problem.finding.says}",
            says_age=False,
        )
        if unseen is None:
            candidates.append(result)
        elif not _has_own_problem(unseen, facts, clients_with_problems):
            says = f"{last_or_earlier} sync check: incomplete: {unseen.sentence}"
            result = replace(result, severity=StatusSeverity.UNKNOWN, cause=_cause_of(unseen), brief="incomplete")
            client = unseen.name if result.cause is Cause.NOT_CONNECTED and unseen.name in facts.clients else ""
            candidates.append(replace(result, says=says, client=client))
    if last_check:
        result = Problem(
            topic=StatusTopic.KEYS,
            severity=StatusSeverity.OK,
            brief=last_check.verdict,
            says=last_check.says,
            as_of=last_check.at,
        )
        if last_check.verdict in UNFINISHED_VERDICTS:
            says = "incomplete; what it found is listed for as long as it matters"
            result = replace(result, brief="incomplete", says=says, grade=None)
        elif not last_check.passed:
            result = replace(
                result, brief="failed", says="failed; its problems stay listed until they are fixed", grade=None
            )
        candidates.append(replace(result, says=f"last sync check: {result.says}{excused}"))
    if candidates:
        worst = min(candidates, key=lambda result: result.severity.rank)
        yield replace(
            worst,
            about=LAST_CHECK,
            discriminator=None,
            measurement=Measurement(timestamp=last_check.at if last_check else None),
        )


def _is_about_check(problem: OpenProblem) -> bool:
    """Return whether an open problem is something that a check could not see, or a verdict without evidence.

    The topic CHECK is for a source that a check could not read, and TOKENS for a comparison of tokens that did not
    pass. Under KEYS, a sync check's finding that names no key is only its verdict.
    """
    topic = problem.finding.subject.topic
    if topic is Topic.KEYS:
        return bool(problem.found_in.verdict) and problem.finding.key is None
    is_about_loss = is_lost_key(problem.finding) or problem.finding.cause == SURPLUS
    return topic in (Topic.CHECK, Topic.TOKENS) and not is_about_loss


def _has_own_problem(unseen: SyncFinding, facts: Facts, clients_with_problems: set[str]) -> bool:
    """Return whether another line of `status` reports why a check could not see something, or that is gone."""
    if unseen.kind is EvidenceKind.HSM:
        is_gone = all(hsm.hsm_id != unseen.name for hsm in existing_hsms(facts.cluster))
        return is_gone or any(hsm.hsm_id == unseen.name for hsm in facts.situation.failed_hsms)
    if unseen.kind is EvidenceKind.CONNECTION and unseen.name in clients_with_problems:
        return True
    if follows_from_hosts(_convert_finding(unseen), facts, clients_with_problems):
        return True
    if not isinstance(facts.coverage, Ok):
        return False
    return any(finding.identity == unseen.identity for finding in facts.coverage.value.findings)


def judge_open_problems(facts: Facts) -> Iterator[Problem]:
    """Yield the stored problems with keys, users, policies and client set-ups.

    Addresses, key availability and probes are left to `client_findings.py`. A user that is only locked is skipped,
    if the setting `retired_users` says that it is meant to be.
    """
    yield from judge_lost_keys(facts)
    backups = value_or(facts.backups, ())
    for loss in (
        *listed_losses(facts.open_problems, facts.cluster.cluster_id, backups),
        *loss_findings(facts.open_problems, facts.cluster, facts.situation.roster, backups),
    ):
        yield _convert_finding(loss, loss.since)
    yield from judge_client_setups(facts)
    reported_identities: set[Hashable] = set()
    keys_without_details = []
    for problem in facts.open_problems:
        stored = problem.finding
        if stored.subject.topic in (*HOST_TOPICS, Topic.PROBE) or _is_about_check(problem):
            continue
        if stored.cause == PARTIAL_PASSWORD:
            yield partial_password_problem(problem, facts.cluster.cluster_id)
            continue
        if is_lost_key(stored) or stored.cause == SURPLUS:
            continue
        if stored.subject.topic is Topic.LOGIN and stored.subject.name in facts.accepted_users:
            continue  # no check needs this login any more, so none could close it
        finding = current_finding(problem, facts.cluster, backups)
        if finding and finding.troubles == (UserDefect.LOCKED,) and finding.name.lower() in facts.retired_users:
            continue
        if finding is None and stored.key:
            keys_without_details.append(problem)
        elif finding is None:
            yield _convert_sentence(problem, facts)
        elif (finding.identity, finding.cause) not in reported_identities:
            reported_identities.add((finding.identity, finding.cause))
            if finding.cause == COPYING:
                yield from _judge_earlier_copy(finding, problem, facts)
            else:
                yield replace(_convert_finding(finding, problem.found_in.at), stored=problem)
    if differing := [problem for problem in keys_without_details if not problem.finding.is_new]:
        names = [shortened(problem.finding.name) for problem in differing]
        says = f"{pluralize(len(names), 'more problem')} with keys: {list_names(names)}"
        yield replace(_convert_sentence(differing[0], facts), says=says, discriminator=None, stored=None)


def judge_client_setups(facts: Facts) -> Iterator[Problem]:
    """Yield the stored failures of the hosts' tests, except those about addresses and key availability."""
    for problem in host_problems(facts):
        if problem.finding.subject.topic is Topic.CLIENT and not is_about_addresses(problem.finding):
            yield _convert_sentence(problem, facts)


def _judge_earlier_copy(finding: SyncFinding, stored: OpenProblem, facts: Facts) -> Iterator[Problem]:
    """Report a key that an earlier check saw while it was being copied to the other HSMs.

    It is pending for `SETTLED` (15 minutes). After that its arrival is unknown. It is not reported at all if later
    counts agree, or if the cluster is parked, which means kept without HSMs on purpose.
    """
    seen_at = stored.found_in.at
    if isinstance(facts.coverage, Ok) and _are_equal_after(facts, facts.coverage.value, stored.found_in):
        return
    if facts.parking:
        return  # no check can tell before it has HSMs again
    problem = _convert_finding(finding, seen_at)
    if facts.at - (finding.made_after or finding.since or seen_at) < SETTLED:
        yield problem
        return
    yield replace(
        problem,
        severity=StatusSeverity.UNKNOWN,
        cause=Cause.NOT_SEEN,
        brief="not checked",
        says=f"Key {shortened(finding.name)} was new and not yet on every HSM at the last check",
        stored=stored,
    )


def _are_equal_after(facts: Facts, report: CoverageReport, check: Observation) -> bool:
    """Return whether the HSMs of a check have newer key counts that agree, and are steady enough to reveal one key."""
    counted_ids = _counted_ids(facts, report.evidence)
    compared = (counts for counts in report.hsms if counts.hsm_id not in check.scope.silent)
    is_later = all(counts.hsm_id in counted_ids and counts.at and counts.at > check.at for counts in compared)
    return is_later and report.smallest_gap == 1 and _common_count(facts, report.evidence, KEY_METRIC) is not None


def _convert_sentence(open_problem: OpenProblem, facts: Facts) -> Problem:
    """Convert an open problem for which only a sentence, and no evidence, was stored."""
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
        says_age=True,
        stored=open_problem,
        remedy=Remedy(fix=Fix(command=Command("sync check", cluster=cluster_id))),
    )
    if stored.is_new and facts.at - seen_at < SETTLED:
        return replace(problem, severity=StatusSeverity.PENDING, cause=Cause.COPYING, brief="new key", says_age=False)
    # A later sync check that fails through a host does not weaken what `client check` has found there.
    is_of_client_check = stored.subject.topic is Topic.CLIENT and stored.needs_sighting and stored.cause != FAILED_CHECK
    is_unfinished = open_problem.found_in.verdict in UNFINISHED_VERDICTS and not is_of_client_check
    if open_problem.standing is not ProblemStanding.CURRENT or is_unfinished:
        problem = replace(problem, severity=StatusSeverity.UNKNOWN, cause=Cause.NOT_SEEN)
    if stored.subject.topic is not Topic.CLIENT:
        return problem
    remedy = Remedy(fix=check_fix(facts, stored.name))
    return replace(problem, cause=Cause.CLIENT_SETUP, client=stored.name, remedy=remedy)
