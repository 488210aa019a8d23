"""Works out whose keys a listing of a cluster covers.

A PKCS#11 listing shows only what one crypto user sees; cloudhsm-cli may add the keys of other users. The resulting
`KeyScope` names the users who were and were not listed, so that commands can say what their output lacks.
"""

from collections.abc import Iterable, Sequence

from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason, UnlistedUser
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
    """Return the scope of a token's inventory, together with any keys that other users have listed.

    If the token counts more keys than were listed, and no other user is known who could own them, the cluster's users
    are treated as unknown. The scope then does not claim to be complete.

    Args:
        inventory: The PKCS#11 listing of one crypto user, `inventory.user`. Its `total_keys` is the token's own count
            of the keys of all users, or None. Its `gap` says how many objects could not be read, or is empty.
        unlisted: The users whose keys were not listed; None if the cluster's users are unknown.
        counted_keys: AWS's count of all keys. The token's own total is more recent and replaces it.
        listed_by: The users as whom cloudhsm-cli has listed keys.
        further_keys: The number of keys that those users added to the inventory.
    """
    user = inventory.user.lower()
    listed_by = tuple(dict.fromkeys((user, *listed_by)))
    if inventory.total is not None:
        counted_keys = inventory.total_keys
    unlisted_users = None
    if unlisted is not None:
        unlisted_users = [other for other in unlisted if other.user != user]
        # Some objects could not be read, so the token's own user counts as only partly listed.
        if inventory.gap:
            reason = UnlistedReason.PARTLY_LISTED
            unlisted_users.append(UnlistedUser(user=user, reason=reason, why=inventory.gap, fix=UNREADABLE_FIX))
    # The token counts more keys, of all its users, than this user has listed.
    has_hidden_keys = (inventory.total_keys or 0) > inventory.key_count
    if has_hidden_keys and not unlisted_users and listed_by == (user,):  # no known user can own the hidden keys
        unlisted_users = None
    return KeyScope.of(inventory.key_count + further_keys, listed_by, unlisted_users, counted_keys)
