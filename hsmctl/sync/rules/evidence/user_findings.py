"""One finding for each user who is locked or differs between HSMs, with the HSM if counts or audit logs show it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.base.command import Blank, Command
from hsmctl.cluster.rules.audit_log import SUCCESS, AuditEntry, MissedChange, missed
from hsmctl.cluster.rules.count_gaps import FRESH, odd_ones
from hsmctl.host.rules.user import KMS_USER, HsmUser, Role, Trouble
from hsmctl.sync.rules.evidence.cluster_evidence import (
    USER_METRIC,
    Certainty,
    Clue,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
    NextStep,
    StepAction,
    minute,
    some_hsms,
)
from hsmctl.sync.rules.evidence.count_history import CountHistory

_ATTEMPTS = 5
"""Failed logins that lock a user (user guide, cloudhsm_cli-login)."""
_WORDS = {
    Trouble.ROLE: "has different roles on the HSMs",
    Trouble.COVERAGE: "is missing on at least one HSM",
    Trouble.LOCKED: "is locked",
    Trouble.LOCKED_SOMEWHERE: "is locked on at least one HSM",
    Trouble.MFA: "has different MFA settings on the HSMs",
    Trouble.QUORUM: "has different quorum registrations on the HSMs",
    Trouble.UNKNOWN: "was listed without its role, lock or coverage",
}


def user_findings(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """The findings about users."""
    troubled = [user for user in evidence.users or () if user.troubles]
    if not troubled:
        return
    changes = missed(evidence.whole_logs)
    for user in troubled:
        yield _finding(user, evidence, [change for change in changes if change.user.lower() == user.name])


def explains_user_counts(evidence: ClusterEvidence) -> bool:
    """Whether the listed users are enough to explain every difference in the counts."""
    free_slots = evidence.counts.get(USER_METRIC, {}).values()
    return max(free_slots, default=0) - min(free_slots, default=0) <= _missing_users(evidence)


def missed_clue(change: MissedChange) -> Clue:
    """A change that one HSM did not log. It is a hint only: log entries can get lost."""
    says = f"{change.hsm_id} did not log: {change.what}, {minute(change.at)} ({change.others} did)."
    return Clue("An HSM missed a change", says, "audit log")


def _missing_users(evidence: ClusterEvidence) -> int:
    return sum(Trouble.COVERAGE in user.troubles for user in evidence.users or ())


def _finding(user: HsmUser, evidence: ClusterEvidence, changes: Sequence[MissedChange]) -> CoverageFinding:
    troubles = user.troubles
    hsms, since, clues = _located(user, evidence, changes)
    says = " and ".join(_WORDS[trouble] for trouble in troubles)
    certainty = Certainty.UNKNOWN
    if hsms:
        certainty = Certainty.PROBABLE
        where = f", probably on {some_hsms(hsms)} ({len(hsms)} of {len(evidence.active)})"
        says = says.replace(" on at least one HSM", where, 1)
    finding = CoverageFinding(
        EvidenceKind.USER,
        user.name,
        ", ".join(troubles),
        EvidenceSeverity.UNSEEN,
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
    if troubles == (Trouble.UNKNOWN,):
        return finding
    steps = tuple(_repairs(user, evidence))
    return replace(
        finding, severity=EvidenceSeverity.DRIFT, repair=steps[0].command, effect=_effect(user, evidence), steps=steps
    )


def _effect(user: HsmUser, evidence: ClusterEvidence) -> str:
    if user.troubles == (Trouble.QUORUM,):
        effect = "Its approvals can be rejected."
    elif Trouble.LOCKED in user.troubles:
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
    return Clue(f"{evidence.host or 'The client host'} lists the user", f"{says}.", "cloudhsm-cli")


def _located(
    user: HsmUser, evidence: ClusterEvidence, changes: Sequence[MissedChange]
) -> tuple[tuple[str, ...], datetime | None, tuple[Clue, ...]]:
    """The HSMs on which the user is missing or locked, since when, and how that is known."""
    clues = tuple(map(missed_clue, changes))
    since = changes[-1].at if changes else None
    if Trouble.COVERAGE in user.troubles:
        hsms = _hsms_without_users(evidence)
        if not hsms:
            return (), since, clues
        says = f"Free slots: {odd_ones(evidence.counts[USER_METRIC])}."
        return hsms, since, (Clue("The HSMs have different numbers of users", says, "CloudWatch"), *clues)
    if {Trouble.LOCKED, Trouble.LOCKED_SOMEWHERE}.isdisjoint(user.troubles):
        return (), since, clues
    locks = _locks(user, evidence.whole_logs)
    if not locks:
        return (), since, clues
    hsms = ()
    if Trouble.LOCKED_SOMEWHERE in user.troubles and len(locks) < len(evidence.active):
        hsms = tuple(sorted(locks))
    says = f"{some_hsms(sorted(locks))} logged {_ATTEMPTS} failed logins in a row."
    return hsms, min(locks.values()), (Clue("Logins failed", says, "audit log"), *clues)


def _hsms_without_users(evidence: ClusterEvidence) -> tuple[str, ...]:
    """The HSMs that have one more free slot for each user who is missing somewhere; none if the counts cannot tell."""
    free_slots = evidence.counts.get(USER_METRIC, {})
    every_hsm_counted = evidence.sees_every_hsm and free_slots.keys() >= {*evidence.active}
    if not every_hsm_counted or not explains_user_counts(evidence):
        return ()
    slots_without_users = min(free_slots.values(), default=0) + _missing_users(evidence)
    return tuple(sorted(hsm_id for hsm_id, slots in free_slots.items() if slots == slots_without_users))


def _holders(user: HsmUser, evidence: ClusterEvidence) -> tuple[str, ...]:
    """The HSMs with the fewest free slots, if recent counts show that they have every user."""
    if Trouble.COVERAGE not in user.troubles or Trouble.ROLE in user.troubles or not _hsms_without_users(evidence):
        return ()
    counts = CountHistory(evidence, USER_METRIC).last_minute()
    if counts is None or evidence.at is None or evidence.at - counts.at > FRESH:
        return ()
    return tuple(hsm_id for hsm_id, gap in counts.gaps.items() if not gap)


def _locks(user: HsmUser, logs: Mapping[str, Sequence[AuditEntry]]) -> Mapping[str, datetime]:
    """When each HSM logged the failed login that locked the user, if no login or new password followed."""
    locks = {}
    for hsm_id, log in logs.items():
        failures: list[datetime] = []
        for entry in sorted(log, key=lambda logged: logged.sequence):
            if entry.user.lower() == user.name and entry.opcode in ("CN_LOGIN", "CN_CHANGE_PSWD"):
                if entry.code == SUCCESS:
                    failures = []
                elif len(failures) < _ATTEMPTS:
                    failures.append(entry.at)
        if len(failures) == _ATTEMPTS:
            locks[hsm_id] = failures[-1]
    return locks


def kms_user_repair(cluster_id: str) -> Command:
    """Return the command that repairs kmsuser; the `user` commands refuse it while a key store uses it."""
    return Command(
        "kms store repair", cluster=cluster_id, options={"--new-password": True, "--allow-outage": Blank("REASON")}
    )


def _repairs(user: HsmUser, evidence: ClusterEvidence) -> Iterator[NextStep]:
    cluster_id = evidence.cluster_id
    name = user.name
    troubles = set(user.troubles)
    repair = Command("user repair", name, cluster=cluster_id)
    if name == KMS_USER and troubles <= {Trouble.LOCKED, Trouble.LOCKED_SOMEWHERE, Trouble.COVERAGE}:
        says = "Its keys cannot be used until it is connected again."
        yield NextStep(StepAction.REPAIR, "Repair the key store", says, kms_user_repair(cluster_id))
        yield NextStep(StepAction.REPAIR, "Repair the user", "Only if the cluster has no key store.", repair)
    elif Trouble.ROLE in troubles:
        roles = [Role.CRYPTO_USER]
        if name not in (*evidence.failed_logins, *map(str.lower, evidence.as_users)):  # the context's own have keys
            roles.append(Role.ADMIN)
        for role in roles:
            says = "If that is its intended role; the user with the other role is deleted."
            yield NextStep(StepAction.REPAIR, f"Keep the role {role}", says, repair.changed(options={"--role": role}))
    elif troubles <= {Trouble.LOCKED, Trouble.LOCKED_SOMEWHERE}:
        command = Command("user unlock", name, cluster=cluster_id)
        yield NextStep(
            StepAction.REPAIR, "Unlock the user", "An admin sets its password; the current one can be reused.", command
        )
    elif troubles == {Trouble.QUORUM}:
        command = Command("quorum register", name, cluster=cluster_id, options={"--key": f"{name}.pem"})
        yield NextStep(StepAction.REPAIR, "Register the user again", "You need the user's private key file.", command)
    else:
        yield NextStep(StepAction.REPAIR, "Repair the user", "An admin makes it the same on every HSM.", repair)
