"""Baselines: the keys at an earlier time, to find keys that are now missing on every replica.

Each crypto user of a cluster is compared by itself, so that the keys of one that cannot log in are not called missing.
A key counts as changed only if its fingerprints can be compared and none of them is the same.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.sync.rules.replicas.user_keys import additions
from hsmctl.token.rules.key import Identity, Key, Material
from hsmctl.token.rules.replica import Inventory, Reading, inventories_of

Materials = frozenset[Material]
"""The fingerprints of one key on all replicas."""
KeyValues = Mapping[Identity, Materials]


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """The keys at one moment."""

    taken_at: datetime
    keys: KeyValues
    """What each replica's own user saw."""
    user: str = ""
    """The name of that user, if all replicas had the same; hsmctl 0.2.0 and earlier did not store it."""
    further_keys: Mapping[str, KeyValues] = field(default_factory=dict)
    """What each further crypto user saw besides."""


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
    """The users who list keys of their own now, and of whom the baseline has nothing."""

    @property
    def kept(self) -> bool:
        """Whether every key of the baseline still exists, without a known change."""
        return not self.gone and not self.changed


def baseline(readings: Sequence[Reading], taken_at: datetime) -> Baseline:
    """Make a baseline of these readings."""
    inventories = inventories_of(readings)
    own_users = {inventory.users[0] for inventory in inventories}
    own_keys: list[Key] = []
    further_keys: dict[str, list[Key]] = {}
    for inventory in inventories:
        (_, keys), *others = additions(inventory.by_user)
        own_keys += keys
        for user, added_keys in others:
            further_keys.setdefault(user, []).extend(added_keys)
    return Baseline(
        taken_at=taken_at,
        keys=_values(own_keys),
        user=own_users.pop() if len(own_users) == 1 else "",
        further_keys={user: _values(keys) for user, keys in further_keys.items()},
    )


def since(earlier: Baseline, readings: Sequence[Reading], unlisted_users: Collection[str] = ()) -> BaselineChanges:
    """Compare the readings with a baseline; they lack the keys of the `unlisted_users`."""
    inventories = inventories_of(readings)
    all_keys = _values(key for inventory in inventories for key in inventory.keys)
    covered: set[Identity] = set()
    gone: set[Identity] = set()
    changed: set[Identity] = set()
    not_compared: set[Identity] = set()
    unread_users = []
    keys_by_user = {earlier.user: earlier.keys, **earlier.further_keys}
    for user, earlier_keys in keys_by_user.items():
        if user in unlisted_users:
            if earlier_keys:
                unread_users.append(user)
            continue
        current = _values(key for inventory in inventories for key in _keys_of(user, inventory))
        covered.update(current)
        for name, materials in earlier_keys.items():
            if materials & all_keys.get(name, frozenset()):
                continue
            if name not in current:
                gone.add(name)
            elif _comparable(materials, current[name]):
                changed.add(name)
            else:
                not_compared.add(name)
    further_now = baseline(readings, earlier.taken_at).further_keys
    return BaselineChanges(
        taken_at=earlier.taken_at,
        gone=tuple(sorted(gone, key=_by_label)),
        changed=tuple(sorted(changed, key=_by_label)),
        new=len(covered.difference(*keys_by_user.values())),
        not_compared=len(not_compared),
        unread_users=tuple(unread_users),
        uncovered_users=tuple(user for user, keys in further_now.items() if keys and user not in keys_by_user),
    )


def _keys_of(user: str, inventory: Inventory) -> Sequence[Key]:
    """What a user of a baseline sees now. One without a name is the replica's own; for a stranger any key counts."""
    return inventory.by_user.get(user or inventory.users[0], inventory.keys)


def _values(keys: Iterable[Key]) -> KeyValues:
    materials_by_key: dict[Identity, set[Material]] = {}
    for key in keys:
        if key.session:
            continue
        materials = materials_by_key.setdefault(key.identity, set())
        if key.material:
            materials.add(key.material)
    return {identity: frozenset(materials) for identity, materials in materials_by_key.items()}


def _comparable(earlier: Materials, current: Materials) -> bool:
    return bool(
        {(material.kind, material.by) for material in earlier} & {(material.kind, material.by) for material in current}
    )


def _by_label(identity: Identity) -> tuple[bytes, str, bytes]:
    return identity.label, identity.object_class, identity.key_id
