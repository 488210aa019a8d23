"""Compares how many unlisted keys each HSM has: its count in CloudWatch, minus the keys that were listed on it.

For example, three HSMs count 40 keys each, and a reading shows that one lacks a listed key. That HSM has one unlisted
key more than the others, which its removal would destroy. Equal numbers prove less: they can be of different keys.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.aws.metrics import Samples
from hsmctl.cluster.rules.count_gaps import counts_by_minute, latest_hsm_counts, select_recent
from hsmctl.cluster.rules.lasting_gaps import present_gap
from hsmctl.state.rules.observation import RECENT
from hsmctl.state.rules.open_problems import OpenProblem

NO_RECENT_COUNTS = "CloudWatch has no recent key counts of these HSMs"


@dataclass(frozen=True, slots=True, kw_only=True)
class UnlistedCounts:
    """How the unlisted keys of a leaving HSM compare with those of the HSMs that stay."""

    surplus: int = 0
    """How many more it has than each of them."""
    is_ahead: bool = False
    """Whether it has more than one of them."""
    doubt: str = ""
    """Why the numbers do not rule a surplus out; empty if they do."""
    is_behind: bool = False
    """Whether it has fewer than one of them. The keys that it has missed can then hide an extra one."""
    may_settle: bool = False
    """Whether the counts are so busy, or so few, that later ones can give another answer."""

    @property
    def agree(self) -> bool:
        """Whether the numbers were compared, and are equal as far as the counts can show."""
        return not self.doubt and not self.is_behind


def compare_unlisted(
    problems: Sequence[OpenProblem],
    samples: Samples,
    leaving_id: str,
    staying_ids: Collection[str],
    now: datetime,
    *,
    is_plan: bool = False,
) -> UnlistedCounts:
    """Compare a leaving HSM with each that stays.

    Only a reading may say which listed keys an HSM lacks, because any other answer was derived from these counts.

    Args:
        is_plan: Whether to leave doubtful gaps to the deletion, which waits for more counts.
    """
    lacking_by_key = {}
    for problem in problems:
        finding = problem.finding
        if finding.key is None or not finding.is_partial or problem.vanished_in:
            continue
        if problem.reading and _was_read_on(problem, leaving_id, now):
            lacking_by_key[finding.key.reference or finding.problem_id] = problem.reading.hsms
        elif not finding.is_new:
            return UnlistedCounts(doubt="the HSMs were not read one by one")
    reporting_ids = latest_hsm_counts(select_recent(samples, now)).keys()
    other_ids = reporting_ids & {*staying_ids}
    if not other_ids or leaving_id not in reporting_ids:
        return UnlistedCounts(doubt=NO_RECENT_COUNTS)
    counts = {}  # as if each HSM had every listed key
    for hsm_id, hsm_counts in counts_by_minute(samples, [leaving_id, *other_ids]).items():
        lacked_keys = sum(hsm_id in lacking_ids for lacking_ids in lacking_by_key.values())
        counts[hsm_id] = {minute: count + lacked_keys for minute, count in hsm_counts.items()}
    leads = [present_gap(counts[leaving_id], counts[other_id], now) for other_id in other_ids]
    lags = [present_gap(counts[other_id], counts[leaving_id], now) for other_id in other_ids]
    shown_lead = min((lead.size for lead in leads if lead.size), default=0)
    may_lead = not is_plan and any(lead.is_doubtful for lead in leads)
    may_lag = not is_plan and any(lag.is_doubtful for lag in lags)
    smallest = min(lead.smallest for lead in leads)
    return UnlistedCounts(
        surplus=min(lead.size for lead in leads),
        is_ahead=shown_lead > 0,
        doubt=f"another HSM counts fewer keys than {leaving_id}" if shown_lead or may_lead else "",
        is_behind=any(lag.size for lag in lags) or may_lag,
        may_settle=smallest > 1 or may_lead or may_lag,
    )


def _was_read_on(problem: OpenProblem, hsm_id: str, now: datetime) -> bool:
    reading = problem.read_in
    return reading is not None and now - reading.at <= RECENT and hsm_id in reading.scope.hsms
