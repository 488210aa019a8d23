"""Stores what a repair has found in a dead HSM's last counts.

A check reads only recent counts, so it would advise a refused repair again. And the HSMs that showed a surplus can be
gone by the next repair or removal, or have made up for it with new keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.state.rules.observation import NEVER, Observation, Scope
from hsmctl.state.rules.open_problems import LAST_COUNTS
from hsmctl.sync.rules.checking.required_keys import last_in_sync
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.sync.rules.removing.last_copy import CopyAtRisk, surplus_risk, unlisted_owners


@dataclass(frozen=True, kw_only=True)
class LastCounts:
    """How a dead HSM's last counts compared with those of the others."""

    own_keys: float | None = None
    """The HSM's last key count."""
    extra_keys: int = 0
    extra_users: int = 0
    is_at_risk: bool = False
    """Whether they keep the HSM, whichever keys are listed."""
    needs_listing: bool = False
    """Whether they keep it while some keys are unlisted."""

    def observation(self, hsm_id: str, now: datetime) -> Observation:
        """Return the form in which it is stored."""
        return Observation(at=now, scope=Scope(), details={_detail_name(hsm_id): dict(vars(self))})


def noted_counts(observations: Sequence[Observation], hsm_id: str, since: datetime) -> LastCounts:
    """Return the newest comparison since that time; one without a difference if there is none."""
    for note in reversed(observations):
        stored = note.details.get(_detail_name(hsm_id))
        if note.at >= since and isinstance(stored, dict):
            return LastCounts(**{name: stored[name] for name in vars(LastCounts()) if name in stored})
    return LastCounts()


def extra_user_risk(hsm_id: str) -> CopyAtRisk:
    """Return the risk of a silent HSM whose last count had more users than the others."""
    return CopyAtRisk("", f"{hsm_id} last counted more users than any HSM that remains", is_user=True)


def noted_copies(
    observations: Sequence[Observation], evidence: ClusterEvidence, hsm_id: str, now: datetime
) -> Iterator[CopyAtRisk]:
    """Yield the surplus that a repair has found on the HSM, unless a listing or a changed count has superseded it."""
    unchecked = noted_counts(observations, hsm_id, last_in_sync(observations, [hsm_id]))
    if unchecked.extra_users and not evidence.reaches_all:
        yield extra_user_risk(hsm_id)
    if evidence.sees_every_key and evidence.reaches_all:
        return
    owners = unlisted_owners(evidence, observations, now)
    noted = unchecked if owners is None else noted_counts(observations, hsm_id, NEVER)
    own_samples = evidence.series.get(KEY_METRIC, {}).get(hsm_id)
    if noted.extra_keys and (not own_samples or own_samples[-1].value == noted.own_keys):
        yield surplus_risk(hsm_id, noted.extra_keys, owners or ())


def _detail_name(hsm_id: str) -> str:
    return LAST_COUNTS + hsm_id
