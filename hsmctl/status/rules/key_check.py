"""Tells monitoring whether a cluster's keys were checked recently enough, and whether they differed.

Equal key counts do not prove equal keys. That takes a sync check that logs in and *lists* the keys of every crypto
user, which a schedule runs less often than metrics are collected. These functions answer from a cluster's status and
its stored checks, so a failed check still fails between two runs. The metrics and `metrics write --require-keys` use
them.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.outage import ALL_HOSTS
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.checking.required_keys import (
    accept_command,
    key_checks,
    only_needs_time,
    unaccepted_users,
    why_unaccepted,
)
from hsmctl.sync.rules.checking.result import EvidenceResult
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind

_DIFFERENCES = (Cause.MISSING, Cause.DIFFERS, Cause.LASTING_GAP, Cause.CHECK_FAILED)
"""The causes that mean that HSMs differ: something is missing or different, an HSM's count stays behind for no known
reason, or an earlier check failed."""
_TOPICS = (StatusTopic.KEYS, StatusTopic.USERS)


def needs_key_check(cluster: Cluster) -> bool:
    """Return whether a cluster has keys on several HSMs, one of them active, and is not that of a restore test."""
    if not has_keys(cluster) or not cluster.active_hsms or cluster.is_temporary:
        return False
    return len(cluster.active_hsms) > 1 or any(hsm.is_degraded_member for hsm in cluster.hsms)


def _is_only_counted(status: ClusterStatus) -> bool:
    """Return whether nothing can list the cluster's keys, and its setting `count_only` accepts that."""
    return status.facts is not None and status.facts.is_only_counted


def keys_listed_at(status: ClusterStatus) -> datetime | None:
    """Return when the keys of every required crypto user were last listed; None if no stored check has done that."""
    check = status.facts.last_sufficient_check if status.facts else None
    return check.at if check else None


def key_check_age(status: ClusterStatus) -> timedelta | None:
    """Return the time since all keys were listed; zero if no check is needed, and None if it is unknown."""
    if not needs_key_check(status.cluster) or _is_only_counted(status):
        return timedelta()
    if status.facts and status.facts.planned and status.facts.planned.suspends_service(status.cluster):
        return timedelta()
    if status.facts and (listed_at := keys_listed_at(status)):
        return max(timedelta(), status.facts.at - listed_at)
    return None


def difference_problems(status: ClusterStatus) -> list[Problem]:
    """Return the problems which say that keys, users or policies are known to differ between HSMs.

    Only critical problems and warnings count, which have the exit code NO; unknown and pending ones do not.
    """
    return [
        problem
        for problem in status.problems
        if problem.topic in _TOPICS and problem.cause in _DIFFERENCES and problem.severity.exit_code is ExitCode.NO
    ]


def is_unchecked(problem: Problem) -> bool:
    """Return whether a problem says that keys or users could not be checked."""
    return problem.topic in _TOPICS and problem.severity is StatusSeverity.UNKNOWN


def key_check_failure(
    status: ClusterStatus, result: EvidenceResult | None, max_age: timedelta
) -> tuple[ExitCode, str] | None:
    """Return the exit code and the reason if a cluster does not meet `--require-keys`; None if it does.

    Args:
        result: The result of the check that this run has made. Without one, the last check that saw enough stands in.
        max_age: How old that check may be.
    """
    if status.cluster.is_temporary or status.facts is None:
        return None
    if status.facts.deleted_watch:
        return ExitCode.UNKNOWN, "it is deleted, but the settings still name it"
    for problem in difference_problems(status):
        return ExitCode.NO, problem.says
    if result and result.exit_code is ExitCode.NO:
        return ExitCode.NO, result.report.headline
    if why := _why_unchecked(status, status.facts):
        return ExitCode.PARTIAL, why
    if result and result.exit_code is ExitCode.OK:
        return None
    age = key_check_age(status)
    if age is None or age > max_age:
        return ExitCode.PARTIAL, _why_no_check_counts(status.facts)
    if result:
        return ExitCode.PARTIAL, result.report.headline
    return None


def _why_unchecked(status: ClusterStatus, facts: Facts) -> str:
    """Return the first problem that keeps keys or users from being compared; empty if there is none."""
    if not needs_key_check(status.cluster):
        return next((problem.says for problem in status.problems if _is_outage(problem)), "")
    for problem in status.problems:
        if problem.about == ALL_HOSTS and not facts.is_only_counted:
            return problem.says
    check = facts.last_sufficient_check
    has_listed_all = check is not None and not check.unlisted_users
    for problem in filter(is_unchecked, status.problems):
        finding = problem.sync_finding
        if finding is None or finding.kind is not EvidenceKind.COUNT:
            return problem.says
        if not (has_listed_all or only_needs_time(finding)):
            return problem.says
    return ""


def _is_outage(problem: Problem) -> bool:
    """Return whether a problem says that no HSM is active, and not on purpose."""
    return (problem.topic, problem.cause, problem.severity) == (StatusTopic.HSM, Cause.TOO_FEW, StatusSeverity.CRITICAL)


def _why_no_check_counts(facts: Facts) -> str:
    for check in key_checks(facts.observations)[:1]:
        if users := unaccepted_users(check.unlisted_users, facts.accepted_users):
            return why_not_listed(users, facts.section)
    return "no recent check has listed the keys of every crypto user"


def why_not_listed(users: Sequence[str], section: ClusterSection | None) -> str:
    """Return the sentence that names the users whose keys keep a check from counting, with the two ways out."""
    return f"{why_unaccepted(users)}; store a password, or run " + accept_command(users, section)
