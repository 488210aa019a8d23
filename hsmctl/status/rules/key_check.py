"""How the scheduled key check of a cluster stands, also between two checks."""

from __future__ import annotations

from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import value_or
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.state.rules.observation import Memory
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind
from hsmctl.sync.rules.required_keys import accept_command, unaccepted, why_unaccepted

_DIFFERENCES = (Cause.MISSING, Cause.DIFFERS, Cause.LASTING_GAP, Cause.CHECK_FAILED)
_TOPICS = (StatusTopic.KEYS, StatusTopic.USERS)


def needs_key_check(cluster: Cluster) -> bool:
    """Return whether it has HSMs whose keys can differ, and is meant to last."""
    return has_keys(cluster) and len(cluster.active_hsms) > 1 and not cluster.is_temporary


def _is_only_counted(status: ClusterStatus) -> bool:
    return status.facts is not None and status.facts.is_only_counted


def keys_listed_at(status: ClusterStatus) -> datetime | None:
    """Return since when the keys of every crypto user have been listed; None if those of one never were."""
    if status.facts is None:
        return None
    memory = value_or(status.facts.memory, Memory())
    checks = [memory.last_sufficient_check(user) for user in ("", *status.facts.checked_users)]
    if None in checks or _unlisted_users(status):
        return None
    return min(check.at for check in checks if check)


def _unlisted_users(status: ClusterStatus) -> list[str]:
    """Return the crypto users that the last check of keys left out, although their keys must be listed."""
    if status.facts is None:
        return []
    check = value_or(status.facts.memory, Memory()).last_sufficient_check()
    return unaccepted(check.unlisted_users, status.facts.accepted_users) if check else []


def key_check_age(status: ClusterStatus) -> timedelta | None:
    """Return the time since the keys were last listed; zero for a cluster that needs no check."""
    if not needs_key_check(status.cluster) or _is_only_counted(status):
        return timedelta()
    if status.facts and (listed_at := keys_listed_at(status)):
        return max(timedelta(), status.facts.at - listed_at)
    return None


def differences(status: ClusterStatus) -> list[Problem]:
    """Return the keys, users and policies that are known to differ."""
    return [
        problem
        for problem in status.problems
        if problem.topic in _TOPICS and problem.cause in _DIFFERENCES and problem.severity.exit_code is ExitCode.NO
    ]


def is_unchecked(problem: Problem) -> bool:
    """Return whether it says that keys or users could not be checked."""
    return problem.topic in _TOPICS and problem.severity is StatusSeverity.UNKNOWN


def key_check_failure(status: ClusterStatus, max_age: timedelta) -> tuple[ExitCode, str] | None:
    """Return the exit code and the reason if `--require-keys` is not met."""
    if not needs_key_check(status.cluster):
        return None
    for problem in differences(status):
        return ExitCode.NO, problem.says
    for problem in filter(is_unchecked, status.problems):
        if not (problem.sync_finding and problem.sync_finding.kind is EvidenceKind.COUNT):
            return ExitCode.PARTIAL, problem.says
    if users := _unlisted_users(status):
        accept = accept_command(users, status.facts.section if status.facts else None)
        return ExitCode.PARTIAL, f"{why_unaccepted(users)}; store a password, or run " + accept
    age = key_check_age(status)
    if age is None or age > max_age:
        return ExitCode.PARTIAL, "no recent check has listed the keys of every crypto user"
    return None
