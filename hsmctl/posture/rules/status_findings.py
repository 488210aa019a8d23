"""Converts the problems that `hsmctl status` reports to findings of posture rules, so that both commands agree."""

from collections.abc import Iterator

from hsmctl.posture.rules.observation import PostureFinding, PostureOutcome
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus

_OUTCOMES = {
    StatusSeverity.CRITICAL: PostureOutcome.BROKEN,
    StatusSeverity.WARNING: PostureOutcome.BROKEN,
    StatusSeverity.UNKNOWN: PostureOutcome.UNKNOWN,
    StatusSeverity.PENDING: PostureOutcome.UNKNOWN,
    StatusSeverity.OK: PostureOutcome.KEPT,
}
_CAUSES_OF_ANY_TOPIC = {
    Cause.NONE,
    Cause.UNREAD,
    Cause.SLOW,
    Cause.NO_METRIC,
    Cause.NOT_SEEN,
    Cause.CHECK_FAILED,
    Cause.LOGIN_REFUSED,
}
"""A check has passed, or could not tell."""
_SYNC_CAUSES = {
    Cause.MISSING,
    Cause.DIFFERS,
    Cause.LASTING_GAP,
    Cause.COPYING,
    Cause.CHANGING,
    Cause.TOO_FEW,
    Cause.NOT_CONNECTED,
}
_CAUSES_BY_TOPIC = {
    StatusTopic.STATE: {Cause.STATE, Cause.PARKED, Cause.RESTORE_TEST},
    StatusTopic.HSM: {Cause.STATE, Cause.UNHEALTHY, Cause.TOO_FEW},
    StatusTopic.ZONES: {Cause.TOO_FEW},
    StatusTopic.KEYS: _SYNC_CAUSES,
    StatusTopic.USERS: _SYNC_CAUSES,
    StatusTopic.KMS: {Cause.STATE, Cause.TOO_FEW, Cause.NOT_USED},
    StatusTopic.BACKUP: {Cause.MISSING, Cause.TOO_OLD, Cause.EXPIRY, Cause.DRILL_FAILED},
    StatusTopic.REACH: {
        Cause.PATH,
        Cause.LINK_DOWN,
        Cause.NOT_VISIBLE,
        Cause.PROBE_FAILED,
        Cause.NOT_CONNECTED,
        Cause.CLIENT_SETUP,
    },
    StatusTopic.CERTIFICATE: {Cause.EXPIRY},
    StatusTopic.CAPACITY: {Cause.LIMIT},
    StatusTopic.TYPE: {Cause.EXPIRY, Cause.MIGRATION},
    StatusTopic.HOLD: {Cause.HELD},
    StatusTopic.OPERATION: {Cause.INTERRUPTED, Cause.LEFT_BEHIND},
}
"""What the posture rule of each topic is about."""


def has_posture_rule(problem: Problem) -> bool:
    """Return whether the posture rule of the problem's topic is about its cause."""
    return problem.cause in _CAUSES_OF_ANY_TOPIC or problem.cause in _CAUSES_BY_TOPIC[problem.topic]


def findings_from_status(
    status: ClusterStatus, *topics: StatusTopic, default: PostureFinding
) -> Iterator[PostureFinding]:
    """Yield a finding for each line of the status that the rule of these topics is about, or else `default`.

    `grade` says whether the statement is proved, reported or inferred. A warning fails the rule, but is `mild`: less
    severe than the rule itself.
    """
    problems = [problem for problem in status.findings if problem.topic in topics and has_posture_rule(problem)]
    if not problems:
        yield default
    for problem in problems:
        yield PostureFinding(
            outcome=_outcome(problem),
            says=problem.says,
            about=problem.about,
            fix=str(problem.remedy.fix),
            grade=problem.grade,
            at=problem.as_of,
            mild=problem.severity is StatusSeverity.WARNING,
        )


def _outcome(problem: Problem) -> PostureOutcome:
    """Return the outcome for a line of the status, which usually follows from its severity.

    The rule does not apply to a parked cluster, which has no HSMs on purpose, nor to the missing backup of a cluster
    that was just restored. Any other pending line, such as that of a new HSM, is unknown; otherwise the rule would pass
    because of the other HSMs alone. A note is unknown too: an audit passes only what was seen.
    """
    if problem.is_note:
        return PostureOutcome.UNKNOWN
    is_just_restored = problem.topic is StatusTopic.BACKUP and problem.severity is StatusSeverity.PENDING
    if problem.cause is Cause.PARKED or (is_just_restored and problem.cause is Cause.MISSING):
        return PostureOutcome.NOT_APPLICABLE
    return _OUTCOMES[problem.severity]
