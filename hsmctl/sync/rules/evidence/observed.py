"""Converts the report on a real cluster into an `Observation`, the form in which a check is stored.

`status` and the guards of a removal derive the open problems from these observations. `observe_report` builds one, and
`as_sync_check` adds the verdict of a full sync check.

The scope must be exact, because the sightings rest on it. For example, a check that could not log in as `billing` must
leave that user's missing key open.

CloudWatch's counts are not stored, because `status` reads them itself.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.user import FULL, UserDefect
from hsmctl.state.rules.notes import BARRED_OWNERS, UNLISTED_OWNERS
from hsmctl.state.rules.observation import (
    COUNTED_KEYS,
    UNATTRIBUTED_KEYS,
    UNEXPLAINED_VERDICT,
    ListedKeyCount,
    Observation,
    Scope,
    Sighting,
    StoredFinding,
    Subject,
    Topic,
    Whose,
    keys_of,
)
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.ownership import failed_attempt
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    ClusterEvidence,
    EvidenceKind,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.failed_holders import beside_silent_hsms
from hsmctl.sync.rules.evidence.host_results import failed_hosts
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.sightings import key_sightings, seen_key, with_problem_ids
from hsmctl.sync.rules.evidence.stored_findings import to_details
from hsmctl.sync.rules.listing.key_scope import UnlistedReason
from hsmctl.token.rules.key import ObjectClass

MOST_DETAILED = 100
"""For how many keys of one check the evidence and steps are stored. Further keys are stored without them."""
FAILED_PROOF = "failed proof"
"""The cause of a difference that shows only when the key is used, as in `sync check --deep`."""


def observe_report(report: CoverageReport, problems: Sequence[OpenProblem], now: datetime) -> Observation:
    """Return what a check could see, what it found, and what it saw of the problems that were open when it began."""
    evidence = report.evidence
    subjects = subjects_seen(report)
    findings = list(with_problem_ids(_findings_to_store(report), problems))
    sightings = _sightings(report, problems, subjects)
    silent_ids = evidence.silent if evidence.reaches_working and not evidence.reaches_all else ()
    if silent_ids:
        sightings = beside_silent_hsms(sightings, problems, subjects, evidence)
    key_count = None
    if evidence.keys is not None:
        key_count = count_keys(key.object_class for key in evidence.keys if key.token)
    return Observation(
        at=now,
        scope=Scope(subjects=frozenset(() if silent_ids else subjects), hsms=evidence.member_ids, silent=silent_ids),
        findings=tuple(findings),
        sightings=sightings,
        key_count=key_count,
    )


def as_sync_check(observation: Observation, report: CoverageReport, earlier: Sequence[OpenProblem]) -> Observation:
    """Return the observation with what only a full sync check stores: its verdict, and why it was incomplete.

    The levels of evidence are `control` (CloudWatch), `host` (cloudhsm-cli on a client host) and `login` (the keys of
    crypto users). Each level that the check tried becomes a `CHECK` subject, and what went wrong at that level is
    stored under it. So a later check that reads the level closes those findings. `login` also counts as tried if no
    user's keys have to be listed (`needs_no_login`). If the operator named a host that does not serve the cluster, only
    `control` counts. A level that may have failed by this machine's own fault closes nobody else's findings.

    Two more subjects can be added. `UNEXPLAINED_VERDICT` closes the failed checks of earlier releases, which stored
    only a verdict. `COUNTED_KEYS` marks a check that compared all keys by count alone, as the settings allow
    (`are_counts_enough`).

    `unlisted_users` are the crypto users who may have keys that were not listed. The note `UNLISTED_OWNERS` also has
    those for whom AWS's count leaves no keys.
    """
    evidence = report.evidence
    levels = {EvidenceLevel.CONTROL, *evidence.failures}
    if evidence.users is not None:
        levels.add(EvidenceLevel.HOST)
    if evidence.keys is not None or evidence.needs_no_login:
        levels.add(EvidenceLevel.LOGIN)
    if evidence.asked_wrong_host:
        levels = {EvidenceLevel.CONTROL}
    problems = [_with_owner(finding, evidence) for finding in report.problems if finding.source in levels]
    unread = {Subject(Topic.CHECK, finding.source) for finding in problems if finding.whose.may_be_observers}
    subjects = {Subject(Topic.CHECK, level) for level in levels} - unread | set(map(failed_attempt, unread))
    if EvidenceLevel.HOST in levels:
        subjects.add(UNEXPLAINED_VERDICT)
    unlisted_users = evidence.key_scope.open_users if evidence.key_scope else ()
    if evidence.are_counts_enough and evidence.reaches_all:
        subjects.add(COUNTED_KEYS)
        unlisted_users = evidence.unlisted_owners
    if evidence.keys is not None and evidence.unlisted_owners:
        observation = UNLISTED_OWNERS.added_to(observation, evidence.unlisted_owners)
        if evidence.barred_owners:
            observation = BARRED_OWNERS.added_to(observation, evidence.barred_owners)
    # The findings behind the verdict that are not stored otherwise. Left out are those about counts, which `status`
    # reads itself, and those about an earlier problem whose key or user is no longer listed (GONE).
    check_failures = [
        stored_finding(finding, Subject(Topic.CHECK, finding.source))
        for finding in problems
        if not is_cluster_problem(finding) and finding.kind is not EvidenceKind.COUNT and finding.cause != GONE
    ]
    problems_of_hosts = [
        finding for finding in report.problems if finding.whose is Whose.HOST and finding.source in levels
    ]
    return replace(
        observation,
        scope=replace(observation.scope, subjects=observation.scope.subjects | subjects),
        findings=(
            *observation.findings,
            *check_failures[:MOST_DETAILED],
            *failed_hosts(evidence, problems_of_hosts, earlier),
        ),
        verdict=report.verdict,
        says=report.summary,
        unlisted_users=unlisted_users,
    )


def _with_owner(finding: SyncFinding, evidence: ClusterEvidence) -> SyncFinding:
    """Keep to this machine that its check through `local` failed. The team hears of that host's own problem."""
    if finding.whose is Whose.HOST and LOCAL in (evidence.host, evidence.failed_host):
        return replace(finding, whose=Whose.OBSERVER)
    return finding


def count_keys(object_classes: Iterable[str]) -> ListedKeyCount:
    """Return the number of keys, given the class of each."""
    classes = list(object_classes)
    return ListedKeyCount(len(classes), classes.count(ObjectClass.PRIVATE) + classes.count(ObjectClass.PUBLIC))


def subjects_seen(report: CoverageReport) -> set[Subject]:
    """Return the subjects that a check saw completely, on every HSM that works.

    There are none unless the client host was connected to all those. The list of users covers USERS. The list of trust
    anchors covers POLICIES, which are the anchors and the quorum values. The answer whether mutual TLS is required
    covers ENFORCEMENT.

    A crypto user who logged in covers its LOGIN subject, which closes the problem of a refused password. It also covers
    its keys (`keys_of`), if cloudhsm-cli listed as many as it announced (`total`). `UNATTRIBUTED_KEYS` is the subject
    of keys that earlier releases stored without their user; it also needs that no login failed.

    A subject is taken out again if a finding says that part of it could not be checked (UNSEEN), unless that finding is
    only about a missing key that may be new.
    """
    evidence = report.evidence
    subjects: set[Subject] = set()
    if not evidence.reaches_working:
        return subjects
    if evidence.users is not None:
        subjects.add(Subject(Topic.USERS))
    if evidence.anchors is not None:
        subjects.add(Subject(Topic.POLICIES))
    if evidence.enforcement:
        subjects.add(Subject(Topic.ENFORCEMENT))
    subjects.update(Subject(Topic.LOGIN, user.lower()) for user in evidence.as_users)
    # hsmctl does not log in as KMS's user, so an old refusal of its password would stay open for ever.
    subjects.update(
        Subject(Topic.LOGIN, unlisted_user.user)
        for unlisted_user in evidence.unlisted
        if unlisted_user.reason is UnlistedReason.KMS
    )
    if evidence.keys is not None and (evidence.total or 0) <= len(evidence.keys):
        subjects.update(map(keys_of, evidence.as_users))
        if EvidenceLevel.LOGIN not in evidence.failures:
            subjects.add(UNATTRIBUTED_KEYS)
    unseen_findings = (
        finding for finding in report.findings if finding.severity is SyncSeverity.UNSEEN and finding.cause != MISSING
    )
    return subjects.difference(map(subject_of, unseen_findings))


def subject_of(finding: SyncFinding) -> Subject | None:
    """Return the subject that a later check must cover to judge this finding.

    That depends on the level that showed the finding, its `source`. CONTROL gives None: what AWS itself reports is not
    stored as a problem of the cluster. HOST gives USERS for a finding about a user, and POLICIES for any other.

    The remaining findings come from the login of the crypto user `listed_by`. One about a key belongs to that user's
    keys. One of the kind ANCHOR belongs to ENFORCEMENT, because only a login shows whether mutual TLS is required. Any
    other, such as a refused password, belongs to that user's LOGIN subject.
    """
    if finding.source is EvidenceLevel.CONTROL:
        return None
    if finding.source is EvidenceLevel.HOST:
        return Subject(Topic.USERS if finding.kind is EvidenceKind.USER else Topic.POLICIES)
    if finding.kind is EvidenceKind.KEY:
        return keys_of(finding.listed_by)
    if finding.kind is EvidenceKind.ANCHOR:
        return Subject(Topic.ENFORCEMENT)
    return Subject(Topic.LOGIN, finding.listed_by.lower())


def is_cluster_problem(finding: SyncFinding) -> bool:
    """Return whether a finding is stored under its own subject, and not only as a failure of this check.

    It must have a subject, and be one of three things: a difference between HSMs or another fault (the severities DRIFT
    and ATTRIBUTES), a refused password, or a key that is not on every HSM. Such a key counts at any severity, even if
    it is so new that AWS may still be copying it (the cause COPYING).
    """
    is_wrong = finding.severity in (SyncSeverity.DRIFT, SyncSeverity.ATTRIBUTES)
    # Of the findings about connections, only that of a refused password names a user.
    is_refused_password = finding.kind is EvidenceKind.CONNECTION and bool(finding.listed_by)
    return subject_of(finding) is not None and (is_wrong or is_refused_password or finding.cause in (COPYING, MISSING))


def stored_finding(finding: SyncFinding, subject: Subject, *, detailed: bool = True) -> StoredFinding:
    """Convert a finding of a sync check into the `StoredFinding` that an observation stores.

    `is_partial` marks a key or user that is not on every HSM, and `is_new` a key that was probably just being copied.
    `hsms` are the HSMs with the problem, and `holders` those known to have the key or user.

    Args:
        detailed: Whether to store its evidence and steps too.
    """
    id_parts: list[str] = [finding.kind, finding.name]
    if finding.whose.may_be_observers:  # it must not replace what others have found
        id_parts.append(finding.whose)
    return StoredFinding(
        subject=subject,
        problem_id=_problem_id(subject, *id_parts),
        says=finding.sentence,
        name=finding.name,
        cause=finding.cause,
        is_partial=finding.cause in (MISSING, LOST, HALF_DELETED, COPYING) or UserDefect.COVERAGE in finding.troubles,
        is_new=finding.cause == COPYING,
        hsms=finding.hsms,
        holders=finding.holders,
        details=to_details(finding) if detailed else None,
        whose=finding.whose,
        needs_sighting=subject.topic is Topic.POLICIES and finding.kind is EvidenceKind.ANCHOR,
    )


def _findings_to_store(report: CoverageReport) -> Iterator[StoredFinding]:
    """Yield the findings that are problems of the cluster, in their stored form.

    A finding about a key is stored once for each of its key `references`, so twice for a key pair. Each gets a `key`,
    by which later checks recognize it. Only the first `MOST_DETAILED` findings about keys keep their evidence and
    steps.
    """
    keys = {key.reference: key for key in report.evidence.known_keys}
    key_finding_count = 0
    for finding in report.findings:
        subject = subject_of(finding)
        if subject is None or not is_cluster_problem(finding):
            continue
        if subject.topic is not Topic.KEYS:
            yield stored_finding(finding, subject)
            continue
        key_finding_count += 1
        stored = stored_finding(finding, subject, detailed=key_finding_count <= MOST_DETAILED)
        if not finding.references:
            yield stored
        for reference in finding.references:
            key = seen_key(keys[reference])
            if not report.evidence.reaches_all:
                key = replace(key, check_value="")  # the right value may be on an HSM that was not reached
            yield replace(stored, key=key)


def _sightings(report: CoverageReport, problems: Sequence[OpenProblem], subjects: set[Subject]) -> dict[str, Sighting]:
    """Return what the check saw of each open problem, by problem id; nothing unless it reached the working HSMs.

    A problem's key is IN_ORDER if every HSM lists it and no finding names it. It is ABSENT if it is not listed,
    although `subjects` says that its user's keys were listed completely. A key that was stored without its user could
    be anybody's, so `UNATTRIBUTED_KEYS` counts only if every crypto user's keys were listed (`sees_every_key`).

    A key whose proof had failed is never marked as in order here, because a listing does not use the key.

    If the users were listed, what `_user_sightings` says overrides the other sightings, except those that are in order.
    """
    evidence = report.evidence
    if not problems or not evidence.reaches_working:
        return {}
    references_with_findings = {reference for finding in report.findings for reference in finding.references}
    is_whole = (evidence.total or 0) <= len(evidence.keys or ())  # else its HSMs were not counted afterwards
    is_consistent = {
        seen_key(key): is_whole and key.coverage == FULL and key.reference not in references_with_findings
        for key in evidence.keys or ()
    }
    if not evidence.sees_every_key:
        subjects = subjects - {UNATTRIBUTED_KEYS}
    sightings = key_sightings(problems, is_consistent, subjects, evidence.member_ids)
    for problem in problems:
        if problem.finding.cause == FAILED_PROOF and sightings.get(problem.finding.problem_id) is Sighting.IN_ORDER:
            del sightings[problem.finding.problem_id]
    if Subject(Topic.USERS) in subjects:
        sightings = sightings | dict(_user_sightings(evidence, problems)) | _in_order_sightings(sightings)
    if Subject(Topic.POLICIES) in subjects:
        sightings |= _anchor_sightings(evidence, problems)
    return sightings


def _anchor_sightings(evidence: ClusterEvidence, problems: Sequence[OpenProblem]) -> Iterator[tuple[str, Sighting]]:
    """Yield what the list of trust anchors shows about open problems.

    An anchor that is no longer listed was deregistered, unless an HSM has left that may have had its only copy. One
    that had failed when the check began counts as gone, because AWS may have replaced it before the listing.
    """
    listed_ids = set(evidence.member_ids).difference(evidence.degraded, evidence.unhealthy)
    coverages = {anchor.reference: anchor.coverage for anchor in evidence.anchors or ()}
    for problem in problems:
        finding = problem.finding
        if not is_about_anchor(finding):
            continue
        if coverages.get(finding.name) == FULL:
            yield finding.problem_id, Sighting.IN_ORDER
        elif finding.name not in coverages:
            has_hsm_left = not listed_ids.issuperset(problem.found_in.scope.hsms)
            yield finding.problem_id, Sighting.ABSENT if has_hsm_left else Sighting.DELETED


def is_about_anchor(finding: StoredFinding) -> bool:
    """Return whether a finding says that a trust anchor is on some HSMs only, and needs a sighting."""
    return finding.needs_sighting and finding.problem_id == _problem_id(
        Subject(Topic.POLICIES), EvidenceKind.ANCHOR, finding.name
    )


def _problem_id(subject: Subject, *parts: str) -> str:
    return " ".join((*subject, *parts))


def _in_order_sightings(sightings: dict[str, Sighting]) -> dict[str, Sighting]:
    return {problem_id: sighting for problem_id, sighting in sightings.items() if sighting is Sighting.IN_ORDER}


def _user_sightings(evidence: ClusterEvidence, problems: Sequence[OpenProblem]) -> Iterator[tuple[str, Sighting]]:
    """Yield what the list of users shows about open problems, as pairs of problem id and sighting.

    A problem about a user is ABSENT if the user is no longer listed, and IN_ORDER if the user has no defects
    (`troubles`).

    A problem about a key or password gets a sighting only if its `owner` is no longer listed. It then counts as DELETED
    with that user. But a key is only ABSENT, so possibly lost, if its owner may have vanished with an HSM. That is so
    if the user had a problem too, if HSMs are joining or leaving (`moving`) or differ from those of the check that
    found the problem (`found_in`), or if that check did not read all HSMs.
    """
    users = {user.name.lower(): user for user in evidence.users or ()}
    users_with_problems = {
        problem.finding.name.lower() for problem in problems if problem.finding.subject.topic is Topic.USERS
    }
    for problem in problems:
        finding = problem.finding
        if finding.subject.topic is Topic.USERS and finding.name:
            if finding.name.lower() not in users:
                yield finding.problem_id, Sighting.ABSENT
            elif not users[finding.name.lower()].troubles:
                yield finding.problem_id, Sighting.IN_ORDER
        elif finding.subject.topic in (Topic.KEYS, Topic.LOGIN):
            if not finding.owner or finding.owner in users:
                continue
            hsms_then = {*problem.found_in.scope.hsms}
            hsms_changed = bool(evidence.moving) or hsms_then != {*evidence.member_ids}
            saw_every_hsm = finding.subject in problem.found_in.scope.subjects  # else an unread HSM may have left
            may_be_lost = finding.owner in users_with_problems or hsms_changed or not saw_every_hsm
            yield finding.problem_id, Sighting.ABSENT if finding.key and may_be_lost else Sighting.DELETED
