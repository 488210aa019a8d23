"""Estimates how many asymmetric keys a cluster has, for the capacity check of `status`.

Some HSM types have a separate, lower limit for asymmetric keys, but CloudWatch counts only all keys together. So the
number comes from the key listings that earlier checks have stored as *observations*. A listing shows only the keys of
the crypto users that it logged in as. If it showed 3,000 keys and CloudWatch counts 3,500, the other 500 may all be
asymmetric.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from hsmctl.state.rules.observation import Observation, Subject, Topic


class AsymmetricKeys(NamedTuple):
    """The number of asymmetric keys in one key listing, and the time of that listing."""

    listed: int
    unlisted: int
    """The keys of any kind that the listing did not show; they may all be asymmetric."""
    at: datetime


def count_asymmetric(observations: Sequence[Observation], total: int | None) -> AsymmetricKeys | None:
    """Return the count of the newest listing, or a higher one from an older listing that covered other users.

    Counts are not added up, because users can see the same keys. Returns None if no keys were ever listed.

    An observation's `scope.subjects` with the topic KEYS name the crypto users whose keys it listed completely. An
    older listing is skipped if newer ones cover all its users, and the search ends at a listing that showed as many
    keys as CloudWatch counts.

    Args:
        observations: The stored results of earlier commands, oldest first.
        total: CloudWatch's count of all keys; None if it is unknown.
    """
    counts: list[AsymmetricKeys] = []
    listed_later: set[Subject] = set()
    for observation in reversed(observations):
        if observation.key_count is None:
            continue
        user_subjects = {subject for subject in observation.scope.subjects if subject.topic is Topic.KEYS}
        if counts and user_subjects <= listed_later:
            continue
        listed_later |= user_subjects
        unlisted = max(0, (total or 0) - observation.key_count.total)
        counts.append(AsymmetricKeys(observation.key_count.asymmetric, unlisted, observation.at))
        if total is not None and not unlisted:
            break
    return max(counts, key=lambda count: count.listed, default=None)
