"""Builds a baseline, the list of keys at one time, and finds what has changed since.

If every HSM has lost the same key, the HSMs still agree; only `sync check --baseline` notices.

Each crypto user is compared separately, so that the keys of one who cannot log in are not called missing. A key counts
as changed only if its old and new fingerprints can be compared and none of them is the same.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.sync.rules.replicas.user_keys import added_keys_by_user
from hsmctl.token.rules.key import Identity, Key, Material
from hsmctl.token.rules.replica import Inventory, Reading, inventories_of

Materials = frozenset[Material]
"""The fingerprints of one key on all replicas."""
KeyValues = Mapping[Identity, Materials]
"""The fingerprints of each key, by the key's identity."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """The keys at one moment."""

    taken_at: datetime
    keys: KeyValues
    """The keys that each replica's own crypto user saw."""
    user: str = ""
    """The name of that user, if all replicas had the same; hsmctl 0.2.0 and earlier did not store it."""
    further_keys: Mapping[str, KeyValues] = field(default_factory=dict)
    """By further crypto user, the keys that no user before it saw."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BaselineChanges:
    """The changes since a baseline."""

    taken_at: datetime
    gone: tuple[Identity, ...]
    """Keys that no readable replica holds now, sorted by label."""
    changed: tuple[Identity, ...]
    """Names that now belong to a different key value, sorted by label."""
    new: int
    """Number of new keys."""
    not_compared: int
    """Number of keys that still exist, but whose values cannot be compared."""
    unread_users: tuple[str, ...] = ()
    """The users with keys in the baseline who could not list them now."""
    uncovered_users: tuple[str, ...] = ()
    """The users who now list keys of their own, and of whom the baseline has nothing."""

    @property
    def kept(self) -> bool:
        """Whether every key of the baseline still exists, without a known change."""
        return not self.gone and not self.changed


def make_baseline(readings: Sequence[Reading], taken_at: datetime) -> Baseline:
    """Return a baseline of the token keys in these readings. Unreadable replicas are ignored."""
    inventories = inventories_of(readings)
    own_users = {inventory.users[0] for inventory in inventories}
    own_keys: list[Key] = []
    further_keys: dict[str, list[Key]] = {}
    for inventory in inventories:
        # The replica's own user comes first; each further user has only the keys that it adds.
        (_, keys), *further_additions = added_keys_by_user(inventory.by_user)
        own_keys += keys
        for user, added_keys in further_additions:
            further_keys.setdefault(user, []).extend(added_keys)
    return Baseline(
        taken_at=taken_at,
        keys=_fingerprints_by_identity(own_keys),
        user=own_users.pop() if len(own_users) == 1 else "",
        further_keys={user: _fingerprints_by_identity(keys) for user, keys in further_keys.items()},
    )


def changes_since(
    earlier_baseline: Baseline, readings: Sequence[Reading], unlisted_users: Collection[str] = ()
) -> BaselineChanges:
    """Return the changes from a baseline to these readings.

    Each key of the baseline is stored under one user, and the first case that applies decides. It is unchanged if any
    user on any replica now sees it with one of its old fingerprints, because it then still exists. It is gone if the
    user under which it is stored no longer lists it on any replica. It is changed if its old and new fingerprints are
    comparable, and otherwise it is not compared.

    A key is new if a user of the baseline lists it now, and the baseline has it under no user. The keys of a user that
    the baseline lacks are not counted as new; that user is named in `uncovered_users`.

    Args:
        unlisted_users: The crypto users whose keys the readings lack. Their keys in the baseline are not compared.
    """
    inventories = inventories_of(readings)
    all_keys = _fingerprints_by_identity(key for inventory in inventories for key in inventory.keys)
    current_identities: set[Identity] = set()
    gone: set[Identity] = set()
    changed: set[Identity] = set()
    not_compared: set[Identity] = set()
    unread_users = []
    keys_by_user = {earlier_baseline.user: earlier_baseline.keys, **earlier_baseline.further_keys}
    for user, earlier_keys in keys_by_user.items():
        if user in unlisted_users:
            if earlier_keys:
                unread_users.append(user)
            continue
        current_keys = _fingerprints_by_identity(key for inventory in inventories for key in _keys_of(user, inventory))
        current_identities.update(current_keys)
        for identity, materials in earlier_keys.items():
            if materials & all_keys.get(identity, frozenset()):
                continue
            if identity not in current_keys:
                gone.add(identity)
            elif _are_comparable(materials, current_keys[identity]):
                changed.add(identity)
            else:
                not_compared.add(identity)
    current_further_keys = make_baseline(readings, earlier_baseline.taken_at).further_keys
    return BaselineChanges(
        taken_at=earlier_baseline.taken_at,
        gone=tuple(sorted(gone, key=_by_label)),
        changed=tuple(sorted(changed, key=_by_label)),
        new=len(current_identities.difference(*keys_by_user.values())),
        not_compared=len(not_compared),
        unread_users=tuple(unread_users),
        uncovered_users=tuple(user for user, keys in current_further_keys.items() if keys and user not in keys_by_user),
    )


def _keys_of(user: str, inventory: Inventory) -> Sequence[Key]:
    """Return the keys that a user of the baseline sees now.

    An empty name means the replica's own user. If the user did not read this replica, all its keys count.
    """
    return inventory.by_user.get(user or inventory.users[0], inventory.keys)


def _fingerprints_by_identity(keys: Iterable[Key]) -> KeyValues:
    """Return the fingerprints of these keys by identity, without session keys."""
    materials_by_key: dict[Identity, set[Material]] = {}
    for key in keys:
        if key.session:
            continue
        materials = materials_by_key.setdefault(key.identity, set())
        if key.material:
            materials.add(key.material)
    return {identity: frozenset(materials) for identity, materials in materials_by_key.items()}


def _are_comparable(earlier: Materials, current: Materials) -> bool:
    """Return whether both sets have a fingerprint of the same kind and vendor, so that a difference is real."""
    return bool(
        {(material.kind, material.by) for material in earlier} & {(material.kind, material.by) for material in current}
    )


def _by_label(identity: Identity) -> tuple[bytes, str, bytes]:
    return identity.label, identity.object_class, identity.key_id
