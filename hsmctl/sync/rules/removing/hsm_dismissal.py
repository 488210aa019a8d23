"""Says what the dismissal of an HSM covers: the faults that it had then, for as long as each lasts.

    a failure          until the HSM reports that it is healthy, and is not DEGRADED; or until the others count
                       fewer keys than then or since, because it may then have the only copy of one
    a missing key      until a check finds it there
    a gap in counts    until it narrows, because a key that only this HSM has got does that too

The operator accepts the loss of keys that nobody can list. So no dismissal changes what `decision.py` finds in listings
or in the counts; it lifts only the doubts of `proof.py`.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import NamedTuple

from hsmctl.aws.metrics import PERIOD, Extremes, Ranges, Samples
from hsmctl.base.command import Blank, Command
from hsmctl.cluster.rules.count_gaps import counts_by_minute, is_quiet, latest_hsm_counts, select_recent
from hsmctl.cluster.rules.lasting_gaps import present_gap
from hsmctl.state.rules.note_values import HsmDismissal
from hsmctl.state.rules.notes import HSM_DISMISSAL
from hsmctl.state.rules.observation import Observation
from hsmctl.sync.rules.removing.count_steps import LASTING

ACCEPTED_LOSS = "the loss of any key that cannot be listed"


class Gaps(NamedTuple):
    """How one HSM's recent counts compare with the others'."""

    behind: int = 0
    """By how many keys it is behind the fullest."""
    ahead: int = 0
    unseen: int = 0
    """The largest gap that these counts would not show."""


def present_gaps(counts: Samples, hsm_id: str, now: datetime) -> Gaps | None:
    """Compare an HSM with all others; None unless it and another one have recent counts."""
    counted_ids = latest_hsm_counts(select_recent(counts, now)).keys()
    if hsm_id not in counted_ids or len(counted_ids) < 2:
        return None
    others = dict(counts_by_minute(counts, list(counted_ids)))
    own = others.pop(hsm_id)
    lags = [present_gap(other, own, now) for other in others.values()]
    return Gaps(
        behind=max(lag.size or int(lag.is_doubtful) for lag in lags),
        ahead=max(present_gap(own, other, now).size for other in others.values()),
        unseen=max(lag.smallest for lag in lags) - 1,
    )


def usual_count(counts: Samples, hsm_ids: Collection[str]) -> int:
    """Return the fewest keys that the fullest of these HSMs has now; on a busy cluster, in the last hour."""
    histories = filter(None, counts_by_minute(counts, list(hsm_ids)).values())
    return max((each[max(each)] if is_quiet([each]) else min(each.values()) for each in histories), default=0)


def have_all_fallen(counts: Mapping[str, Ranges]) -> bool:
    """Return whether every counted HSM has fallen below a count that it had kept for as long as a lasting gap."""
    histories = [[ranges[start] for start in sorted(ranges)] for ranges in counts.values() if ranges]
    return bool(histories) and all(map(_has_fallen, histories))


def _has_fallen(periods: Sequence[Extremes]) -> bool:
    span = LASTING // PERIOD
    kept_count = 0.0
    for end in range(span, len(periods)):
        kept_count = max(kept_count, min(period.lowest for period in periods[end - span : end]))
        if periods[end].highest < kept_count:
            return True
    return False


def stored_dismissals(observations: Iterable[Observation]) -> dict[str, HsmDismissal]:
    """Return the newest dismissal of each HSM. A damaged one covers nothing."""
    newest = {
        hsm_id: HSM_DISMISSAL.read(observation, hsm_id)
        for observation in observations
        for hsm_id in HSM_DISMISSAL.abouts(observation)
    }
    return {hsm_id: dismissal for hsm_id, dismissal in newest.items() if isinstance(dismissal, HsmDismissal)}


def covers_gap(dismissal: HsmDismissal) -> bool:
    """Return whether it is about a gap that is still open."""
    return bool(dismissal.gap) and not dismissal.has_gap_narrowed


def without_ended(
    dismissal: HsmDismissal, *, is_failure_over: bool, lacked_ids: Collection[str], gaps: Gaps | None
) -> HsmDismissal:
    """Return the dismissal without the faults that have ended.

    Args:
        lacked_ids: The problems of the keys that the HSM lacks now.
        gaps: None if they are unknown, which ends nothing.
    """
    present = replace(dismissal, lacked=tuple(sorted({*dismissal.lacked}.intersection(lacked_ids))))
    if is_failure_over:
        present = replace(present, has_failed=False, is_degraded=False, others_keys=0)
    if gaps and (gaps.behind if dismissal.gap > 0 else gaps.ahead) + gaps.unseen < abs(dismissal.gap):
        present = replace(present, has_gap_narrowed=True)
    return dismissal if present == dismissal else replace(present, covers_repair=False)


def dismissal_command(hsm_id: str, cluster_id: str) -> Command:
    """Return the command that dismisses an HSM. The reason is left to the operator."""
    return Command("sync dismiss", hsm_id, cluster=cluster_id, options={"--reason": Blank("REASON")})
