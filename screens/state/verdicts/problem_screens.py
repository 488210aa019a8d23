"""Maps each problem that `hsmctl status` reports to the screens that it concerns.

`screen_of` names the one screen that has its details. `is_subject_of` also accepts other screens that cover the same
topic, and so must not look healthy while the problem is open. Screens are named as after `:`.
"""

from hsmctl.status.rules.problem import Cause, Problem, StatusTopic
from hsmctl.status.rules.sync_findings import LAST_CHECK
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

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
    if problem.location and problem.cause is Cause.STATE:  # a deleted cluster has no screens
        return "attention"
    if problem.location:
        return "cluster"
    if problem.topic in (StatusTopic.HSM, StatusTopic.OPERATION) and problem.hsms:
        return "hsm"
    if _is_about_listing(problem):
        return "sync"
    return _BY_CAUSE.get(problem.cause) or _BY_TOPIC.get(problem.topic, "cluster")


def _is_about_listing(problem: Problem) -> bool:
    """Return whether a check has not listed keys, and blames no client host. `status` calls that not connected too."""
    if problem.cause is not Cause.NOT_CONNECTED:
        return False
    if problem.sync_finding:
        return problem.sync_finding.source is EvidenceLevel.LOGIN
    return problem.about == LAST_CHECK and not problem.client


def names_a_client(problem: Problem) -> bool:
    """Return whether `problem.client` is a client, and not the level of a check that has failed, such as `login`."""
    failed_level = problem.sync_finding.source if problem.sync_finding else ""
    return problem.client not in ("", failed_level)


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
    if noun == "clients" and names_a_client(problem):
        return True
    return own_screen == noun
