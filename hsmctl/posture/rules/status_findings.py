"""Converts the problems that `hsmctl status` reports to findings of posture rules, so that both commands agree."""

from __future__ import annotations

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


def findings_from_status(
    status: ClusterStatus, *topics: StatusTopic, default: PostureFinding
) -> Iterator[PostureFinding]:
    """Yield a finding for each line of the status about these topics, or `default` if there is no such line.

    `grade` says whether the statement is proved, reported or inferred. A warning fails the rule, but is `mild`: less
    severe than the rule itself.
    """
    problems = [problem for problem in status.findings if problem.topic in topics]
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
