"""Converts the report on a real cluster into an `Observation`, the form in which a check is stored.

`status` and the guards of a removal derive the open problems from these observations. An observation has three parts.
Its scope is the subjects that the check saw completely; a subject is one part of the cluster, such as the users or the
keys of one crypto user. Its findings are what was wrong. Its sightings say what became of earlier problems: in order,
absent or deleted.

The scope must be exact, because a stored problem can be closed by a check that covers its subject. For example, a check
that could not log in as `billing` must leave that user's missing key open. CloudWatch's counts are not stored, because
`status` reads them itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.cluster.rules.client_addresses import address_problems
from hsmctl.cluster.rules.client_ownership import STRANDED
from hsmctl.host.rules.user import FULL, UserDefect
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
    cut_off_id,
    keys_of,
    sentence_finding,
)
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    ClusterEvidence,
    EvidenceKind,
    EvidenceLevel,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING
from hsmctl.sync.rules.evidence.stored_findings import to_details
from hsmctl.sync.rules.key_scope import UnlistedReason
from hsmctl.sync.rules.sightings import key_sightings, seen_key, with_problem_ids
from hsmctl.sync.rules.unlisted_owners import UNLISTED_OWNERS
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
    if evidence.configured is not None:
        sentences = address_problems(evidence.host, evidence.hsms, evidence.configured)
        if evidence.reaches_all or not sentences:  # a host that misses HSMs has a finding already
            addresses = Subject(Topic.ADDRESSES, evidence.host)
            subjects.add(addresses)
            findings += [sentence_finding(addresses, says) for says in sentences]
    for host in evidence.skipped_hosts:
        # A host is stranded if all HSM addresses in its configuration are out of date.
        if host.is_stranded:
            addresses = Subject(Topic.ADDRESSES, host.name)
            subjects.add(addresses)
            findings.append(sentence_finding(addresses, host.says, STRANDED))
    key_count = None
    if evidence.keys is not None:
        key_count = count_keys(key.object_class for key in evidence.keys if key.token)
    return Observation(
        at=now,
        scope=Scope(subjects=frozenset(subjects), hsms=evidence.member_ids),
        findings=tuple(findings),
        sightings=_sightings(report, problems, subjects),
        key_count=key_count,
    )


def as_sync_check(observation: Observation, report: CoverageReport) -> Observation:
    """Return the observation with what only a full sync check stores: its verdict, and why it was incomplete.

    The levels of evidence are `control` (CloudWatch), `host` (cloudhsm-cli on a client host) and `login` (the keys of
    crypto users). Each level that the check tried becomes a `CHECK` subject, and what went wrong at that level is
    stored under it. So a later check that reads the level closes those findings. `login` also counts as tried if no
    user's keys have to be listed (`needs_no_login`). If the operator named a host that does not serve the cluster, only
    `control` counts.

    Two more subjects can be added. `UNEXPLAINED_VERDICT` closes the failed checks of earlier releases, which stored
    only a verdict. `COUNTED_KEYS` marks a check that compared all keys by count alone, as the settings allow
    (`are_counts_enough`).

    `unlisted_users` are the crypto users who may have keys that were not listed. The detail `UNLISTED_OWNERS` also has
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
    subjects = {Subject(Topic.CHECK, level) for level in levels}
    if EvidenceLevel.HOST in levels:
        subjects.add(UNEXPLAINED_VERDICT)
    unlisted_users = evidence.key_scope.open_users if evidence.key_scope else ()
    if evidence.are_counts_enough and evidence.reaches_all:
        subjects.add(COUNTED_KEYS)
        unlisted_users = evidence.unlisted_owners
    details = dict(observation.details)
    if evidence.keys is not None and evidence.unlisted_owners:
        details[UNLISTED_OWNERS] = list(evidence.unlisted_owners)
    check_failures = [
        stored_finding(finding, Subject(Topic.CHECK, finding.source))
        for finding in report.problems
        if finding.source in levels
        and not is_cluster_problem(finding)
        and finding.kind is not EvidenceKind.COUNT
        and finding.cause != GONE
    ]
    return replace(
        observation,
        scope=replace(observation.scope, subjects=observation.scope.subjects | subjects),
        findings=(*observation.findings, *check_failures[:MOST_DETAILED]),
        verdict=report.verdict,
        says=report.summary,
        unlisted_users=unlisted_users,
        details=details,
    )


def count_keys(object_classes: Iterable[str]) -> ListedKeyCount:
    """Return the number of keys, given the class of each."""
    classes = list(object_classes)
    return ListedKeyCount(len(classes), classes.count(ObjectClass.PRIVATE) + classes.count(ObjectClass.PUBLIC))


def subjects_seen(report: CoverageReport) -> set[Subject]:
    """Return the subjects that a check saw completely, on every HSM.

    There are none unless the client host was connected to all HSMs. A crypto user who logged in covers its LOGIN
    subject, which closes the problem of a refused password. It also covers its keys, if cloudhsm-cli listed as many as
    it announced (`total`). `UNATTRIBUTED_KEYS`, the keys without regard to their user, also needs that no login failed.

    A subject is taken out again if a finding says that part of it could not be checked (UNSEEN), unless that finding is
    only about a missing key that may be new.
    """
    evidence = report.evidence
    subjects: set[Subject] = set()
    if not evidence.reaches_all:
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

    Return None for what AWS itself reports, which is not stored as a problem of the cluster.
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
    """Return whether a finding is stored as a problem of the cluster, and not only as a failure of this check.

    Such problems are differences, missing or new keys, and refused passwords.
    """
    is_wrong = finding.severity in (SyncSeverity.DRIFT, SyncSeverity.ATTRIBUTES)
    # Of the findings about connections, only that of a refused password names a user.
    is_refused_password = finding.kind is EvidenceKind.CONNECTION and bool(finding.listed_by)
    return subject_of(finding) is not None and (is_wrong or is_refused_password or finding.cause in (COPYING, MISSING))


def stored_finding(finding: SyncFinding, subject: Subject, *, detailed: bool = True) -> StoredFinding:
    """Convert a finding of a sync check into the `StoredFinding` that an observation stores.

    Args:
        detailed: Whether to store its evidence and steps too.
    """
    return StoredFinding(
        subject=subject,
        problem_id=" ".join((*subject, finding.kind, finding.name)),
        says=finding.sentence,
        name=finding.name,
        cause=finding.cause,
        is_partial=finding.cause in (MISSING, LOST, HALF_DELETED, COPYING) or UserDefect.COVERAGE in finding.troubles,
        is_new=finding.cause == COPYING,
        hsms=finding.hsms,
        holders=finding.holders,
        details=to_details(finding) if detailed else None,
    )


def _findings_to_store(report: CoverageReport) -> Iterator[StoredFinding]:
    """Yield the findings to store. A finding about a key pair is stored once for each half."""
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
    """Return what the check saw of each open problem, by problem id; nothing unless it reached every HSM.

    A listed key is in order if every HSM has it and no finding names it. A key whose proof had failed is never marked
    as in order here, because a listing does not use the key. The problem that this client host did not connect to the
    HSMs (`cut_off_id`) is in order, since it just has.

    If the users were listed, what `_user_sightings` says overrides the other sightings, except those that are in order.
    """
    evidence = report.evidence
    if not problems or not evidence.reaches_all:
        return {}
    references_with_findings = {reference for finding in report.findings for reference in finding.references}
    is_consistent = {
        seen_key(key): key.coverage == FULL and key.reference not in references_with_findings
        for key in evidence.keys or ()
    }
    if not evidence.sees_every_key:
        subjects = subjects - {UNATTRIBUTED_KEYS}
    sightings = key_sightings(problems, is_consistent, subjects)
    for problem in problems:
        if problem.finding.problem_id == cut_off_id(evidence.host):
            sightings[problem.finding.problem_id] = Sighting.IN_ORDER
        if problem.finding.cause == FAILED_PROOF and sightings.get(problem.finding.problem_id) is Sighting.IN_ORDER:
            del sightings[problem.finding.problem_id]
    if Subject(Topic.USERS) in subjects:
        sightings = sightings | dict(_user_sightings(evidence, problems)) | _in_order_sightings(sightings)
    return sightings


def _in_order_sightings(sightings: dict[str, Sighting]) -> dict[str, Sighting]:
    return {problem_id: sighting for problem_id, sighting in sightings.items() if sighting is Sighting.IN_ORDER}


def _user_sightings(evidence: ClusterEvidence, problems: Sequence[OpenProblem]) -> Iterator[tuple[str, Sighting]]:
    """Yield what the list of users shows about open problems, as pairs of problem id and sighting.

    If a user is gone, the problems of its keys and password count as DELETED with it. A key is only ABSENT, so possibly
    lost, if its owner may have vanished with an HSM: the user had a problem too, the HSMs have changed, or not all were
    read.
    """
    users = {user.name.lower(): user for user in evidence.users or ()}
    reported_users = {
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
            may_be_lost = finding.owner in reported_users or hsms_changed or not saw_every_hsm
            yield finding.problem_id, Sighting.ABSENT if finding.key and may_be_lost else Sighting.DELETED
