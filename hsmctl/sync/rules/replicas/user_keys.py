"""Merges the keys that several crypto users see on one HSM or token (a replica) into one inventory.

Each login shows only that user's keys, shared keys and public keys, so the listings overlap. PKCS#11 shows neither an
owner nor a key reference, so keys are matched by all their values, and identical keys are counted. If one user sees a
key once and another sees it twice, the inventory has it twice. The replica's own user, the one configured for it,
always comes first.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from hsmctl.base.evidence import Ok
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.replica import Inventory, Reading, Replica

NO_KEYS = (ObjectClass.CERTIFICATE, ObjectClass.DATA)
"""The objects that AWS does not count as keys."""


def merge_user_keys(inventory: Inventory, keys_by_user: Mapping[str, tuple[Key, ...]]) -> Inventory:
    """Return the inventory with the keys of these users. A public or shared key is in it only once."""
    keys = tuple(key for _, added_keys in added_keys_by_user(keys_by_user) for key in added_keys)
    return replace(inventory, keys=keys, keys_by_user=keys_by_user)


def added_keys_by_user(keys_by_user: Mapping[str, tuple[Key, ...]]) -> Iterator[tuple[str, list[Key]]]:
    """Yield each user with the keys that no user before it sees.

    Keys are compared without their `proof`, the result of using a key on a challenge to verify its value.
    """
    earlier_counts: Counter[Key] = Counter()
    for user, keys in keys_by_user.items():
        user_counts: Counter[Key] = Counter()
        added_keys = []
        for key in keys:
            plain_key = key.with_proof(None)
            user_counts[plain_key] += 1
            if user_counts[plain_key] > earlier_counts[plain_key]:
                added_keys.append(key)
        earlier_counts |= user_counts
        yield user, added_keys


def without_users(reading: Reading, users: Collection[str]) -> Reading:
    """Return a replica's result without the keys that only these users see. Its own user always stays.

    A reading with an error is returned unchanged.
    """
    if not isinstance(reading.outcome, Ok):
        return reading
    inventory = reading.outcome.value
    own_user, *further_users = inventory.users
    if not any(user in users for user in further_users):
        return reading
    kept_keys = {user: keys for user, keys in inventory.by_user.items() if user == own_user or user not in users}
    return Reading(reading.replica, Ok(merge_user_keys(inventory, kept_keys)))


def key_count(replica: Replica, inventory: Inventory) -> int:
    """Return the number of token objects in an inventory, counted like the total that it will be compared with.

    A single HSM's own total includes every object. AWS's count for a cluster is taken to have only keys.
    """
    token_keys = (key for key in inventory.keys if not key.session)
    if replica.is_single_hsm:
        return sum(1 for _ in token_keys)
    return sum(key.identity.object_class not in NO_KEYS for key in token_keys)
