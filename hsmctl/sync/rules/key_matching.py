"""Matches the token keys of several replicas by their identity.

Nearly all keys are equal everywhere. Clones even list them in the same order, so whole listings are compared first,
then whole dictionaries; only the rest is looked at key by key and replica by replica.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set
from itertools import filterfalse, pairwise
from operator import attrgetter

from hsmctl.base.evidence import Ok
from hsmctl.sync.rules.key_values import Holding
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.replica import Inventory, Reading


def split_equal(inventories: Sequence[Inventory]) -> tuple[list[Key], set[Identity]]:
    """The keys that every inventory has exactly once and with the same values, and the identities of all others."""
    if not inventories:
        return [], set()
    others: set[Identity] = set()
    first = _by_identity(inventories[0], others)
    for before, inventory in pairwise(inventories):
        if inventory.keys != before.keys and (keys := _by_identity(inventory, others)) != first:
            others.update(_unequal(first, keys))
    return [key for identity, key in first.items() if identity not in others], others


def holdings_of(identities: Set[Identity], readings: Sequence[Reading]) -> Mapping[Identity, list[Holding | None]]:
    """What each replica holds under these identities; None for a replica that could not be read."""
    nothing: list[Holding | None] = [() if isinstance(reading.outcome, Ok) else None for reading in readings]
    table = {identity: nothing.copy() for identity in identities}
    for place, reading in enumerate(readings):
        for key in _token_keys(reading.outcome.value) if table and isinstance(reading.outcome, Ok) else ():
            if holdings := table.get(key.identity):
                holdings[place] = (*(holdings[place] or ()), key)
    return table


def _by_identity(inventory: Inventory, repeated: set[Identity]) -> Mapping[Identity, Key]:
    """The token keys by their identity; an identity that several of them have is added to `repeated`."""
    keys = {key.identity: key for key in inventory.keys if not key.session}
    if len(keys) < len(inventory.keys):
        repeated.update(_repeated(inventory))
    return keys


def _token_keys(inventory: Inventory) -> Iterator[Key]:
    return filterfalse(attrgetter("session"), inventory.keys)


def _repeated(inventory: Inventory) -> Iterator[Identity]:
    counts = Counter(map(attrgetter("identity"), _token_keys(inventory)))
    return (identity for identity, count in counts.items() if count > 1)


def _unequal(one: Mapping[Identity, Key], other: Mapping[Identity, Key]) -> set[Identity]:
    return {identity for identity, _ in one.items() ^ other.items()}
