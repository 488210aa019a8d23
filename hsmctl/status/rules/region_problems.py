"""Problems that belong to no cluster: a region that cannot be read, and an AWS that answers slowly."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import Fix
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic, of_error


def of_unread_region(error: HsmctlError, where: str = "") -> Problem:
    """Report that clusters or their status could not be read; `where` names context and region among several."""
    says = str(error)
    if where:
        says = f"could not be read: {error}"
    return replace(of_error(StatusTopic.STATE, "", error), brief="not read", says=says, location=where)


def of_slow_aws(seconds: float) -> Problem:
    """Report that listing the clusters took too long."""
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
