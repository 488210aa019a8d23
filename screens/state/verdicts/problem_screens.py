"""Maps each problem that `hsmctl status` reports to the screens that it concerns.

`screen_of` names the one screen that has its details. `is_subject_of` also accepts other screens that cover the same
topic, and so must not look healthy while the problem is open. Screens are named as after `:`.
"""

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
    """Return the name of the screen that shows the problem's details.

    The cause decides before the topic, except that a problem with particular HSMs goes to the HSM screen.

    A problem with a `location` is from a further context or region. It goes to the cluster screen, because the
    Operations screen shows only the first context.
    """
    if problem.location:
        return "cluster"
    if problem.topic in (StatusTopic.HSM, StatusTopic.OPERATION) and problem.hsms:
        return "hsm"
    return _BY_CAUSE.get(problem.cause) or _BY_TOPIC.get(problem.topic, "cluster")


def is_subject_of(noun: str, problem: Problem) -> bool:
    """Return whether the screen named `noun` covers the problem's topic, and so must not show a pass.

    Besides the problem's own screen, the Keys screen covers the problems of the Sync screen, which compares the HSMs.
    The Sync screen covers those with keys and users, and the Clients screen any that names a client host.
    """
    own_screen = screen_of(problem)
    if noun == "key":
        return own_screen == "sync"
    if noun == "sync" and problem.cause is not Cause.TOO_FEW:  # too few approvers are no difference
        return problem.topic in (StatusTopic.KEYS, StatusTopic.USERS)
    if noun == "clients" and problem.client:
        return True
    return own_screen == noun
