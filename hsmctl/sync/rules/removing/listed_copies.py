"""Decides whether a key or user that a check has listed is on an HSM that stays.

AWS reports that a key or user is *uneven*: only some HSMs have it, or have it with that value or role. It does not say
which. So the key is at risk until an HSM that stays is among its *holders*. That takes a *reading*, which lists each
HSM by itself, or CloudWatch's counts together with a listing by every owner. A guess shows nothing, and neither do
equal counts: an HSM that has the only copy of one key and lacks another has as many keys as the others.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.cluster.rules.count_gaps import FRESH, SETTLED
from hsmctl.cluster.rules.silent_hsms import describe_shortfall
from hsmctl.host.rules.user import FULL, HsmUser, UserDefect
from hsmctl.state.rules.observation import RECENT, Observation, SeenKey, StoredFinding, Subject, Topic, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, EvidenceKind, SyncSeverity
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import MISSING
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.sightings import KeyIndex, seen_key
from hsmctl.sync.rules.evidence.unlisted_owners import last_unlisted_owners

_SAME_VALUE = ("attributes", "sharing")
"""The causes of findings about a key that is on every HSM with the same value, so that no removal can lose it."""
PAUSES = 3
"""For how many pauses of 15 seconds a key that may be new is awaited."""
BUSY_PAUSES = 60
"""The same for a key that is known to be new, on a cluster whose counts show that many keys are being copied."""


def uneven_copies(problems: Sequence[OpenProblem], evidence: ClusterEvidence, leaving: int) -> list[OpenProblem]:
    """Return the problems of keys and users that only some HSMs hold, or hold in that form.

    What no HSM lists any more (`vanished_in`) is left out, because a removal cannot lose it.

    Here `leaving` is the number of HSMs that are removed. If the client host reaches more HSMs than that, a missing key
    or user that all of them have is left out, because one of those HSMs remains.
    """
    if (evidence.connected or 0) <= leaving:
        evidence = replace(evidence, keys=None, users=None)
    same_keys = even_keys(evidence)
    even_users = {user.name for user in evidence.users or () if not user.troubles}

    def is_uneven(finding: StoredFinding) -> bool:
        if finding.subject.topic is Topic.USERS:
            return finding.cause == UserDefect.ROLE or (finding.is_partial and finding.name not in even_users)
        if finding.is_partial and finding.key and finding.key.reference:
            return not same_keys.same_as(finding.key)
        return finding.subject.topic is Topic.KEYS and finding.cause not in _SAME_VALUE

    return [problem for problem in problems if not problem.vanished_in and is_uneven(problem.finding)]


def without_outdated_holders(problems: Sequence[OpenProblem], observations: Sequence[Observation]) -> list[OpenProblem]:
    """Return the problems, with the holders of a user cleared where they may come from outdated counts.

    Counts arrive minutes late. If a check found all users in order at most `FRESH` (5 minutes) before a problem was
    found, or at any later time, the counts may be from before the problem began. They then say nothing about where the
    user is.
    """
    passed_times = [check.at for check in observations if check.passed and Subject(Topic.USERS) in check.scope.subjects]
    current_problems = []
    for problem in problems:
        follows_passed_check = any(problem.found_in.at - passed_at <= FRESH for passed_at in passed_times)
        if problem.finding.subject.topic is Topic.USERS and follows_passed_check:
            current_problems.append(replace(problem, finding=replace(problem.finding, holders=())))
        else:
            current_problems.append(problem)
    return current_problems


def is_at_risk(
    problem: OpenProblem, leaving: Collection[str], staying: Collection[str], now: datetime, unnamed_dead: int = 0
) -> bool:
    """Return whether the removal may lose the uneven key or user of this problem.

    The key or user is at risk in four cases:

    1. The latest report is older than `RECENT` (24 hours).

    2. It is a user, and a leaving HSM is among its holders.

    3. After a recent reading, a leaving HSM may have another value of the key, which would be lost. A leaving HSM is
    cleared of that if it was read with the usual value. If the reading found the key missing somewhere (`is_partial`),
    an HSM that lacks it or was not read is cleared too.

    4. No HSM that stays is a holder, or no more than may be dead (`unnamed_dead`).

    For example, a reading finds a key on A and B but not on C. Removing A is safe, and removing A and B is not.
    """
    if now - problem.found_in.at > RECENT:
        return True
    if problem.finding.subject.topic is Topic.USERS and not {*problem.finding.holders}.isdisjoint(leaving):
        return True  # the counts may be outdated, and the operator can simply repair the user first
    if reading := _recent_reading(problem, now):
        finding, read_hsms = reading
        hsms_without_other_value = {*finding.holders}
        if finding.is_partial:
            hsms_without_other_value.update(finding.hsms, {*leaving} - read_hsms)
        if not hsms_without_other_value.issuperset(leaving):
            return True
    return len(good_holders(problem, now).intersection(staying)) <= unnamed_dead


def good_holders(problem: OpenProblem, now: datetime) -> set[str]:
    """Return the HSMs that are known to have the key or user of a problem, with its usual value.

    A reading overrules the counts, except for HSMs that joined later. A holder that the counts now suspect may have
    lost the key since the reading.
    """
    holders = {*problem.finding.holders}
    if reading := _recent_reading(problem, now):
        finding, read_hsms = reading
        return (holders - read_hsms) | ({*finding.holders} - {*problem.finding.hsms})
    return holders


def _recent_reading(problem: OpenProblem, now: datetime) -> tuple[StoredFinding, set[str]] | None:
    """Return what a reading of the last day has found, and the HSMs that it has read."""
    if problem.reading and problem.read_in and now - problem.read_in.at <= RECENT:
        return problem.reading, {*problem.read_in.scope.hsms}
    return None


def user_remains(
    name: str, users: Mapping[str, Sequence[HsmUser]], staying: Collection[str], evidence: ClusterEvidence
) -> bool:
    """Return whether the HSMs that remain have an uneven user, in each role that it has on any HSM.

    The result is false if no HSM lists the user. It is also false if all list it with one role, since that contradicts
    the report that it is uneven, unless a DEGRADED HSM, which was not read, can explain that report.

    Args:
        users: The users of each ACTIVE HSM by its id, read one HSM at a time.
    """
    roles = {hsm_id: user.role for hsm_id, listed in users.items() for user in listed if user.name == name}
    all_roles = {*roles.values()}
    if not roles or (len(roles) == len(users) and len(all_roles) == 1 and not evidence.degraded):
        return False  # the user was reported as uneven, so listings without a difference are not believed
    return all_roles == {roles[hsm_id] for hsm_id in roles.keys() & {*staying}}


def allowed_pauses(finding: StoredFinding, report: CoverageReport) -> int:
    """Return for how many pauses AWS may still copy a key that is at risk, before the removal is refused.

    A new key gets more if the counts change so quickly that they would not show the loss of a single key. A missing key
    whose time of creation is unknown may be new. Waiting cannot help with anything else, such as a user or a key that
    had been on every HSM.
    """
    age = report.evidence.ages.get(finding.key.reference) if finding.key else None
    if age is None or age.was_everywhere:
        return 0
    if finding.is_new and report.smallest_gap > 1:
        return BUSY_PAUSES
    if finding.is_new or (finding.cause == MISSING and age.earliest is None):
        return PAUSES
    return 0


def may_be_new(finding: StoredFinding, evidence: ClusterEvidence) -> bool:
    """Return whether AWS may still be copying a missing key. The log of its creation can be minutes late."""
    age = evidence.ages.get(finding.key.reference) if finding.key and finding.is_partial else None
    if age is None or age.was_everywhere or age.is_overdue:
        return finding.is_new
    if age.made_at is None:
        return age.made_after is not None
    return evidence.at is not None and evidence.at - age.made_at < SETTLED


def owners_worth_listing(at_risk: Sequence[OpenProblem], evidence: ClusterEvidence, obstacle: str) -> tuple[str, ...]:
    """Return the unlisted crypto users whose listing could show where the keys at risk are.

    `obstacle` says why the HSMs were not read one by one. Then only counts can locate a key, and counts need the keys
    of every user. Without an obstacle, the user who listed the key is enough.
    """
    if evidence.keys is None:
        return ()
    key_users = {problem.finding.subject.name for problem in at_risk}
    return tuple(owner for owner in evidence.unlisted_owners if obstacle or owner in key_users)


def is_gone(key: SeenKey, subject: Subject, evidence: ClusterEvidence) -> bool:
    """Return whether the HSMs that answer no longer list a key, while another HSM does not answer.

    `subject` names the crypto user who listed the key before. That user must have logged in again (`as_users`), and the
    listing must have as many keys as cloudhsm-cli announced (`total`).
    """
    listed_keys = evidence.keys or ()
    if evidence.reaches_all:
        return False
    if subject not in map(keys_of, evidence.as_users) or (evidence.total or 0) > len(listed_keys):
        return False
    return not KeyIndex(map(seen_key, listed_keys)).same_as(key)


def unlisted_owners(
    evidence: ClusterEvidence, observations: Sequence[Observation], now: datetime
) -> tuple[str, ...] | None:
    """Return the crypto users whose keys are unknown.

    The result is None if every key was listed, and empty if not even the names of those users are known. If the current
    check has listed no keys, the answer comes from the last check among `observations` that did.
    """
    if evidence.keys is not None:
        return None if evidence.sees_every_key else evidence.unlisted_owners
    earlier_owners = last_unlisted_owners(observations, now)
    if earlier_owners is not None:
        return earlier_owners or None
    if evidence.users is not None:
        return evidence.unlisted_owners or None
    return ()


def even_keys(evidence: ClusterEvidence) -> KeyIndex:
    """Return the keys that are the same on every HSM that the client host reaches."""
    return KeyIndex(seen_key(key) for key in evidence.keys or () if key.coverage == FULL and not key.differing)


def why_incomplete(report: CoverageReport, failed_count: int = 0) -> str:
    """Return what kept a check from seeing the keys of every HSM; empty if nothing did.

    A new key that is missing somewhere is `UNSEEN` too, but is no reason, because it was seen and is judged as uneven.

    Args:
        failed_count: How many HSMs the host may miss, because they have failed.
    """
    evidence = report.evidence
    if evidence.keys is None:
        return (
            evidence.failures.get(EvidenceLevel.LOGIN) or evidence.failures.get(EvidenceLevel.HOST) or report.headline
        )
    if EvidenceLevel.LOGIN in evidence.failures:
        return evidence.failures[EvidenceLevel.LOGIN]
    user_names = {user.name for user in evidence.users or ()}
    for unlisted in evidence.unlisted:
        if unlisted.has_failed and unlisted.user in user_names:  # even one whose keys a sync check may only count
            return f"{unlisted.user}: {unlisted.why}"
    if evidence.was_cut_short or (evidence.connected or 0) < max(1, evidence.members - failed_count):
        return connection_shortfall(evidence)
    for finding in report.findings:
        if finding.kind is EvidenceKind.KEY and finding.severity is SyncSeverity.UNSEEN and finding.cause != MISSING:
            return finding.sentence
    return ""


def connection_shortfall(evidence: ClusterEvidence) -> str:
    """Say that the client host does not reach every HSM."""
    return describe_shortfall(evidence.host, evidence.connected or 0, evidence.members, evidence.failed_ids)
