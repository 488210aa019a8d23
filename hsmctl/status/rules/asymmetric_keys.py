"""How many asymmetric keys a cluster has. They have a limit of their own, and no metric counts them."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from hsmctl.state.rules.observation import Observation, Subject, Topic


class AsymmetricKeys(NamedTuple):
    """A count from a key listing."""

    listed: int
    unlisted: int
    """The keys of any kind that the listing did not show; they may all be asymmetric."""
    at: datetime


def count_asymmetric(observations: Sequence[Observation], total: int | None) -> AsymmetricKeys | None:
    """The count of the newest listing, or a higher one of other users' keys. `total` is CloudWatch's key count."""
    counts: list[AsymmetricKeys] = []
    listed_later: set[Subject] = set()
    for look in reversed(observations):
        if look.key_count is None:
            continue
        users = {subject for subject in look.scope.subjects if subject.topic is Topic.KEYS}
        if counts and users <= listed_later:
            continue
        listed_later |= users
        unlisted = max(0, (total or 0) - look.key_count.total)
        counts.append(AsymmetricKeys(look.key_count.asymmetric, unlisted, look.at))
        if total is not None and not unlisted:
            break
    return max(counts, key=lambda count: count.listed, default=None)
