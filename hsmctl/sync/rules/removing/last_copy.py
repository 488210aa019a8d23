"""Decides whether HSMs that are to be removed (`leaving`) may hold the last copy of a key or user.

The guard of an HSM deletion runs a sync check and then calls these functions. `uneven_copies` picks the *uneven* keys
and users, which only some HSMs have, or have with that value or role. `is_at_risk` and `user_remains` decide for each
whether an HSM that remains has it. `copies_at_risk` describes the rest, and `no_last_copy` makes them a precondition of
the deletion. The operator can override that with a reason, called a waiver.

AWS reports that a key or user is not on every HSM, but not where it is. So it is at risk until a remaining HSM is among
its *holders*, the HSMs known to have it. That takes a *reading*, which lists each HSM by itself, or CloudWatch's
*counts* per HSM together with a listing by every owner. A guess shows nothing, and neither do equal counts: an HSM that
has the only copy of one key and lacks another has as many keys as the others.

`evidence` is what the current check has read, and `report` its verdict on that. `observations` are the stored results
of checks, and `problems` are their findings that no later check has seen repaired. *Unlisted owners* are crypto users
as whom nobody has logged in, so that their keys are unknown.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from urllib.parse import quote

from hsmctl.base.command import Command, join_text, waive
from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import and_more, instant, list_names, pluralize, printable
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER, UNCHECKED_WAIVER, SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.cluster.rules.count_gaps import FRESH
from hsmctl.host.rules.user import FULL, HsmUser, UserDefect
from hsmctl.state.rules.observation import NEVER, RECENT, Observation, SeenKey, StoredFinding, Subject, Topic, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    LASTING_GAP,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    EvidenceLevel,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import MISSING
from hsmctl.sync.rules.evidence.sightings import KeyIndex, seen_key
from hsmctl.sync.rules.evidence.unlisted_owners import hsms_that_missed_keys, last_unlisted_owners, owner_names
from hsmctl.sync.rules.removing.unlisted_counts import compare_unlisted

_SAME_VALUE = ("attributes", "sharing")
"""The causes of findings about a key that is on every HSM with the same value, so that no removal can lose it."""
_MOST_NAMED = 3
PAUSES = 3
"""For how many pauses of 15 seconds a key that may be new is awaited."""
BUSY_PAUSES = 60
"""The same for a key that is known to be new, on a cluster whose counts show that many keys are being copied."""


@dataclass(frozen=True, kw_only=True)
class LastCopyInputs(Inputs):
    """What a plan stores so that the check can be repeated before a deletion."""

    leaving: tuple[str, ...]
    """The HSM of the step, and those that later steps delete."""
    keys: tuple[str, ...] = ()
    """The percent-encoded names of the keys and users at risk; a waiver covers these and no others."""
    unchecked_reason: str = ""
    """The operator's reason for going on if the keys cannot be checked."""


@dataclass(frozen=True, slots=True)
class CopyAtRisk:
    """A key or user that may be lost, and the finding that shows it."""

    name: str
    says: str
    is_user: bool = False
    is_unlisted: bool = False
    """Whether this stands for any key of the unlisted owners. `name` is then the id of the HSM that may have it."""
    is_out_of_reach: bool = False
    """Whether only an HSM that does not answer could show if the key still exists."""
    surplus: int = 0
    """How many more unlisted keys that HSM has than every remaining one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovalRisks:
    """What is known about the keys and users of the HSMs that are removed."""

    copies: tuple[CopyAtRisk, ...] = ()
    basis: str = ""
    """What was checked, and what was not."""
    failure: str = ""
    """Why a check that should have run has not seen the keys of every HSM."""
    unlisted_owners: tuple[str, ...] = ()
    """The crypto users whose keys were not listed."""
    owners_to_list: tuple[str, ...] = ()
    """The unlisted owners whose listing could show where a key at risk is."""
    obstacle: str = ""
    """Why the HSMs were not read one by one."""
    rests_on_counts: bool = False
    """Whether there may be keys that only the counts show."""
    password_command: str = ""
    """The command that says where the passwords of `owners_to_list` are."""


def uneven_copies(problems: Sequence[OpenProblem], evidence: ClusterEvidence, leaving: int) -> list[OpenProblem]:
    """Return the problems of keys and users that only some HSMs hold, or hold in that form.

    What no HSM lists any more (`vanished_in`) is left out, because a removal cannot lose it.

    Here `leaving` is the number of HSMs that are removed. If the client host reaches more HSMs than that, a missing key
    or user that all of them have is left out, because one of those HSMs remains.
    """
    if (evidence.connected or 0) <= leaving:
        evidence = replace(evidence, keys=None, users=None)
    even_keys = _even_keys(evidence)
    even_users = {user.name for user in evidence.users or () if not user.troubles}

    def is_uneven(finding: StoredFinding) -> bool:
        if finding.subject.topic is Topic.USERS:
            return finding.cause == UserDefect.ROLE or (finding.is_partial and finding.name not in even_users)
        if finding.is_partial and finding.key and finding.key.reference:
            return not even_keys.same_as(finding.key)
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


def is_at_risk(problem: OpenProblem, leaving: Collection[str], evidence: ClusterEvidence, now: datetime) -> bool:
    """Return whether the removal may lose the uneven key or user of this problem.

    The key or user is at risk in four cases:

    1. The latest report is older than `RECENT` (24 hours).

    2. It is a user, and a leaving HSM is among its holders.

    3. After a recent reading, a leaving HSM may have another value of the key, which would be lost. A leaving HSM is
    cleared of that if it was read with the usual value. If the reading found the key missing somewhere (`is_partial`),
    an HSM that lacks it or was not read is cleared too.

    4. No healthy HSM that remains is a holder.

    For example, a reading finds a key on A and B but not on C. Removing A is safe, and removing A and B is not.
    """
    if now - problem.found_in.at > RECENT:
        return True
    holders = {*problem.finding.holders}
    if problem.finding.subject.topic is Topic.USERS and not holders.isdisjoint(leaving):
        return True  # the counts may be outdated, and the operator can simply repair the user first
    reading = problem.reading
    if reading and problem.read_in and now - problem.read_in.at <= RECENT:
        read_hsms = {*problem.read_in.scope.hsms}
        hsms_without_other_value = {*reading.holders}
        if reading.is_partial:
            hsms_without_other_value.update(reading.hsms, {*leaving} - read_hsms)
        if not hsms_without_other_value.issuperset(leaving):
            return True
        # The reading overrules the counts, except for HSMs that joined later. A holder that the counts now suspect may
        # have lost the key since the reading.
        holders = (holders - read_hsms) | ({*reading.holders} - {*problem.finding.hsms})
    return holders.isdisjoint(_remaining(evidence, leaving))


def user_remains(
    name: str, users: Mapping[str, Sequence[HsmUser]], leaving: Collection[str], evidence: ClusterEvidence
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
    return all_roles == {roles[hsm_id] for hsm_id in _remaining(evidence, leaving) & roles.keys()}


def _remaining(evidence: ClusterEvidence, leaving: Collection[str]) -> set[str]:
    """Return the healthy ACTIVE HSMs that are sure to remain."""
    if not {*leaving} <= {hsm.hsm_id for hsm in evidence.hsms}:
        return set()  # CloudHSM replaced one, and its replacement is deleted instead
    return {*evidence.active} - {*leaving, *evidence.unhealthy}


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


def owners_worth_listing(at_risk: Sequence[OpenProblem], evidence: ClusterEvidence, obstacle: str) -> tuple[str, ...]:
    """Return the unlisted crypto users whose listing could show where the keys at risk are.

    `obstacle` says why the HSMs were not read one by one. Then only counts can locate a key, and counts need the keys
    of every user. Without an obstacle, the user who listed the key is enough.
    """
    if evidence.keys is None:
        return ()
    key_users = {problem.finding.subject.name for problem in at_risk}
    return tuple(owner for owner in evidence.unlisted_owners if obstacle or owner in key_users)


def copies_at_risk(
    problems: Sequence[OpenProblem], report: CoverageReport, leaving: Collection[str], began: datetime
) -> Iterator[CopyAtRisk]:
    """Yield what a removal may lose: the key or user of each of these problems, and users that only counts show.

    A new key that the answering HSMs no longer list is marked as out of reach: it was either deleted, or is only on an
    HSM that does not answer.

    If the users were not listed on all HSMs, CloudWatch's user counts (`USER_METRIC`) are the only source. If they show
    every remaining HSM behind, a leaving HSM may have an extra user, which is yielded without a name.

    Args:
        problems: The problems that were already found to be at risk.
        began: When the current check began. A problem from before that is shown with its time.
    """
    for problem in problems:
        finding = problem.finding
        if finding.key and finding.is_new and is_gone(finding.key, finding.subject, report.evidence):
            says = (
                f"key {printable(finding.key.label)} was new at {instant(problem.found_in.at)}, and the HSMs that "
                "answer do not list it: it was deleted since, or is only on an HSM that does not answer"
            )
            yield CopyAtRisk(finding.key.label or finding.name or finding.says, says, is_out_of_reach=True)
            continue
        says = finding.says
        if problem.found_in.at < began:
            says += f" (seen {instant(problem.found_in.at)})"
        name = finding.key.label if finding.key else ""
        yield CopyAtRisk(name or finding.name or finding.says, says, finding.subject.topic is Topic.USERS)
    lists_all_users = report.evidence.users is not None and report.evidence.reaches_all
    # If the users were not all listed, counts that are behind on every remaining HSM are a risk.
    for count_finding in report.findings:
        is_unexplained = count_finding.name == USER_METRIC and not lists_all_users
        if is_unexplained and count_finding.hsms and {*count_finding.hsms} >= _remaining(report.evidence, leaving):
            yield CopyAtRisk("", count_finding.sentence, is_user=True)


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


def unlisted_copies(
    problems: Sequence[OpenProblem], report: CoverageReport, leaving: Collection[str], owners: Collection[str]
) -> Iterator[CopyAtRisk]:
    """Yield a risk for each leaving HSM that has more unlisted keys than the others, or has missed a key.

    The latter was out of step with the others, so it may have a key of the unlisted `owners` that the others lack. An
    HSM has missed a key if an open problem says so, or if its key count stays behind the others' (`LASTING_GAP`).

    Every leaving HSM is suspected if the client host does not reach all HSMs, and a key that was reported missing is on
    all that it does reach. The key is then missing on an unreached HSM, and the host cannot tell which that is.
    """
    hsm_ids = hsms_that_missed_keys(problems)
    for finding in report.findings:
        if finding.name == KEY_METRIC and finding.cause == LASTING_GAP:
            hsm_ids.update(finding.hsms)
    if not report.evidence.reaches_all:
        even_keys = _even_keys(report.evidence)
        missed = [problem.finding for problem in problems if problem.finding.is_partial and not problem.finding.is_new]
        if any(finding.key and even_keys.same_as(finding.key) for finding in missed):
            hsm_ids.update(leaving)  # it is missing on an HSM that the host no longer reaches
    yield from surplus_copies(problems, report.evidence, leaving, owners)
    for hsm_id in sorted(hsm_ids & {*leaving}):
        yield missed_key_risk(hsm_id, owners)


def surplus_copies(
    problems: Sequence[OpenProblem], evidence: ClusterEvidence, leaving: Collection[str], owners: Collection[str]
) -> Iterator[CopyAtRisk]:
    """Yield a risk for each leaving HSM that counts more keys than the others, apart from those that were read."""
    samples = evidence.series.get(KEY_METRIC, {})
    counts = compare_unlisted(problems, samples, leaving, _remaining(evidence, leaving), evidence.at or NEVER)
    for hsm_id, surplus in counts.surplus.items():
        yield surplus_risk(hsm_id, surplus, owners)


def surplus_risk(hsm_id: str, surplus: int, owners: Collection[str]) -> CopyAtRisk:
    """Return the risk of an HSM that counts more unlisted keys than the others."""
    of_owners = f" of {owner_names(owners)}" if owners else ""
    says = f"{hsm_id} counts {pluralize(surplus, 'more key')}{of_owners} than any HSM that remains"
    return CopyAtRisk(hsm_id, says, is_unlisted=True, surplus=surplus)


def missed_key_risk(hsm_id: str, owners: Collection[str]) -> CopyAtRisk:
    """Return the risk of an HSM that was out of step while these users' keys are unknown."""
    says = f"{hsm_id} has already missed a key, and hsmctl cannot list the keys of {owner_names(owners)}"
    return CopyAtRisk(hsm_id, says, is_unlisted=True)


def _even_keys(evidence: ClusterEvidence) -> KeyIndex:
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
        return f"{evidence.host} is connected to {evidence.connected} of {evidence.members} HSMs"
    for finding in report.findings:
        if finding.kind is EvidenceKind.KEY and finding.severity is SyncSeverity.UNSEEN and finding.cause != MISSING:
            return finding.sentence
    return ""


def no_last_copy(cluster_id: str, risks: RemovalRisks, inputs: LastCopyInputs) -> Precondition:
    """Return the precondition that no key or user is known to be only on the HSMs that are removed.

    The names of the copies at risk are stored with `inputs`, so that a waiver covers these and no later ones.

    If some keys were only counted, the precondition holds but is marked as `unknown`, and its `limit` says what was
    left out.
    """
    names = tuple(sorted(set(map(_stored_name, risks.copies))))
    kinds = sorted({"user" if copy.is_user else "key" for copy in risks.copies}) or ["key"]
    base = Precondition(
        key=SafetyCheck.LAST_COPY,
        what="no key or user is known to be only on the HSMs to be removed",
        problem=f"an HSM to be removed may hold the last copy of a {' and of a '.join(kinds)}",
        holds=False,
        grade=Grade.INFERRED,
        inputs=replace(inputs, keys=names).stored(),
    )
    check = Command("sync check", cluster=cluster_id)
    if risks.copies:
        sentences = [copy.says for copy in risks.copies[:_MOST_NAMED]]
        if unnamed_count := len(risks.copies[_MOST_NAMED:]):
            sentences.append(and_more(unnamed_count))
        why = "; ".join(sentences)
        if not any(copy.is_unlisted for copy in risks.copies):
            why = _append_unlisted_owners(why, risks)
        fix = join_text("; or ", _ways_forward(cluster_id, risks))
        if surplus := max(copy.surplus for copy in risks.copies):
            problem = f"by CloudWatch's counts, the removal would destroy {pluralize(surplus, 'key')}"
            base = replace(base, problem=problem).with_inputs(CheckMarks(shows_loss=True))
        return replace(base, why=why, fix=fix, waiver=LAST_COPY_WAIVER)
    if risks.failure:
        unknown = replace(
            base,
            what="the remaining HSMs hold every key",
            unknown=True,
            why=_append_unlisted_owners(str(risks.failure), risks),
            fix="fix what " + check + " reports, or " + waive(UNCHECKED_WAIVER),
            waiver=UNCHECKED_WAIVER,
        )
        return unknown.waived_by(inputs.unchecked_reason)
    passed = replace(base, holds=True, why=_append_unlisted_owners(risks.basis, risks))
    if not risks.rests_on_counts:
        return passed
    limit = "Keys are only counted."
    if risks.unlisted_owners:
        limit = f"The keys of {owner_names(risks.unlisted_owners)} are only counted."
    return replace(passed, unknown=True).with_inputs(CheckMarks(limit=limit))


def _append_unlisted_owners(why: str, risks: RemovalRisks) -> str:
    if not risks.unlisted_owners:
        return why
    return join_text("; ", (why, f"the keys of {printable(', '.join(sorted(risks.unlisted_owners)))} were not listed"))


def _stored_name(copy: CopyAtRisk) -> str:
    """Return the name by which a plan remembers that the operator has accepted this risk."""
    name = quote(copy.name, safe="", errors="replace")
    if copy.surplus:
        return f"surplus:{name}:{copy.surplus}"
    if copy.is_unlisted:
        return f"unlisted:{name}"
    return f"user:{name}" if copy.is_user else name


def support_advice(cluster_id: str) -> str:
    """Return the advice to open a case."""
    return "ask AWS Support: " + Command("sync evidence", cluster=cluster_id)


def _ways_forward(cluster_id: str, risks: RemovalRisks) -> Iterator[str]:
    """Yield the alternatives that a refusal offers, the safest first and the waiver last.

    No waiver is offered where the counts show a loss.
    """
    support = support_advice(cluster_id)
    if any(copy.surplus for copy in risks.copies):
        if risks.password_command:
            yield "let hsmctl list those keys: " + risks.password_command
        elif risks.obstacle:
            yield "let hsmctl read each HSM (" + risks.obstacle + ")"
        yield "keep the HSM, and " + support
        return
    users = [copy.name for copy in risks.copies if copy.is_user and copy.name]
    repairs = ["run " + Command("user repair", user, cluster=cluster_id) for user in users[:_MOST_NAMED]]
    has_unlisted = any(copy.is_unlisted for copy in risks.copies)
    if has_unlisted and risks.password_command:  # that also lets the counts show where a listed key is
        repairs.append("let hsmctl list those keys: " + risks.password_command)
    elif len(repairs) < sum(not copy.is_out_of_reach for copy in risks.copies):
        repairs.append("follow the steps of " + Command("sync check", cluster=cluster_id))
    if repairs:
        yield join_text(", then ", repairs)
    if not has_unlisted and not all(copy.is_user for copy in risks.copies):
        if risks.password_command:
            yield f"let hsmctl list the keys of {list_names(risks.owners_to_list)}: " + risks.password_command
        if risks.obstacle:
            yield "let hsmctl read each HSM (" + risks.obstacle + ")"
        yield support
    if all(copy.is_out_of_reach for copy in risks.copies):
        yield waive(LAST_COPY_WAIVER) + " if you know of the deletion or accept the loss"
    else:
        yield waive(LAST_COPY_WAIVER) + " if you accept the loss"
