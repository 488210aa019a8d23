"""Tells from a cluster's stored checks which HSMs have just joined it."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta

from hsmctl.state.rules.observation import Method, Observation, Scope

FIRST_METRICS = timedelta(minutes=30)
"""The time that a new HSM gets for its first values in CloudWatch."""
_FORMER_HSMS = "former_hsms"
"""The detail that marks a note on the HSMs which the cluster had before one joined."""


def recent_arrivals(observations: Sequence[Observation], hsm_ids: Collection[str], now: datetime) -> set[str]:
    """Return those of the HSMs that the cluster did not have at some time within `FIRST_METRICS`."""
    return {
        hsm_id for report in _recent_reports(observations, now) for hsm_id in hsm_ids if hsm_id not in report.scope.hsms
    }


def arrival_notes(
    observations: Sequence[Observation], hsm_ids: Collection[str], now: datetime
) -> tuple[Observation, ...]:
    """Return a note on the HSMs of the previous check if one has joined since, because the next check replaces it."""
    reports = _recent_reports(observations, now)
    previous = max(reports, key=lambda report: report.at, default=None)
    if previous is None or {*hsm_ids} <= {*previous.scope.hsms}:
        return ()
    # Notes with different details do not replace each other, so each arrival keeps its own time.
    detail = " ".join((_FORMER_HSMS, *sorted(previous.scope.hsms)))
    return (Observation(at=previous.at, scope=Scope(hsms=previous.scope.hsms), details={detail: True}),)


def _recent_reports(observations: Sequence[Observation], now: datetime) -> list[Observation]:
    """Return the recent observations that name all HSMs of their time. A reading names only those that answered."""
    reports = (observation for observation in observations if observation.scope.method is Method.REPORT)
    return [report for report in reports if report.scope.hsms and abs(now - report.at) <= FIRST_METRICS]
