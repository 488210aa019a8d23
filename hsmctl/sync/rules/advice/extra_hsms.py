"""Finds the HSMs too many from what was seen: more work now than before a failure, and than `min_hsms`.

This is for an HSM that another machine has bought. `left_over.py` knows those in the journal, and what they were for.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from datetime import datetime

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.aws.metrics import Samples
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.state.rules.notes import ACCEPTED_HSMS, BEFORE_FAILURE
from hsmctl.state.rules.observation import NEVER, Observation
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.rules.advice.situation import Situation

EXTRA_HSM = "extra-hsm"
"""The name by which `sync dismiss` accepts the HSMs too many. An HSM's id would accept a loss of keys."""


def stored_hsms_before(observations: Sequence[Observation]) -> tuple[str, ...]:
    """Return the HSMs from before a failure; none if the cluster has been back at that size, or that is unreadable."""
    hsm_ids = BEFORE_FAILURE.newest(observations)
    return hsm_ids if isinstance(hsm_ids, tuple) else ()


def hsms_before_failure(
    cluster: Cluster, failed_ids: Collection[str], roster: Roster, key_counts: Samples, now: datetime
) -> tuple[str, ...]:
    """Return the present HSMs, without those that may have been added for these failed ones already."""
    last_counts = (key_counts[hsm_id][-1].at for hsm_id in failed_ids if key_counts.get(hsm_id))
    failed_at = min(last_counts, default=now - SETTLED)

    def was_there(hsm: Hsm) -> bool:
        seen = roster.find(roster.line_of(hsm.hsm_id)[-1])
        if hsm.hsm_id in failed_ids or seen is None or seen.joined_after is None or seen.first_seen <= failed_at:
            return True
        return any(sample.at <= failed_at for sample in key_counts.get(hsm.hsm_id, ()))

    return tuple(hsm.hsm_id for hsm in placed_hsms(cluster) if was_there(hsm))


def placed_hsms(cluster: Cluster) -> list[Hsm]:
    """Return one HSM for each place. AWS can list a successor beside the HSM that it replaces."""
    return [hsm for hsm in existing_hsms(cluster) if not hsm.creation_failed and hsm not in cluster.doubles]


def extra_hsms(situation: Situation, min_hsms: int | None) -> list[Hsm]:
    """Return those to remove: the newest in the fullest AZs, of the HSMs that the journal does not explain."""
    earlier_ids = {*stored_hsms_before(situation.observations)}
    if not earlier_ids:
        return []
    roster = situation.roster
    working = [hsm for hsm in situation.remaining_hsms(()) if hsm not in situation.cluster.doubles]
    added = [hsm for hsm in working if earlier_ids.isdisjoint(roster.line_of(hsm.hsm_id))]
    bought_ids = {purchase.hsm_id for purchase in situation.purchases}
    candidates = [hsm for hsm in added if bought_ids.isdisjoint(roster.line_of(hsm.hsm_id))]
    excess = len(working) - max(len(earlier_ids) + len(added) - len(candidates), min_hsms or 0)
    zone_sizes = Counter(hsm.zone for hsm in working)
    joined_at = {seen.hsm_id: seen.first_seen for seen in roster.hsms}
    extra: list[Hsm] = []
    while candidates and len(extra) < excess:
        hsm = max(candidates, key=lambda hsm: (zone_sizes[hsm.zone], joined_at.get(hsm.hsm_id, NEVER)))
        candidates.remove(hsm)
        zone_sizes[hsm.zone] -= 1
        extra.append(hsm)
    return extra


def is_accepted(hsm: Hsm, situation: Situation) -> bool:
    """Return whether an operator has chosen to keep this HSM too many, or the one whose place it has taken."""
    accepted_ids = ACCEPTED_HSMS.newest(situation.observations)
    return isinstance(accepted_ids, tuple) and not {*accepted_ids}.isdisjoint(situation.roster.line_of(hsm.hsm_id))
