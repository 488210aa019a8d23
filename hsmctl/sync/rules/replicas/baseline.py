"""Baselines: the keys at an earlier time, to find keys that are now missing on every replica.

A key counts as changed only if its fingerprints can be compared and none of them is the same.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.evidence import Ok
from hsmctl.token.rules.key import Identity, Material
from hsmctl.token.rules.replica import Reading

Materials = frozenset[Material]
"""The fingerprints of one key on all replicas."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """The keys at one moment."""

    taken_at: datetime
    keys: Mapping[Identity, Materials]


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

    @property
    def kept(self) -> bool:
        """Whether every key of the baseline still exists, without a known change."""
        return not self.gone and not self.changed


def baseline(readings: Sequence[Reading], taken_at: datetime) -> Baseline:
    """Make a baseline of these readings."""
    return Baseline(taken_at=taken_at, keys=_materials(readings))


def since(earlier: Baseline, readings: Sequence[Reading]) -> BaselineChanges:
    """Compare the readings with a baseline."""
    current = _materials(readings)
    changed = (
        name for name in earlier.keys.keys() & current.keys() if _is_another_value(earlier.keys[name], current[name])
    )
    return BaselineChanges(
        taken_at=earlier.taken_at,
        gone=tuple(sorted(earlier.keys.keys() - current.keys(), key=_by_label)),
        changed=tuple(sorted(changed, key=_by_label)),
        new=len(current.keys() - earlier.keys.keys()),
        not_compared=sum(
            not _comparable(earlier.keys[name], current[name]) for name in earlier.keys.keys() & current.keys()
        ),
    )


def _materials(readings: Sequence[Reading]) -> Mapping[Identity, Materials]:
    materials_by_key: dict[Identity, set[Material]] = {}
    inventories = [reading.outcome.value for reading in readings if isinstance(reading.outcome, Ok)]
    for inventory in inventories:
        for key in inventory.keys:
            if key.session:
                continue
            materials = materials_by_key.setdefault(key.identity, set())
            if key.material:
                materials.add(key.material)
    return {identity: frozenset(materials) for identity, materials in materials_by_key.items()}


def _is_another_value(earlier: Materials, current: Materials) -> bool:
    """Whether the fingerprints can be compared and none of them is the same."""
    return _comparable(earlier, current) and earlier.isdisjoint(current)


def _comparable(earlier: Materials, current: Materials) -> bool:
    return bool(
        {(material.kind, material.by) for material in earlier} & {(material.kind, material.by) for material in current}
    )


def _by_label(identity: Identity) -> tuple[bytes, str, bytes]:
    return identity.label, identity.object_class, identity.key_id
