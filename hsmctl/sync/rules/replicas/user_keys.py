"""One inventory of a replica from those of several crypto users. PKCS#11 shows no owner and no key reference."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from hsmctl.base.evidence import Ok
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.replica import Inventory, Reading, Replica

NO_KEYS = (ObjectClass.CERTIFICATE, ObjectClass.DATA)
"""The objects that AWS does not count as keys."""


def joined(inventory: Inventory, keys_by_user: Mapping[str, tuple[Key, ...]]) -> Inventory:
    """The inventory with the keys of these users, its own first. A public or shared key is in it once."""
    keys = tuple(key for _, added_keys in additions(keys_by_user) for key in added_keys)
    return replace(inventory, keys=keys, keys_by_user=keys_by_user)


def additions(keys_by_user: Mapping[str, tuple[Key, ...]]) -> Iterator[tuple[str, list[Key]]]:
    """Each user with the keys that no user before it sees."""
    seen: Counter[Key] = Counter()
    for user, keys in keys_by_user.items():
        own: Counter[Key] = Counter()
        added_keys = []
        for key in keys:
            plain_key = key.answering(None)
            own[plain_key] += 1
            if own[plain_key] > seen[plain_key]:
                added_keys.append(key)
        seen |= own
        yield user, added_keys


def without_users(reading: Reading, users: Collection[str]) -> Reading:
    """The reading without the keys that only these users see; the replica's own user stays."""
    if not isinstance(reading.outcome, Ok):
        return reading
    inventory = reading.outcome.value
    own_user, *further_users = inventory.users
    if not any(user in users for user in further_users):
        return reading
    kept = {user: keys for user, keys in inventory.by_user.items() if user == own_user or user not in users}
    return Reading(reading.replica, Ok(joined(inventory, kept)))


def key_count(replica: Replica, inventory: Inventory) -> int:
    """The number of token keys, counted as the replica's total or else as AWS counts them."""
    token_keys = (key for key in inventory.keys if not key.session)
    if replica.is_single_hsm:
        return sum(1 for _ in token_keys)
    return sum(key.identity.object_class not in NO_KEYS for key in token_keys)
