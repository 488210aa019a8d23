"""Decides whether the surplus of an HSM that has left was over by then, although no check saw that.

It makes the comparison that a check would have made in the last minute in which that HSM worked. Later counts prove
nothing: the others can have outgrown a failed HSM.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.metrics import Sample, Samples
from hsmctl.state.rules.observation import NEVER, Observation
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.rules.removing.last_counts import CountsOverTime, noted_counts

_PERIOD = timedelta(minutes=1)
"""A value is stamped with the beginning of its minute."""


@dataclass(frozen=True, kw_only=True)
class LastValues:
    """What CloudWatch has from around the end of one HSM."""

    keys: Samples
    free_users: Samples
    health: Sequence[Sample]
    """That HSM's values of HsmUnhealthy."""
    are_merged: bool = False
    """As in `RemovalCounts`."""


def may_have_healed(surplus: OpenProblem, roster: Roster, observations: Sequence[Observation]) -> bool:
    """Return False if the HSM was seen DEGRADED, or silent with a surplus. No metric tells when it failed."""
    hsm_id = surplus.finding.name
    seen = roster.find(hsm_id)
    noted, _ = noted_counts(observations, hsm_id, NEVER)
    return not (seen and seen.degraded_at) and not (noted.extra_keys or noted.extra_users or noted.is_at_risk)


def has_healed(surplus: OpenProblem, values: LastValues, problems: Sequence[OpenProblem]) -> bool:
    """Return whether the HSM still worked after the surplus was found, and then had the same counts as the others."""
    hsm_id = surplus.finding.name
    worked_at = max((sample.at for sample in values.health if not sample.value), default=NEVER)
    other_ids = values.keys.keys() - {hsm_id}
    # The last of the others that this machine knows may have left first.
    other_times = (sample.at for other_id in other_ids for sample in values.keys[other_id])
    compared_at = max((at for at in other_times if at <= worked_at), default=NEVER)
    if values.are_merged or compared_at + _PERIOD <= surplus.found_in.at:
        return False
    keys = CountsOverTime(hsm_id, other_ids, _until(values.keys, compared_at))
    users = CountsOverTime(hsm_id, other_ids, _until(values.free_users, compared_at))
    return keys.compare_last().agree and keys.compare_last(problems).agree and users.compare_last().agree


def _until(samples: Samples, end: datetime) -> Samples:
    return {hsm_id: [sample for sample in values if sample.at <= end] for hsm_id, values in samples.items()}
