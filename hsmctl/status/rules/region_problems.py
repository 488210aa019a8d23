"""Builds the problems that belong to no cluster: a region that cannot be read, and an AWS that answers slowly.

The terminal UI lists them together with the problems of its clusters, so that a list of clusters that is empty or out
of date does not look healthy.
"""

from dataclasses import replace

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic, unread_problem


def unread_region_problem(error: HsmctlError, where: str = "") -> Problem:
    """Return the problem that a region's clusters, or their status, could not be read.

    Args:
        where: The context and region, if several are shown; otherwise empty.
    """
    says = str(error)
    if where:
        says = f"could not be read: {error}"
    return replace(unread_problem(StatusTopic.STATE, "", error), brief="not read", says=says, location=where)


def slow_aws_problem(seconds: float) -> Problem:
    """Return the warning that listing the clusters took this many seconds."""
    return Problem(
        topic=StatusTopic.STATE,
        severity=StatusSeverity.WARNING,
        cause=Cause.SLOW,
        brief="AWS is slow",
        says=f"AWS is slow: it took {seconds:.0f} s to list the clusters",
        remedy=Remedy(
            suggestion=Fix(says="check your proxy and the AWS Health Dashboard. Applications do not use this API.")
        ),
    )
