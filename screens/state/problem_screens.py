"""Which screen shows the details of a problem."""

from __future__ import annotations

from hsmctl.status.rules.problem import Cause, Problem, StatusTopic

_BY_CAUSE = {
    Cause.CLIENT_SETUP: "clients",
    Cause.NOT_CONNECTED: "net",
    Cause.LOGIN_REFUSED: "user",
    Cause.LEFT_BEHIND: "cluster",
}
_BY_TOPIC = {
    StatusTopic.KEYS: "sync",
    StatusTopic.USERS: "user",
    StatusTopic.REACH: "net",
    StatusTopic.BACKUP: "backups",
    StatusTopic.KMS: "kms",
    StatusTopic.OPERATION: "operation",
}


def screen_of(problem: Problem) -> str:
    """Return the name of the screen. That of operations shows only those of the first context."""
    if problem.where:
        return "cluster"
    if problem.topic is StatusTopic.HSM and problem.hsms:
        return "hsm"
    return _BY_CAUSE.get(problem.cause) or _BY_TOPIC.get(problem.topic, "cluster")
