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


def since(then: Baseline, readings: Sequence[Reading]) -> BaselineChanges:
    """Compare the readings with a baseline."""
    now = _materials(readings)
    changed = (name for name in then.keys.keys() & now.keys() if _other(then.keys[name], now[name]))
    return BaselineChanges(
        taken_at=then.taken_at,
        gone=tuple(sorted(then.keys.keys() - now.keys(), key=_by_label)),
        changed=tuple(sorted(changed, key=_by_label)),
        new=len(now.keys() - then.keys.keys()),
        not_compared=sum(not _comparable(then.keys[name], now[name]) for name in then.keys.keys() & now.keys()),
    )


def _materials(readings: Sequence[Reading]) -> Mapping[Identity, Materials]:
    found: dict[Identity, set[Material]] = {}
    for reading in readings:
        for key in reading.outcome.value.keys if isinstance(reading.outcome, Ok) else ():
            if not key.session:
                found.setdefault(key.identity, set()).update([key.material] if key.material else [])
    return {name: frozenset(materials) for name, materials in found.items()}


def _other(then: Materials, now: Materials) -> bool:
    """Whether the fingerprints can be compared and none of them is the same."""
    return _comparable(then, now) and then.isdisjoint(now)


def _comparable(then: Materials, now: Materials) -> bool:
    return bool({(one.kind, one.by) for one in then} & {(one.kind, one.by) for one in now})


def _by_label(identity: Identity) -> tuple[bytes, str, bytes]:
    return identity.label, identity.object_class, identity.key_id
