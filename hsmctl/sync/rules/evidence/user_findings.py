"""Makes a finding for each user of a real cluster who is locked or differs between HSMs.

`user list` in cloudhsm-cli shows that a user's role, lock, MFA, quorum key or coverage (whether every HSM has the user)
is inconsistent; these are the user's `troubles`. It does not say on which HSM. That is inferred where possible: an HSM
that lacks a user has one more free user slot in CloudWatch, and an HSM that locked a user has logged five failed
logins. Each finding carries this evidence as `Clue`s, and the commands that repair it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.base.command import Blank, Command
from hsmctl.base.fix import Fix
from hsmctl.cluster.rules.audit_log import MissedChange, find_missed_changes
from hsmctl.cluster.rules.count_gaps import FRESH, describe_counts
from hsmctl.cluster.rules.lockout import LOGINS_UNTIL_LOCK, lock_times
from hsmctl.host.rules.quorum import QuorumValues, with_repair_options
from hsmctl.host.rules.user import KMS_USER, HsmUser, Role, UserDefect, acting_admin
from hsmctl.sync.rules.evidence.cluster_evidence import (
    USER_METRIC,
    Certainty,
    Clue,
    ClueSource,
    ClusterEvidence,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
    format_minute,
    some_hsms,
)
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

_TROUBLE_PHRASES = {
    UserDefect.ROLE: "has different roles on the HSMs",
    UserDefect.COVERAGE: "is missing on at least one HSM",
    UserDefect.LOCKED: "is locked",
    UserDefect.LOCKED_SOMEWHERE: "is locked on at least one HSM",
    UserDefect.MFA: "has different MFA settings on the HSMs",
    UserDefect.QUORUM: "has different quorum registrations on the HSMs",
    UserDefect.UNKNOWN: "was listed without its role, lock or coverage",
}


def user_findings(evidence: ClusterEvidence) -> Iterator[SyncFinding]:
    """Yield a finding for each user that is locked, inconsistent or incompletely listed.

    Only `evidence.whole_logs` are consulted: the audit logs without known gaps, in which a missing entry means
    something.
    """
    users_with_problems = [user for user in evidence.users or () if user.troubles]
    if not users_with_problems:
        return
    missed_changes = find_missed_changes(evidence.whole_logs)
    for user in users_with_problems:
        yield _user_finding(user, evidence, [change for change in missed_changes if change.user.lower() == user.name])


def with_admin_steps(finding: SyncFinding, users: Sequence[HsmUser], values: QuorumValues | None) -> SyncFinding:
    """Return any finding with commands that one of these users can run, or with the step that says that none can."""
    repair = with_repair_options(finding.repair, users, values)
    if repair == finding.repair:
        return finding
    if acting_admin(users) is None:
        return _with_only_step(finding, Fix(says=repair))
    steps = (replace(step, command=with_repair_options(step.command, users, values)) for step in finding.steps)
    return replace(finding, repair=repair, steps=tuple(steps))


def with_lockout(findings: Sequence[SyncFinding], users: Sequence[HsmUser], fix: Fix) -> tuple[SyncFinding, ...]:
    """Give one finding about a user, if possible an admin, the way back from a lock of all admins."""
    admins = {user.name for user in users if user.role == Role.ADMIN}
    about_users = (finding for finding in findings if finding.troubles)
    first = min(about_users, key=lambda finding: finding.name not in admins, default=None)
    return tuple(_with_only_step(finding, fix) if finding is first else finding for finding in findings)


def advice_without_admin(findings: Sequence[SyncFinding]) -> dict[str, str]:
    """Return by user the advice of a check that has found no admin who can log in."""
    steps = {finding.name: finding.steps[0] for finding in findings if finding.troubles and finding.steps}
    return {name: step.says for name, step in steps.items() if not step.command}


def _with_only_step(finding: SyncFinding, fix: Fix) -> SyncFinding:
    """The step is a sentence, because no command repairs this cluster without a person's decision."""
    return replace(finding, repair="", steps=(NextStep(StepAction.REPAIR, "", str(fix)),))


def explains_user_counts(evidence: ClusterEvidence) -> bool:
    """Return whether the users listed as missing somewhere are enough to explain the differing counts."""
    free_slots = evidence.counts.get(USER_METRIC, {}).values()
    return max(free_slots, default=0) - min(free_slots, default=0) <= _count_missing_users(evidence)


def missed_clue(change: MissedChange) -> Clue:
    """Describe a change that one HSM did not log while others did. It is only a hint: entries can get lost."""
    says = f"{change.hsm_id} did not log: {change.what}, {format_minute(change.at)} ({change.others} did)."
    return Clue("An HSM missed a change", says, ClueSource.AUDIT_LOG)


def _count_missing_users(evidence: ClusterEvidence) -> int:
    return sum(UserDefect.COVERAGE in user.troubles for user in evidence.users or ())


def _user_finding(user: HsmUser, evidence: ClusterEvidence, changes: Sequence[MissedChange]) -> SyncFinding:
    """Return the finding for one user with `troubles`.

    Args:
        changes: The changes of this user that some HSMs logged and one did not.
    """
    troubles = user.troubles
    hsms, since, clues = _locate_problem(user, evidence, changes)
    says = " and ".join(_TROUBLE_PHRASES[trouble] for trouble in troubles)
    certainty = Certainty.UNKNOWN
    if hsms:
        certainty = Certainty.PROBABLE
        where = f", probably on {some_hsms(hsms)} ({len(hsms)} of {len(evidence.active)})"
        says = says.replace(" on at least one HSM", where, 1)
    finding = SyncFinding(
        EvidenceKind.USER,
        user.name,
        ", ".join(troubles),
        SyncSeverity.UNSEEN,
        EvidenceLevel.HOST,
        headline=f"User {user.name} {says}",
        cause=troubles[0],
        troubles=troubles,
        hsms=hsms,
        holders=_holders(user, evidence),
        certainty=certainty,
        since=since,
        clues=(_listing_clue(user, evidence), *clues),
    )
    if troubles == (UserDefect.UNKNOWN,):
        return finding
    steps = tuple(_repair_steps(user, evidence))
    return replace(
        finding, severity=SyncSeverity.DRIFT, repair=steps[0].command, effect=_effect(user, evidence), steps=steps
    )


def _effect(user: HsmUser, evidence: ClusterEvidence) -> str:
    if user.troubles == (UserDefect.QUORUM,):
        effect = "Its approvals can be rejected."
    elif UserDefect.LOCKED in user.troubles:
        effect = "It cannot log in."
    else:
        effect = "Its logins can fail."
    if user.name in evidence.failed_logins:
        effect += " Its keys were not checked."
    return effect


def _listing_clue(user: HsmUser, evidence: ClusterEvidence) -> Clue:
    says = f"role {user.role}, locked {user.locked}, cluster-coverage {user.coverage}"
    if user.mfa:
        says += f", MFA {user.mfa}"
    if user.quorum:
        says += f", quorum {user.quorum}"
    return Clue(f"{evidence.host or 'The client host'} lists the user", f"{says}.", ClueSource.CLI)


def _locate_problem(
    user: HsmUser, evidence: ClusterEvidence, changes: Sequence[MissedChange]
) -> tuple[tuple[str, ...], datetime | None, tuple[Clue, ...]]:
    """Return the HSMs on which the user is missing or locked, since when, and the evidence for that.

    No HSM is returned if the counts and logs cannot tell.

    Args:
        changes: The changes of this user that some HSMs logged and one did not.
    """
    clues = tuple(map(missed_clue, changes))
    since = changes[-1].at if changes else None
    if UserDefect.COVERAGE in user.troubles:
        hsms = _hsms_without_users(evidence)
        if not hsms:
            return (), since, clues
        says = f"Free slots: {describe_counts(evidence.counts[USER_METRIC])}."
        return hsms, since, (Clue("The HSMs have different numbers of users", says, ClueSource.CLOUDWATCH), *clues)
    if {UserDefect.LOCKED, UserDefect.LOCKED_SOMEWHERE}.isdisjoint(user.troubles):
        return (), since, clues
    locks = lock_times(user.name, evidence.whole_logs)
    if not locks:
        return (), since, clues
    hsms = ()
    if UserDefect.LOCKED_SOMEWHERE in user.troubles and len(locks) < len(evidence.active):
        hsms = tuple(sorted(locks))
    says = f"{some_hsms(sorted(locks))} logged {LOGINS_UNTIL_LOCK} failed logins in a row."
    return hsms, min(locks.values()), (Clue("Logins failed", says, ClueSource.AUDIT_LOG), *clues)


def _hsms_without_users(evidence: ClusterEvidence) -> tuple[str, ...]:
    """Return the HSMs that lack all missing users, judged by free slots; none if the counts cannot tell.

    For example, with one missing user and 1000, 1000 and 1001 free slots, the third HSM lacks it. With two missing
    users and 1000, 1001 and 1001, it is unknown which HSM lacks which.
    """
    free_slots = evidence.counts.get(USER_METRIC, {})
    every_hsm_counted = evidence.sees_every_hsm and free_slots.keys() >= {*evidence.active}
    if not every_hsm_counted or not explains_user_counts(evidence):
        return ()
    slots_without_users = min(free_slots.values(), default=0) + _count_missing_users(evidence)
    return tuple(sorted(hsm_id for hsm_id, slots in free_slots.items() if slots == slots_without_users))


def _holders(user: HsmUser, evidence: ClusterEvidence) -> tuple[str, ...]:
    """Return the HSMs known to have a user who is missing elsewhere: those with the fewest free user slots.

    With 1000, 1000 and 1001 free slots, these are the first two HSMs.
    """
    if (
        UserDefect.COVERAGE not in user.troubles
        or UserDefect.ROLE in user.troubles
        or not _hsms_without_users(evidence)
    ):
        return ()
    counts = CountHistory(evidence, USER_METRIC).last_minute()
    if counts is None or evidence.at is None or evidence.at - counts.at > FRESH:
        return ()
    return tuple(hsm_id for hsm_id, gap in counts.gaps.items() if not gap)


def kms_user_repair(cluster_id: str) -> Command:
    """Return the command that repairs kmsuser; the `user` commands refuse it while a key store uses it."""
    return Command(
        "kms store repair", cluster=cluster_id, options={"--new-password": True, "--allow-outage": Blank("REASON")}
    )


def _repair_steps(user: HsmUser, evidence: ClusterEvidence) -> Iterator[NextStep]:
    """Yield the commands that can repair the user. If there are several, the operator chooses one.

    If the roles differ, keeping the admin is not offered if this check has logged in, or tried to, as that crypto user,
    because the crypto user's keys would be lost.
    """
    cluster_id = evidence.cluster_id
    name = user.name
    troubles = set(user.troubles)
    repair = Command("user repair", name, cluster=cluster_id)
    if name == KMS_USER and troubles <= {UserDefect.LOCKED, UserDefect.LOCKED_SOMEWHERE, UserDefect.COVERAGE}:
        says = "Its keys cannot be used until it is connected again."
        yield NextStep(StepAction.REPAIR, "Repair the key store", says, kms_user_repair(cluster_id))
        yield NextStep(StepAction.REPAIR, "Repair the user", "Only if the cluster has no key store.", repair)
    elif UserDefect.ROLE in troubles:
        roles = [Role.CRYPTO_USER]
        if name not in (
            *evidence.failed_logins,
            *map(str.lower, evidence.as_users),
        ):  # the context's users own keys
            roles.append(Role.ADMIN)
        for role in roles:
            says = "Only if that is its intended role. The user with the other role is deleted."
            yield NextStep(
                StepAction.REPAIR, f"Keep the role {role}", says, repair.with_changes(options={"--role": role})
            )
    elif troubles <= {UserDefect.LOCKED, UserDefect.LOCKED_SOMEWHERE}:
        command = Command("user unlock", name, cluster=cluster_id)
        says = "An admin sets its password. The stored one may be an old one, so compare it with the applications'."
        yield NextStep(StepAction.REPAIR, "Unlock the user", says, command)
    elif troubles == {UserDefect.QUORUM}:
        command = Command("quorum register", name, cluster=cluster_id, options={"--key": f"{name}.pem"})
        yield NextStep(StepAction.REPAIR, "Register the user again", "You need the user's private key file.", command)
    else:
        yield NextStep(StepAction.REPAIR, "Repair the user", "An admin makes it the same on every HSM.", repair)
