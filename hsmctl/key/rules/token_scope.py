"""Whose keys the listing of a cluster's token covers, alone or with those that other crypto users have listed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from hsmctl.sync.rules.key_scope import KeyScope, UnlistedReason, UnlistedUser
from hsmctl.token.rules.replica import Inventory

UNREADABLE_FIX = "try again, and check that the keys are in sync"


def token_scope(
    inventory: Inventory,
    unlisted: Iterable[UnlistedUser] | None = None,
    *,
    counted_keys: int | None = None,
    listed_by: Sequence[str] = (),
    further_keys: int = 0,
) -> KeyScope:
    """The scope of a token's inventory, and of the `further_keys` that the users in `listed_by` have added.

    `unlisted` is None if the cluster's users are unknown. The token's own total is more recent than `counted_keys`.
    """
    user = inventory.user.lower()
    listed_by = tuple(dict.fromkeys((user, *listed_by)))
    if inventory.total is not None:
        counted_keys = inventory.total_keys
    others = None
    if unlisted is not None:
        others = [other for other in unlisted if other.user != user]
        if inventory.gap:
            reason = UnlistedReason.PARTLY_LISTED
            others.append(UnlistedUser(user=user, reason=reason, why=inventory.gap, fix=UNREADABLE_FIX))
    has_hidden_keys = (inventory.total_keys or 0) > inventory.key_count
    if has_hidden_keys and not others and listed_by == (user,):  # the list of users lacks their owner
        others = None
    return KeyScope.of(inventory.key_count + further_keys, listed_by, others, counted_keys)
