"""Decides whether the surplus of an HSM that has left was over by then, although no check saw that.

It makes the comparison that a check would have made in the last minute in which that HSM worked. Later counts prove
nothing: the others can have outgrown a failed HSM.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.aws.metrics import Sample, Samples
from hsmctl.state.rules.noted_rosters import is_roster_unreadable
from hsmctl.state.rules.notes import HIDDEN_SURPLUS
from hsmctl.state.rules.observation import NEVER, Observation
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.rules.removing.decision import LeavingHsm
from hsmctl.sync.rules.removing.last_counts import STAMP_LEAD, CountsOverTime, are_counts_unreadable, noted_counts
from hsmctl.sync.rules.removing.surplus import open_surpluses


@dataclass(frozen=True, kw_only=True)
class LastValues:
    """What CloudWatch has from around the end of one HSM."""

    keys: Samples
    free_users: Samples
    health: Sequence[Sample]
    """That HSM's values of HsmUnhealthy."""
    are_merged: bool = False
    """As in `RemovalCounts`."""


def hidden_surplus_notes(hsms: Iterable[LeavingHsm], found_ids: Collection[str]) -> Iterator[Observation]:
    """Note each HSM that has a surplus while it may lack a listed key, so that its total can hide the surplus.

    The problem of that key ends once the HSM has left, and then no longer says so.

    Args:
        found_ids: The HSMs whose surplus is about to be stored.
    """
    for hsm in hsms:
        decision = hsm.decision
        has_surplus = hsm.hsm_id in {*found_ids, *open_surpluses(decision.problems)}
        findings = (problem.finding for problem in decision.problems)
        is_key_missing = any(finding.key and finding.is_partial and not finding.is_new for finding in findings)
        if has_surplus and is_key_missing and not _may_be_hidden(hsm.hsm_id, decision.observations):
            yield HIDDEN_SURPLUS.observation(value=True, now=decision.now, about=hsm.hsm_id)


def _may_be_hidden(hsm_id: str, observations: Sequence[Observation]) -> bool:
    return any(HIDDEN_SURPLUS.is_in(observation, hsm_id) for observation in observations)


def may_have_healed(surplus: OpenProblem, roster: Roster, observations: Sequence[Observation]) -> bool:
    """Return False if equal counts would prove nothing.

    No metric tells since when an HSM was DEGRADED or silent, or until when it lacked a listed key.
    """
    hsm_id = surplus.finding.name
    seen = roster.find(hsm_id)
    if (seen and seen.degraded_at) or _may_be_hidden(hsm_id, observations):
        return False
    if are_counts_unreadable(observations, hsm_id, NEVER) or is_roster_unreadable(observations):
        return False
    noted, _ = noted_counts(observations, hsm_id, NEVER)
    return not (noted.extra_keys or noted.extra_users or noted.is_at_risk)


def has_healed(surplus: OpenProblem, values: LastValues, problems: Sequence[OpenProblem]) -> bool:
    """Return whether the HSM still worked after the surplus was found, and then had the same counts as the others."""
    hsm_id = surplus.finding.name
    worked_at = max((sample.at for sample in values.health if not sample.value), default=NEVER)
    other_ids = values.keys.keys() - {hsm_id}
    # The last of the others that this machine knows may have left first.
    other_times = (sample.at for other_id in other_ids for sample in values.keys[other_id])
    compared_at = max((at for at in other_times if at <= worked_at), default=NEVER)
    if values.are_merged or compared_at + STAMP_LEAD <= surplus.found_in.at:
        return False
    keys = CountsOverTime(hsm_id, other_ids, _until(values.keys, compared_at))
    users = CountsOverTime(hsm_id, other_ids, _until(values.free_users, compared_at))
    return keys.compare_last().agree and keys.compare_last(problems).agree and users.compare_last().agree


def _until(samples: Samples, end: datetime) -> Samples:
    return {hsm_id: [sample for sample in values if sample.at <= end] for hsm_id, values in samples.items()}
