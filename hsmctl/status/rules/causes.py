"""One cause is one problem: what follows from it, or from its repair, is listed as its consequence."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import some
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.host.rules.mtls import ANCHOR_EXPIRED, CERTIFICATE_EXPIRED
from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.state.rules.observation import RECENT
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic, ranked
from hsmctl.status.rules.sync_findings import LAST_CHECK
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind

_VERBS: dict[str, str] = {ClusterAction.CREATE_HSM: "hsm add", ClusterAction.DELETE_HSM: "hsm remove"}
_OF_CHANGING_HSMS = (Cause.STATE, Cause.NO_METRIC, Cause.CHANGING)


def link_consequences(problems: Sequence[Problem], facts: Facts) -> tuple[Problem, ...]:
    """Link each of the ranked problems to the one that it follows from, which is never less severe."""
    by_identity = {problem.identity: problem for problem in problems}
    unclaimed = dict(by_identity)
    for identity in [problem.identity for problem in problems if _may_have_consequences(problem)]:
        cause = unclaimed.pop(identity, None)
        if cause is None:
            continue
        consequences = tuple(problem for problem in unclaimed.values() if _follows(problem, cause, facts))
        by_identity[identity] = _with_consequences(cause, consequences)
        for consequence in consequences:
            del unclaimed[consequence.identity]
            by_identity[consequence.identity] = replace(consequence, follows_from=identity)
    return tuple(by_identity.values())


def _may_have_consequences(problem: Problem) -> bool:
    is_failed_hsm = problem.topic is StatusTopic.HSM and problem.cause is Cause.STATE and problem.mark is Mark.BAD
    is_replaced = bool(problem.remedy.repair and problem.remedy.repair.title)
    is_blocked_path = bool(problem.path.cut_off_hsms)
    is_due_certificate = problem.topic is StatusTopic.CERTIFICATE and problem.cause is Cause.EXPIRY
    return is_failed_hsm or is_replaced or is_blocked_path or is_due_certificate or problem.cause is Cause.NO_METRIC


def _with_consequences(problem: Problem, consequences: tuple[Problem, ...]) -> Problem:
    if not consequences:
        return problem
    problem = replace(problem, consequences=consequences)
    if others := [consequence.client for consequence in consequences if consequence.path.cut_off_hsms]:
        return replace(problem, summary=f"{problem.summary}. The same blocks {some(others)}")
    return problem


def _follows(problem: Problem, cause: Problem, facts: Facts) -> bool:
    if problem.severity is StatusSeverity.OK or problem.severity.rank < cause.severity.rank:
        return False
    if cause.path.cut_off_hsms:
        has_same_block = (
            bool(problem.path.cut_off_hsms and cause.path.blocked_by)
            and problem.path.blocked_by == cause.path.blocked_by
        )
        return has_same_block or _is_check_cut_off(problem, cause, facts)
    if cause.cause is Cause.EXPIRY:
        return _is_rejected_for(problem, cause)
    if cause.cause is Cause.NO_METRIC:
        return problem.cause is Cause.NO_METRIC and problem.says == cause.says
    if problem.severity is StatusSeverity.PENDING and problem.cause in _OF_CHANGING_HSMS:
        return problem.topic is not StatusTopic.KMS
    if problem.sync_finding and problem.sync_finding.kind is EvidenceKind.CONNECTION and _is_changing(facts):
        return problem.cause is Cause.NOT_SEEN
    if cause.topic is StatusTopic.HSM:
        return _follows_from_failed_hsm(problem, cause)
    return _is_hold_for(problem, cause, facts)


def _is_rejected_for(problem: Problem, certificate: Problem) -> bool:
    """Return whether the check of a client host only says that this certificate or trust anchor has expired."""
    expired_at = certificate.measurement.timestamp
    if expired_at is None:
        return False
    if certificate.about.startswith(CertificateKind.ANCHOR):
        return ANCHOR_EXPIRED.format(expired_at) in problem.says
    return problem.about == certificate.about and CERTIFICATE_EXPIRED.format(expired_at) in problem.says


def _is_check_cut_off(problem: Problem, blocked: Problem, facts: Facts) -> bool:
    """Return whether a check failed to connect through this host, or an unnamed one while this reaches no HSM."""
    if problem.cause is not Cause.NOT_CONNECTED:
        return False
    if problem.client in facts.clients:
        return problem.client == blocked.client
    return len(blocked.path.cut_off_hsms) >= len(facts.cluster.active_hsms)


def _is_changing(facts: Facts) -> bool:
    return not all(hsm.state.settled for hsm in facts.cluster.hsms)


def _follows_from_failed_hsm(problem: Problem, failed: Problem) -> bool:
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


def _is_hold_for(problem: Problem, key: Problem, facts: Facts) -> bool:
    if problem.cause is not Cause.HELD:
        return False
    since = key.sync_finding.since if key.sync_finding else None
    return facts.actions.is_hold_for_keys or bool(since and problem.as_of and problem.as_of >= since)


def during_repairs(
    problems: Iterable[Problem], now: datetime, running: Sequence[Plan] = (), *, is_checking: bool = False
) -> tuple[Problem, ...]:
    """Return the problems for somebody who watches a repair, and has started these plans or its check.

    One that lacks only its last check is in progress.
    """
    actions = {step.action for plan in running for step in plan.steps}
    running_verbs = [verb for action, verb in _VERBS.items() if action in actions]
    if is_checking:
        running_verbs.append("sync check")
    shown = [_during_repair(problem, running_verbs, now) for problem in problems]
    for cause in shown:
        repair = cause.remedy.repair
        if repair and repair.title and (repair.is_running or repair.awaits_last_check):
            return ranked(_link_to_repair(problem, cause) for problem in shown)
    return ranked(shown)


def _link_to_repair(problem: Problem, cause: Problem) -> Problem:
    """Make a client's problem a consequence of the repair, if replacing an HSM explains it.

    A client learns of a new HSM after it has joined, and loses an old one before AWS says that it is gone.
    """
    is_outdated = problem.cause is Cause.CLIENT_SETUP and problem.severity is StatusSeverity.WARNING
    if is_outdated or (problem.path.cut_off_hsms and {*problem.path.cut_off_hsms} <= {*cause.hsms}):
        return replace(problem, follows_from=cause.identity)
    return problem


def _during_repair(problem: Problem, running_verbs: Sequence[str], now: datetime) -> Problem:
    repair = problem.remedy.repair
    if repair and repair.is_done_by(*running_verbs):
        problem = replace(problem, remedy=replace(problem.remedy, repair=replace(repair, is_running=True)))
    if repair and repair.awaits_last_check and now - (problem.as_of or now) <= RECENT:
        summary = f"{repair.title}: the HSM is replaced, but not yet checked"
        return replace(problem, severity=StatusSeverity.PENDING, brief="last check is due", summary=summary)
    return problem
