"""Tells which HSMs have just joined a cluster."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime

from hsmctl.aws.metrics import Samples
from hsmctl.state.rules.observation import Method, Observation
from hsmctl.state.rules.roster import FIRST_METRICS, Roster


def recent_arrivals(
    roster: Roster, observations: Sequence[Observation], hsm_ids: Collection[str], now: datetime
) -> set[str]:
    """Return those of the HSMs that did not work yet at some time within `FIRST_METRICS`.

    The checks of earlier releases have no roster, but name all HSMs of their time, unless they read them one by one.
    """
    absences = [(seen.hsm_id, seen.joined_after) for seen in roster.hsms if seen.joined_after]
    for check in observations:
        if check.scope.method is Method.REPORT and check.scope.hsms:
            absences += ((hsm_id, check.at) for hsm_id in hsm_ids if hsm_id not in check.scope.hsms)
    return {hsm_id for hsm_id, at in absences if hsm_id in hsm_ids and abs(now - at) <= FIRST_METRICS}


def seen_before(roster: Roster, moment: datetime) -> set[str]:
    """Return the HSMs that were seen to work before that time."""
    return {seen.hsm_id for seen in roster.hsms if seen.first_seen < moment and not seen.joined_after}


def successors_by_metrics(
    hsm_ids: set[str], log_starts: Mapping[str, datetime], health: Samples, now: datetime
) -> set[str]:
    """Return those of the HSMs that have never reported, if as many others have left within `FIRST_METRICS`.

    Args:
        log_starts: When the audit log of each HSM began. An HSM can be older than its log, but not younger.
        health: The recent values of these HSMs, and of those that have left the cluster.
    """
    since = now - FIRST_METRICS
    young_ids = {hsm_id for hsm_id in hsm_ids if log_starts.get(hsm_id, now) >= since and not health.get(hsm_id)}
    left_ids = [
        hsm_id for hsm_id, values in health.items() if hsm_id not in hsm_ids and values and values[-1].at >= since
    ]
    return young_ids if len(young_ids) <= len(left_ids) else set()
