"""Tells monitoring whether a cluster's keys were checked recently enough, and whether they differed.

Equal key counts do not prove equal keys. That takes a sync check that logs in and *lists* the keys of every crypto
user, which a schedule runs less often than metrics are collected. These functions answer from a cluster's status and
its stored checks, so a failed check still fails between two runs. The metrics and `metrics write --require-keys` use
them.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import value_or
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.state.rules.observation import Memory
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.evidence.cluster_evidence import NO_COUNTS, EvidenceKind
from hsmctl.sync.rules.required_keys import accept_command, unaccepted_users, why_unaccepted

_DIFFERENCES = (Cause.MISSING, Cause.DIFFERS, Cause.LASTING_GAP, Cause.CHECK_FAILED)
"""The causes that mean that HSMs differ: something is missing or different, an HSM's count stays behind for no known
reason, or an earlier check failed."""
_TOPICS = (StatusTopic.KEYS, StatusTopic.USERS)


def needs_key_check(cluster: Cluster) -> bool:
    """Return whether a cluster has keys on several active HSMs, and is not a restore test's temporary one."""
    return has_keys(cluster) and len(cluster.active_hsms) > 1 and not cluster.is_temporary


def _is_only_counted(status: ClusterStatus) -> bool:
    """Return whether nothing can list the cluster's keys, and its setting `count_only` accepts that."""
    return status.facts is not None and status.facts.is_only_counted


def keys_listed_at(status: ClusterStatus) -> datetime | None:
    """Return the time since which the keys of every required crypto user have been listed.

    If one user's were listed at 10:00 and another's at 08:00, that is 08:00. Returns None if a user's keys never were
    listed, or the last check left them out.

    `last_sufficient_check(user)` is the newest stored check that listed that user's keys on every HSM. For the empty
    name, it is the newest that listed the keys of every user it tried, or had none to list.
    """
    if status.facts is None:
        return None
    memory = value_or(status.facts.memory, Memory())
    checks = [memory.last_sufficient_check(user) for user in ("", *status.facts.checked_users)]
    if None in checks or _unlisted_users(status):
        return None
    return min(check.at for check in checks if check)


def _unlisted_users(status: ClusterStatus) -> list[str]:
    """Return the crypto users that the last check of keys left out, although their keys must be listed.

    The keys of `accepted_users` need not be: the settings accept that they are only counted.
    """
    if status.facts is None:
        return []
    check = value_or(status.facts.memory, Memory()).last_sufficient_check()
    return unaccepted_users(check.unlisted_users, status.facts.accepted_users) if check else []


def _has_counted_keys(status: ClusterStatus) -> bool:
    """Return whether some keys are compared by count alone."""
    check = value_or(status.facts.memory, Memory()).last_sufficient_check() if status.facts else None
    return check is None or bool(check.unlisted_users)


def key_check_age(status: ClusterStatus) -> timedelta | None:
    """Return the time since all keys were listed; zero if no check is needed, and None if it is unknown."""
    if not needs_key_check(status.cluster) or _is_only_counted(status):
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


def key_check_failure(status: ClusterStatus, max_age: timedelta) -> tuple[ExitCode, str] | None:
    """Return the exit code and the reason if a cluster does not meet `--require-keys`; None if it does.

    A known difference between HSMs comes first, and gives NO. Three kinds of uncertainty give PARTIAL, in this order:
    keys or users could not be checked, the last check left out a required crypto user, or all keys were last listed
    more than `max_age` ago, or never.

    A key count that is unknown fails it only if some keys are compared by count; a listing is better evidence.
    """
    if not needs_key_check(status.cluster):
        return None
    for problem in difference_problems(status):
        return ExitCode.NO, problem.says
    for problem in filter(is_unchecked, status.problems):
        finding = problem.sync_finding
        is_count = finding and finding.kind is EvidenceKind.COUNT
        if not is_count or (finding and finding.cause == NO_COUNTS and _has_counted_keys(status)):
            return ExitCode.PARTIAL, problem.says
    if users := _unlisted_users(status):
        accept = accept_command(users, status.facts.section if status.facts else None)
        return ExitCode.PARTIAL, f"{why_unaccepted(users)}; store a password, or run " + accept
    age = key_check_age(status)
    if age is None or age > max_age:
        return ExitCode.PARTIAL, "no recent check has listed the keys of every crypto user"
    return None
