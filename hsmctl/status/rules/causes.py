"""Links problems that have a common cause, so that the operator sees one problem instead of all its symptoms.

When an HSM fails, for example, the cluster is degraded too, has too few HSMs, and lacks that HSM's metrics.
`link_consequences`, the last stage of `cluster_status`, makes these three *consequences* of the failed HSM. They stay
in the list, but are shown and counted under their cause. A problem never becomes the consequence of a less severe one,
so nothing serious is hidden. A parameter named `cause` is such a causing problem, while the field `Problem.cause` says
what kind of thing is wrong.

`adjust_for_repairs` is for the terminal UI. While an operator *repairs* a cluster by replacing an HSM, it shows the
expected side effects as part of that repair.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.command import commands_in
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import list_names
from hsmctl.host.rules.mtls import ANCHOR_EXPIRED, CERTIFICATE_EXPIRED
from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.state.rules.observation import RECENT
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic, rank_problems
from hsmctl.status.rules.sync_findings import LAST_CHECK
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind

_TRANSIENT_CAUSES = (Cause.STATE, Cause.NO_METRIC, Cause.CHANGING)
"""The causes of pending problems that are expected while HSMs are added or removed."""
_SET_UP_VERBS = ("client configure", "client install-ca")


def link_consequences(problems: Sequence[Problem], facts: Facts) -> tuple[Problem, ...]:
    """Return the problems with `consequences` and `follows_from` set.

    `problems` must be sorted worst first. A problem that several causes could explain goes to the first of them.
    """
    by_identity = {problem.identity: _with_step_of_host(problem, problems) for problem in problems}
    unclaimed = dict(by_identity)
    causes = [*filter(_may_have_consequences, problems), *filter(_is_host_fault, problems)]
    for identity in [problem.identity for problem in causes]:
        cause = unclaimed.pop(identity, None)
        if cause is None:
            continue
        consequences = tuple(problem for problem in unclaimed.values() if _is_consequence(problem, cause, facts))
        by_identity[identity] = _with_consequences(cause, consequences)
        for consequence in consequences:
            del unclaimed[consequence.identity]
            by_identity[consequence.identity] = replace(consequence, follows_from=identity)
    return tuple(by_identity.values())


def _with_step_of_host(problem: Problem, problems: Sequence[Problem]) -> Problem:
    """Give a check that could not connect the step of its host's set-up. Until that is mended, it would fail again."""
    if problem.about != LAST_CHECK or problem.cause is not Cause.NOT_CONNECTED:
        return problem
    for fault in filter(_is_host_fault, problems):
        is_set_up = any(command.verb in _SET_UP_VERBS for command in commands_in(fault.remedy.fix.command))
        if is_set_up and problem.client in ("", fault.client):
            return replace(problem, remedy=fault.remedy)
    return problem


def _may_have_consequences(problem: Problem) -> bool:
    """Return whether a problem can explain others.

    These can: a failed HSM, a problem whose repair replaces an HSM, a network path that cuts a client off from some
    HSMs, a certificate that expires, and a missing metric.
    """
    is_failed_hsm = problem.topic is StatusTopic.HSM and problem.cause is Cause.STATE and problem.mark is Mark.BAD
    is_replaced = bool(problem.remedy.repair and problem.remedy.repair.title)
    is_blocked_path = bool(problem.path.cut_off_hsms)
    is_due_certificate = problem.topic is StatusTopic.CERTIFICATE and problem.cause is Cause.EXPIRY
    return is_failed_hsm or is_replaced or is_blocked_path or is_due_certificate or problem.cause is Cause.NO_METRIC


def _is_host_fault(problem: Problem) -> bool:
    """Return whether a problem is about one client host and has a command, which may mend other hosts too."""
    is_about_host = problem.topic is StatusTopic.REACH and problem.cause in (Cause.CLIENT_SETUP, Cause.NOT_CONNECTED)
    return is_about_host and bool(problem.remedy.fix.command)


def _with_consequences(problem: Problem, consequences: tuple[Problem, ...]) -> Problem:
    if not consequences:
        return problem
    problem = replace(problem, consequences=consequences)
    if blocked_clients := [consequence.client for consequence in consequences if consequence.path.cut_off_hsms]:
        return replace(problem, summary=f"{problem.summary}. The same blocks {list_names(blocked_clients)}")
    return problem


def _is_consequence(problem: Problem, cause: Problem, facts: Facts) -> bool:
    """Return whether `problem` is a symptom of `cause`, or of the repair of `cause`.

    A lower `rank` is worse.
    """
    if problem.severity is StatusSeverity.OK or problem.severity.rank < cause.severity.rank:
        return False
    if cause.path.cut_off_hsms:
        has_same_block = (
            bool(problem.path.cut_off_hsms and cause.path.blocked_by)
            and problem.path.blocked_by == cause.path.blocked_by
        )
        return has_same_block or _is_check_cut_off(problem, cause, facts)
    if _is_host_fault(cause):
        return _is_host_fault(problem) and problem.client != cause.client and problem.remedy.fix == cause.remedy.fix
    if cause.cause is Cause.EXPIRY:
        return _repeats_expiry(problem, cause)
    if cause.cause is Cause.NO_METRIC:
        return problem.cause is Cause.NO_METRIC and problem.says == cause.says
    if problem.severity is StatusSeverity.PENDING and problem.cause in _TRANSIENT_CAUSES:
        return problem.topic is not StatusTopic.KMS
    if problem.sync_finding and problem.sync_finding.kind is EvidenceKind.CONNECTION and _has_changing_hsms(facts):
        return problem.cause is Cause.NOT_SEEN
    if cause.topic is StatusTopic.HSM:
        return _follows_from_failed_hsm(problem, cause)
    return _is_hold_for(problem, cause, facts)


def _repeats_expiry(problem: Problem, certificate: Problem) -> bool:
    """Return whether a client host's problem only repeats that this certificate or trust anchor has expired."""
    expired_at = certificate.measurement.timestamp
    if expired_at is None:
        return False
    if certificate.about.startswith(CertificateKind.ANCHOR):
        return ANCHOR_EXPIRED.format(expired_at) in problem.says
    return problem.about == certificate.about and CERTIFICATE_EXPIRED.format(expired_at) in problem.says


def _is_check_cut_off(problem: Problem, blocked: Problem, facts: Facts) -> bool:
    """Return whether `problem` is a check's failure to connect, and the blocked network path explains it.

    If the problem names a client, that must be the blocked one. Otherwise the blocked client must reach no HSM at all.
    """
    if problem.cause is not Cause.NOT_CONNECTED:
        return False
    if problem.client in facts.clients:
        return problem.client == blocked.client
    return len(blocked.path.cut_off_hsms) >= len(facts.cluster.active_hsms)


def _has_changing_hsms(facts: Facts) -> bool:
    return not all(hsm.state.settled for hsm in facts.cluster.hsms)


def _follows_from_failed_hsm(problem: Problem, failed: Problem) -> bool:
    """Return whether `failed`, the problem of a failed HSM, explains `problem`."""
    if problem.topic is StatusTopic.STATE:
        return problem.cluster is not None and problem.cluster.state is ClusterState.DEGRADED
    if problem.cause is Cause.TOO_FEW:
        return problem.topic is not StatusTopic.USERS
    if problem.severity is not StatusSeverity.UNKNOWN:
        return False
    has_same_step = (
        problem.remedy.repair
        and failed.remedy.repair
        and problem.remedy.repair.due.command == failed.remedy.repair.due.command
    )
    is_about_it = problem.about == failed.about or problem.hsms == failed.hsms
    is_unfinished_check = problem.about == LAST_CHECK and problem.cause is not Cause.LOGIN_REFUSED
    return is_about_it or is_unfinished_check or (problem.cause is Cause.NOT_CONNECTED and bool(has_same_step))


def _is_hold_for(problem: Problem, key_problem: Problem, facts: Facts) -> bool:
    """Return whether `problem` is a hold that was set because of the key's problem.

    That is assumed if the journal says that keys were known to differ when it was set, or if it was set after the key's
    problem began.
    """
    if problem.cause is not Cause.HELD:
        return False
    since = key_problem.sync_finding.since if key_problem.sync_finding else None
    return facts.actions.is_hold_for_keys or bool(since and problem.as_of and problem.as_of >= since)


def adjust_for_repairs(problems: Iterable[Problem], now: datetime, *, is_checking: bool = False) -> tuple[Problem, ...]:
    """Return the problems as they are shown to an operator who is repairing the cluster.

    Args:
        is_checking: Whether a repair's sync check is running now.
    """
    adjusted_problems = [_apply_repair_progress(problem, now, is_checking=is_checking) for problem in problems]
    for cause in adjusted_problems:
        repair = cause.remedy.repair
        if repair and repair.title and (repair.is_running or repair.awaits_last_check):
            return rank_problems(_link_to_repair(problem, cause) for problem in adjusted_problems)
    return rank_problems(adjusted_problems)


def _link_to_repair(problem: Problem, cause: Problem) -> Problem:
    """Make a client's problem a consequence of `cause`, whose HSM is being replaced, if that explains it.

    Two problems are expected then. One is a warning about the client's set-up, such as outdated HSM addresses, because
    a client learns of a new HSM only after it has joined. The other is a blocked path to none but the HSMs of `cause`,
    because a client loses an old HSM before AWS says that it is gone.
    """
    is_outdated = problem.cause is Cause.CLIENT_SETUP and problem.severity is StatusSeverity.WARNING
    if is_outdated or (problem.path.cut_off_hsms and {*problem.path.cut_off_hsms} <= {*cause.hsms}):
        return replace(problem, follows_from=cause.identity)
    return problem


def _apply_repair_progress(problem: Problem, now: datetime, *, is_checking: bool) -> Problem:
    """Return the problem with the progress of its repair; unchanged if it has no repair."""
    repair = problem.remedy.repair
    if repair and is_checking and repair.due_command_is("sync check"):
        problem = replace(problem, remedy=replace(problem.remedy, repair=replace(repair, is_running=True)))
    if repair and repair.awaits_last_check and now - (problem.as_of or now) <= RECENT:
        summary = f"{repair.title}: the HSM is replaced, but not yet checked"
        return replace(problem, severity=StatusSeverity.PENDING, brief="last check is due", summary=summary)
    return problem
