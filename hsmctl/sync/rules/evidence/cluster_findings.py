"""Turns what a sync check has read from a real cluster into findings, one for each problem.

This file reports connections, logins, unhealthy HSMs, missing counts, quorum values and mutual TLS, and adds the
findings about keys, users and counts from the files beside it. The caller, `judge`, derives the check's verdict from
them.

One cause is reported once: a failed login of a locked user appears only as the finding about that user.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import LoginBlocked, PinRefused, SourceBlocked
from hsmctl.base.fix import Fix
from hsmctl.cluster.rules.audit_log import find_missed_changes
from hsmctl.cluster.rules.client_addresses import address_problems
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.quorum import QuorumTopic, QuorumValues, approvers, inconsistent_services, largest_quorum_value
from hsmctl.host.rules.serving import configure_command
from hsmctl.host.rules.user import FULL, UNKNOWN, HsmUser, Role
from hsmctl.password.rules.stored_password import StoredPassword
from hsmctl.state.rules.observation import Whose
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    MUTE,
    NO_COUNTS,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
    password_step,
)
from hsmctl.sync.rules.evidence.count_findings import COUNTED, key_count_finding, user_count_finding
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.key_findings import key_findings
from hsmctl.sync.rules.evidence.key_location import KeyLocator
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.user_findings import missed_clue, user_findings, with_admin_steps
from hsmctl.token.rules.login_advice import reset_command

_FEWEST_APPROVERS = 3
"""The approvers that a quorum needs: two for the smallest quorum, and one spare."""
_FAILURE_HEADLINES = {
    EvidenceLevel.CONTROL: "The counts of the HSMs were not read",
    EvidenceLevel.HOST: "The check through the client host is incomplete",
    EvidenceLevel.LOGIN: "Not all keys were checked",
}
"""The start of the headline for each level of evidence that could not be read."""


def cluster_findings(evidence: ClusterEvidence, key_counts: CountHistory) -> Iterator[SyncFinding]:
    """Yield one finding for each cause.

    A difference in the counts that a missing key or user explains gets no finding of its own; it is evidence in theirs.
    """
    locator = KeyLocator(evidence, key_counts)
    yield from _connection_findings(evidence)
    yield from _login_findings(evidence)
    yield from _unhealthy_hsm_findings(evidence)
    yield from _missing_count_findings(evidence)
    if user_counts := user_count_finding(evidence):
        yield user_counts
    for_admins = list(user_findings(evidence))
    if evidence.users is not None and evidence.values:
        for_admins += _quorum_findings(evidence, evidence.users, evidence.values)
    for_admins += _mtls_findings(evidence)
    yield from (with_admin_steps(finding, evidence.users or (), evidence.values) for finding in for_admins)
    yield from key_findings(evidence, locator)
    if unexplained_counts := key_count_finding(evidence, key_counts, locator):
        yield unexplained_counts


def _login_findings(evidence: ClusterEvidence) -> Iterator[SyncFinding]:
    """Report each crypto user who could not log in, with the next step.

    A user who is locked or has another defect (`troubles`) is skipped, because the finding about that user says why.

    `moved_to` is where hsmctl stored a new password, if the settings still read the old location. That explains the
    refusal. Without it, the finding adds the other possible cause: the password differs between HSMs.
    """
    users_with_problems = {user.name for user in evidence.users or () if user.troubles}
    level = EvidenceLevel.LOGIN
    cluster_id = evidence.cluster_id
    for user, error in evidence.failed_logins.items():
        if user in users_with_problems:
            continue
        finding = SyncFinding(
            EvidenceKind.CONNECTION,
            level,
            str(error),
            SyncSeverity.UNSEEN,
            level,
            headline=f"Could not log in as {user}: " + str(error).removeprefix(f"user {user}: "),
            effect="Its keys were not checked.",
            whose=evidence.whose_logins.get(user, Whose.CLUSTER),
        )
        if isinstance(error, PinRefused | LoginBlocked):
            stored_password = evidence.stored_passwords.get(user, StoredPassword(user=user))
            repair = password_step(stored_password)
            if isinstance(error, SourceBlocked) and not (stored_password.moved_to or repair.command):
                repair = replace(repair, says="It is blocked for the team: " + error.hint)
            elif stored_password.change is None and not stored_password.is_typed:
                repair = replace(repair, title="Ask the user's owner for the current password")
            steps = (
                repair,
                NextStep(StepAction.CHECK, "Check again", "", Command("sync check", cluster=cluster_id)),
            )
            headline = f"The password of {user} was refused; hsmctl will not retry it"
            effect = f"{finding.effect} {stored_password.history}"
            if stored_password.is_typed:
                effect += " It may also have been mistyped."
            elif not stored_password.moved_to:
                effect += " If the configured one is current, it differs between HSMs; see hsmctl help troubleshooting."
            if error.unknown_message:
                headline = f'The login of {user} failed with "{error.unknown_message}"'
                effect = f"{finding.effect} That may mean a wrong password, so hsmctl will not retry it."
                retry = NextStep(StepAction.REPAIR, "If the password is right, allow a retry", "", reset_command(user))
                steps = (retry, steps[-1])
            finding = replace(finding, headline=headline, effect=effect, steps=steps, listed_by=user)
        else:
            finding = replace(finding, steps=_hint_steps(error.hint))
        yield finding


def _connection_repair(evidence: ClusterEvidence) -> str:
    """Return the command for a client host that is not connected to all healthy HSMs; else empty."""
    if evidence.connected is None or evidence.reaches_healthy:
        return ""
    if evidence.configured is not None and address_problems(evidence.host, evidence.hsms, evidence.configured):
        return configure_command(evidence.cluster_id, evidence.host, has_other_hosts=evidence.has_other_hosts)
    return Command("net probe", cluster=evidence.cluster_id, options={"--client": evidence.host})


def _hint_steps(hint: str) -> tuple[NextStep, ...]:
    """Turn the hint of an error into a next step; no step if the hint is empty."""
    fix = Fix.from_hint(hint)
    return (NextStep(StepAction.REPAIR, "", fix.says, fix.command),) if fix else ()


def _connection_findings(evidence: ClusterEvidence) -> Iterator[SyncFinding]:
    """Report what kept the check from reaching the cluster.

    If the keys could not be listed while the host misses HSMs, that is the likely cause, so the repair of the
    connection is advised.
    """
    kind = EvidenceKind.CONNECTION
    connected = evidence.connected
    active_count = len(evidence.active)
    if not active_count:
        says = "it has no ACTIVE HSM"
        yield SyncFinding(
            kind,
            evidence.cluster_id,
            says,
            SyncSeverity.UNSEEN,
            EvidenceLevel.CONTROL,
            headline=f"{evidence.cluster_id} has no ACTIVE HSM, so its keys and users cannot be checked",
            repair=Command("hsm list", cluster=evidence.cluster_id),
        )
    repair = _connection_repair(evidence)
    explained_errors = list(evidence.failed_logins.values())
    if evidence.unavailable_keys:
        explained_errors += evidence.refused_listings.values()
    for level, why in evidence.failures.items():
        if why not in map(str, explained_errors):
            headline = f"{_FAILURE_HEADLINES[level]}: {why}"
            whose = evidence.whose_failures.get(level, Whose.CLUSTER)
            finding = SyncFinding(kind, level, why, SyncSeverity.UNSEEN, level, headline=headline, whose=whose)
            if repair and level is EvidenceLevel.LOGIN:  # keys cannot be listed through a single HSM
                yield replace(finding, repair=repair)
            else:
                yield replace(finding, steps=_hint_steps(evidence.hints.get(level, "")))
    if repair:
        states = "ACTIVE" if evidence.members == active_count else "ACTIVE or DEGRADED"
        says = f"connected to {connected} of {evidence.members} {states} HSMs; its report covers only those"
        yield SyncFinding(
            kind, evidence.host, says, SyncSeverity.UNSEEN, EvidenceLevel.HOST, repair=repair, whose=Whose.HOST
        )
    for hsm_id in evidence.moving:
        says = "being added or removed; it may miss user and policy changes made now"
        yield SyncFinding(kind, hsm_id, says, SyncSeverity.NOTE, EvidenceLevel.CONTROL)


def _unhealthy_hsm_findings(evidence: ClusterEvidence) -> Iterator[SyncFinding]:
    """Report the unhealthy, mute and DEGRADED HSMs, so that no client is blamed for their silence."""
    kind = EvidenceKind.HSM
    level = EvidenceLevel.CONTROL
    for hsm_id in evidence.unhealthy:
        says = "Unhealthy, so its keys were not checked"
        if hsm_id in evidence.mute:
            says = f"It has failed: its metrics have stopped, and {evidence.host} misses an HSM"
        yield SyncFinding(kind, hsm_id, says, SyncSeverity.UNSEEN, level, cause=MUTE if hsm_id in evidence.mute else "")
    for hsm_id in evidence.degraded:
        if hsm_id in evidence.silent:
            says = "It is DEGRADED and does not answer, so its keys were not checked"
            yield SyncFinding(kind, hsm_id, says, SyncSeverity.UNSEEN, level)
        else:
            yield SyncFinding(kind, hsm_id, "AWS reports it as DEGRADED", SyncSeverity.NOTE, level)


def _missing_count_findings(evidence: ClusterEvidence) -> Iterator[SyncFinding]:
    """Report the HSMs for which CloudWatch has no recent count of keys or users.

    No count is needed if a client host that is connected to all HSMs has listed all of those keys or users. If it has
    listed only some users' keys, an HSM that has not published any count yet gets only a note, because it may be new.
    """
    is_listed = {KEY_METRIC: evidence.keys is not None, USER_METRIC: evidence.users is not None}
    has_counted_keys = evidence.keys is None or (len(evidence.active) > 1 and not evidence.sees_every_key)
    for metric in evidence.counts:
        hsm_ids = _hsms_without_count(evidence, metric)
        has_listing = evidence.reaches_working and is_listed.get(metric)
        cause = NO_COUNTS if metric == KEY_METRIC and has_counted_keys else ""
        if not hsm_ids or (has_listing and not cause):
            continue
        severity = SyncSeverity.UNSEEN
        if has_listing and not any(map(evidence.series.get(metric, {}).get, hsm_ids)):
            severity = SyncSeverity.NOTE
        says = f"{', '.join(hsm_ids)} did not publish the metric recently"
        headline = f"CloudWatch has no recent count of {COUNTED[metric]} for {', '.join(hsm_ids)}"
        level = EvidenceLevel.CONTROL
        yield SyncFinding(EvidenceKind.COUNT, metric, says, severity, level, headline=headline, cause=cause)


def _hsms_without_count(evidence: ClusterEvidence, metric: str) -> list[str]:
    """Return the ACTIVE HSMs without a recent value of the metric, apart from unhealthy ones."""
    return sorted({*evidence.active} - {*evidence.counts.get(metric, ()), *evidence.unhealthy})


def uncounted_hsms(finding: SyncFinding, evidence: ClusterEvidence) -> list[str]:
    """Return the HSMs without a count, if the finding is about that. One about counts that differ names its HSMs."""
    if finding.kind is not EvidenceKind.COUNT or finding.hsms:
        return []
    return _hsms_without_count(evidence, finding.name)


def drop_needless_count_note(findings: Sequence[SyncFinding]) -> Sequence[SyncFinding]:
    """Leave out the note on a new HSM's missing count if HSMs differ: it only limits a pass."""
    if not any(finding.severity is SyncSeverity.DRIFT for finding in findings):
        return findings
    return [finding for finding in findings if (finding.cause, finding.severity) != (NO_COUNTS, SyncSeverity.NOTE)]


def explain_new_hsms(finding: SyncFinding, evidence: ClusterEvidence, new_ids: frozenset[str]) -> SyncFinding:
    """Reword a finding about missing counts if all its HSMs are new. `--require-keys` then waits for the counts."""
    silent_ids = uncounted_hsms(finding, evidence)
    if not silent_ids or not new_ids.issuperset(silent_ids):
        return finding
    headline = f"{', '.join(silent_ids)} just joined; counts are not known yet"
    return replace(finding, headline=headline, cause="", effect="This is expected in the first half hour.")


def _quorum_findings(
    evidence: ClusterEvidence, users: Sequence[HsmUser], quorum_values: QuorumValues
) -> Iterator[SyncFinding]:
    """Report quorum values that differ between HSMs, and too few approvers.

    A value on which the HSMs disagree is repaired by setting it again, which takes three approvers.

    The largest quorum needs one spare approver. For a quorum of 2, three approvers pass, two give a NOTE, and one is
    DRIFT.

    Args:
        quorum_values: The approvals that each service, a group of commands such as `user`, needs; 0 if its quorum is
            off, and None if the HSMs disagree.
    """
    kind = EvidenceKind.QUORUM
    level = EvidenceLevel.HOST
    for service in inconsistent_services(quorum_values):
        says = "the HSMs require different numbers of approvals"
        repair = Command("quorum set", service, Blank("NUMBER"), cluster=SAME_CLUSTER)
        missed_quorum_changes = tuple(
            missed_clue(change) for change in find_missed_changes(evidence.whole_logs) if not change.user
        )
        step = NextStep(StepAction.REPAIR, "Set the intended number on every HSM", "", repair)
        too_few = len(approvers(users)) < _FEWEST_APPROVERS
        if too_few and quorum_values.get(QuorumTopic.QUORUM) == 0:
            repair = Command("quorum set", service, "1", cluster=SAME_CLUSTER)
            why = f"A quorum needs {_FEWEST_APPROVERS} registered approvers. To have one, add them afterwards."
            step = NextStep(StepAction.REPAIR, "Switch this quorum off on every HSM", why, repair)
        elif too_few:
            task = (
                f"{_FEWEST_APPROVERS} of them must register as approvers and set the number; see hsmctl help hardening"
            )
            step = NextStep(StepAction.EVIDENCE, "Ask the cluster's administrators", task)
        yield SyncFinding(
            kind, service, says, SyncSeverity.DRIFT, level, repair=repair, clues=missed_quorum_changes, steps=(step,)
        )
    largest_value = largest_quorum_value(quorum_values)
    approver_count = len(approvers(users))
    uncounted = sum(UNKNOWN in (user.role, user.coverage, user.quorum) for user in users if user.quorum)
    if largest_value and approver_count + uncounted <= largest_value:
        admins = sum(user.role == Role.ADMIN for user in users)
        says = f"{approver_count} of {admins} admins can approve; {largest_value + 1} needed (one spare)"
        severity = SyncSeverity.NOTE if approver_count == largest_value else SyncSeverity.DRIFT
        yield SyncFinding(
            kind,
            f"M={largest_value}",
            says,
            severity,
            level,
            repair=Command("quorum register", Blank("NAME"), cluster=SAME_CLUSTER, options={"--key": Blank("KEY")}),
        )


def _mtls_findings(evidence: ClusterEvidence) -> Iterator[SyncFinding]:
    """Report mTLS enforcement that differs between HSMs, and trust anchors that an HSM lacks.

    `enforcement` is cloudhsm-cli's word. It is `none` or `cluster` (the `MtlsEnforcement` values) if the HSMs agree,
    and empty if it was not read; any other word is reported.
    """
    kind = EvidenceKind.ANCHOR
    enforcement = evidence.enforcement
    if enforcement not in ("", *MtlsEnforcement):
        says = f"mTLS enforcement is {enforcement}"
        repair = Command("mtls enforce", cluster=SAME_CLUSTER) + " or " + Command("mtls release", cluster=SAME_CLUSTER)
        steps = (
            NextStep(
                StepAction.REPAIR, "Require client certificates", "", Command("mtls enforce", cluster=SAME_CLUSTER)
            ),
            NextStep(StepAction.REPAIR, "Stop requiring them", "", Command("mtls release", cluster=SAME_CLUSTER)),
        )
        yield SyncFinding(
            kind, "enforcement", says, SyncSeverity.DRIFT, EvidenceLevel.LOGIN, repair=repair, steps=steps
        )
    for anchor in evidence.anchors or ():
        if anchor.coverage != FULL:
            says = f"coverage {anchor.coverage}"
            severity = _severity(anchor.coverage)
            repair = Command("mtls register", Blank("FILE"), cluster=SAME_CLUSTER)
            yield SyncFinding(kind, anchor.reference, says, severity, EvidenceLevel.HOST, repair=repair)


def _severity(coverage: str) -> SyncSeverity:
    """Return the severity of a coverage that is not full."""
    return SyncSeverity.UNSEEN if coverage == UNKNOWN else SyncSeverity.DRIFT
