"""Stores what a repair has found in a dead HSM's last counts.

A check reads only recent counts, so it would advise a refused repair again. And the HSMs that showed a surplus can be
gone by the next repair, or have made up for it with new keys.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.state.rules.observation import Observation, Scope
from hsmctl.state.rules.open_problems import LAST_COUNTS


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


def _detail_name(hsm_id: str) -> str:
    return LAST_COUNTS + hsm_id
