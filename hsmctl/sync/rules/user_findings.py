"""One finding for each user who is locked or differs between HSMs, with the HSM if counts or audit logs show it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

from hsmctl.base.text_format import shell_word
from hsmctl.cluster.rules.audit_log import SUCCESS, AuditEntry, MissedChange, gaps, missed
from hsmctl.host.rules.user import HsmUser, Role, Trouble
from hsmctl.sync.rules.cluster_evidence import (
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
from hsmctl.sync.rules.count_gaps import odd_ones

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
    changes = missed(evidence.logs) if troubled else ()
    for user in troubled:
        yield _finding(user, evidence, [each for each in changes if each.user.lower() == user.name])


def explains_user_counts(evidence: ClusterEvidence) -> bool:
    """Whether the listed users are enough to explain every difference in the counts."""
    free = evidence.counts.get(USER_METRIC, {}).values()
    return max(free, default=0) - min(free, default=0) <= _absent(evidence)


def missed_clue(change: MissedChange) -> Clue:
    """A change that one HSM did not log. It is a hint only: log entries can get lost."""
    says = f"{change.hsm_id} did not log: {change.what}, {minute(change.at)} ({change.others} did)."
    return Clue("An HSM missed a change", says, "audit log")


def _absent(evidence: ClusterEvidence) -> int:
    return sum(Trouble.COVERAGE in user.troubles for user in evidence.users or ())


def _finding(user: HsmUser, evidence: ClusterEvidence, changes: Sequence[MissedChange]) -> CoverageFinding:
    troubles = user.troubles
    known = troubles != (Trouble.UNKNOWN,)
    hsms, since, clues = _located(user, evidence, changes)
    says = " and ".join(_WORDS[each] for each in troubles)
    if hsms:
        says = says.replace(
            " on at least one HSM", f", probably on {some_hsms(hsms)} ({len(hsms)} of {len(evidence.active)})", 1
        )
    steps = tuple(_repairs(user, evidence.cluster_id)) if known else ()
    effect = "Its logins can fail." if Trouble.LOCKED not in troubles else "It cannot log in."
    if troubles == (Trouble.QUORUM,):
        effect = "Its approvals can be rejected."
    if user.name in evidence.failed_logins:
        effect += " Its keys were not checked."
    listed = f"role {user.role}, locked {user.locked}, cluster-coverage {user.coverage}"
    more = "".join(f", {name} {word}" for name, word in (("MFA", user.mfa), ("quorum", user.quorum)) if word)
    return CoverageFinding(
        EvidenceKind.USER,
        user.name,
        ", ".join(troubles),
        EvidenceSeverity.DRIFT if known else EvidenceSeverity.UNSEEN,
        EvidenceLevel.HOST,
        repair=steps[0].command if steps else "",
        headline=f"User {user.name} {says}",
        cause=troubles[0],
        hsms=hsms,
        certainty=Certainty.PROBABLE if hsms else Certainty.UNKNOWN,
        since=since,
        effect=effect if known else "",
        clues=(
            Clue(f"{evidence.host or 'The client host'} lists the user", f"{listed}{more}.", "cloudhsm-cli"),
            *clues,
        ),
        steps=steps,
    )


def _located(
    user: HsmUser, evidence: ClusterEvidence, changes: Sequence[MissedChange]
) -> tuple[tuple[str, ...], datetime | None, tuple[Clue, ...]]:
    """The HSMs on which the user is missing or locked, since when, and how that is known."""
    clues = tuple(map(missed_clue, changes))
    since = changes[-1].at if changes else None
    if Trouble.COVERAGE in user.troubles:
        free = evidence.counts.get(USER_METRIC, {})
        if evidence.sees_every_hsm and free.keys() >= {*evidence.active} and explains_user_counts(evidence):
            emptier = tuple(sorted(name for name in free if free[name] - min(free.values()) == _absent(evidence)))
            if emptier:
                clue = Clue("The HSMs have different numbers of users", f"Free slots: {odd_ones(free)}.", "CloudWatch")
                return emptier, since, (clue, *clues)
        return (), since, clues
    if {Trouble.LOCKED, Trouble.LOCKED_SOMEWHERE} & {*user.troubles} and (locks := _locks(user, evidence.logs)):
        says = f"{some_hsms(sorted(locks))} logged {_ATTEMPTS} failed logins in a row."
        somewhere = Trouble.LOCKED_SOMEWHERE in user.troubles and len(locks) < len(evidence.active)
        clue = Clue("Logins failed", says, "audit log")
        return tuple(sorted(locks)) if somewhere else (), min(locks.values()), (clue, *clues)
    return (), since, clues


def _locks(user: HsmUser, logs: Mapping[str, Sequence[AuditEntry]]) -> Mapping[str, datetime]:
    """When each HSM logged the failed login that locked the user, if no login or new password followed."""
    locks = {}
    for hsm_id, log in logs.items():
        failures: list[datetime] = []
        for entry in sorted(log, key=lambda each: each.sequence):
            if entry.user.lower() == user.name and entry.opcode in ("CN_LOGIN", "CN_CHANGE_PSWD"):
                failures = [] if entry.code == SUCCESS else [*failures, entry.at][:_ATTEMPTS]
        if len(failures) == _ATTEMPTS and not any(gaps(log)):
            locks[hsm_id] = failures[-1]
    return locks


def _repairs(user: HsmUser, cluster_id: str) -> Iterator[NextStep]:
    name, troubles = shell_word(user.name), set(user.troubles)
    repair = f"hsmctl user repair {name} --cluster {cluster_id}"
    if Trouble.ROLE in troubles:
        for role in (Role.CRYPTO_USER, Role.ADMIN):
            says = "If that is its intended role; the user with the other role is deleted."
            yield NextStep(StepAction.REPAIR, f"Keep the role {role}", says, f"{repair} --role {role}")
    elif troubles <= {Trouble.LOCKED, Trouble.LOCKED_SOMEWHERE}:
        command = f"hsmctl user unlock {name} --cluster {cluster_id}"
        yield NextStep(
            StepAction.REPAIR, "Unlock the user", "An admin sets its password; the old one can be reused.", command
        )
    elif troubles == {Trouble.QUORUM}:
        command = f"hsmctl quorum register {name} --cluster {cluster_id} --key {name}.pem"
        yield NextStep(StepAction.REPAIR, "Register the user again", "You need the user's private key file.", command)
    else:
        yield NextStep(StepAction.REPAIR, "Repair the user", "An admin makes it the same on every HSM.", repair)
