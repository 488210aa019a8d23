"""The result for one key on all replicas: where it differs, and how well the equal copies are known.

Fingerprints and proofs are checked independently: a key is different if either of them differs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import NamedTuple

from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.key_values import Holding as Holding
from hsmctl.sync.rules.key_values import usual_attributes, usual_forms, usual_materials, usual_proofs
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass, ProofKind

_RANK: Mapping[Cell, int] = {cell: rank for rank, cell in enumerate(Cell)}
ERRORS = (Cell.MISSING, Cell.DIFFERENT, Cell.ATTRIBUTES)
"""The states that are errors."""
UNSETTLED = (Cell.CHANGING, Cell.HEALING)
"""The states that can still change by themselves."""
PROVENANCE = frozenset(("local", "always_sensitive", "never_extractable"))
"""Attributes that show how a key was created. They differ between the original and an imported copy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparedKey:
    """One key on all replicas."""

    identity: Identity
    algorithm: str
    cells: tuple[Cell, ...]
    """In the order of the report's readings."""
    holdings: tuple[Holding, ...] = ()
    """What each replica holds under this identity; kept only if something differs."""
    reasons: tuple[str, ...] = ()
    """Why an equal key is not proved; only if keys were used."""
    drift: tuple[str, ...] = ()
    """The attributes that differ."""
    copies: int = 0
    """The number of replicas that hold it with the usual key value."""
    shared: int = 1
    """The largest number of keys that one replica holds under this identity; more than one makes the name ambiguous."""
    renamed: Identity | None = None
    """The name of the same key on the replicas that lack this one."""

    @property
    def worst(self) -> Cell:
        """The worst cell, ignoring unreadable replicas."""
        return _worst(self.cells)

    @property
    def agrees(self) -> bool:
        """Whether every readable replica holds the same key with the same attributes."""
        return _judged_rank(self.worst) > _RANK[Cell.HEALING]

    @property
    def proved(self) -> bool:
        """Whether the key is proved on every replica."""
        return self.cells.count(Cell.PROVED) == len(self.cells)


def row(identity: Identity, holdings: Sequence[Holding | None], ignored: frozenset[str]) -> ComparedKey:
    """Compare one key on all replicas. None stands for an unreadable replica; at least one replica holds the key.

    Attributes that are `ignored` are not compared.
    """
    present = [held for held in holdings if held]
    first = present[0]
    if present.count(first) == len(present):
        return _row(identity, holdings, [first], [_worth(first, material=True, proof=True)] * len(present))
    judged, drift = _judge(present, ignored)
    return _row(identity, holdings, present, judged, drift)


def equal_row(key: Key, readable: tuple[bool, ...]) -> ComparedKey:
    """The result of `row` for a key that every readable replica holds once, with the same values."""
    worth = _key_worth(key, material=True, proof=True)
    return ComparedKey(
        identity=key.identity,
        algorithm=key.algorithm,
        cells=_equal_cells(worth, readable),
        reasons=_reasons([(key,)]) if key.proof and worth is not Cell.PROVED else (),
        copies=readable.count(True),
    )


@lru_cache(maxsize=64)
def _equal_cells(cell: Cell, readable: tuple[bool, ...]) -> tuple[Cell, ...]:
    return tuple(cell if read else Cell.UNREADABLE for read in readable)


def _row(
    identity: Identity,
    holdings: Sequence[Holding | None],
    telling: Sequence[Holding],
    judged: Sequence[Cell],
    drift: tuple[str, ...] = (),
) -> ComparedKey:
    """Build the row. `judged` has a cell for each replica that holds the key, `telling` the distinct holdings."""
    cells = _cells(holdings, judged)
    worst = _worst(cells)
    settled = _RANK[worst] > _RANK[Cell.HEALING]
    return ComparedKey(
        identity=identity,
        algorithm=max((key.algorithm for held in telling for key in held), key=len),
        cells=cells,
        holdings=() if settled else tuple(held or () for held in holdings),
        reasons=_reasons(telling) if settled and worst is not Cell.PROVED else (),
        drift=drift,
        copies=len(judged) - judged.count(Cell.DIFFERENT),
        shared=max(map(len, telling)),
    )


def _cells(holdings: Sequence[Holding | None], judged: Sequence[Cell]) -> tuple[Cell, ...]:
    """The cells of all replicas, with the missing and unreadable ones inserted."""
    if len(judged) == len(holdings):
        cells = tuple(judged)
    else:
        findings = iter(judged)
        cells = tuple(
            Cell.UNREADABLE if held is None else next(findings) if held else Cell.MISSING for held in holdings
        )
    return _CELLS.setdefault(cells, cells)


_CELLS: dict[tuple[Cell, ...], tuple[Cell, ...]] = {}
"""Equal rows share one tuple of cells, which saves memory for large key sets."""


def order(row: ComparedKey) -> str:
    """Worst first, then by label, class and id. One string, because strings sort faster than tuples."""
    object_class, key_id, label = row.identity
    return " ".join((chr(_RANK[row.worst]), label.hex(), object_class, key_id.hex()))


def _judge(holdings: Sequence[Holding], ignored: frozenset[str]) -> tuple[list[Cell], tuple[str, ...]]:
    """The cell of each holding of one identity, in order, and the attributes in which they differ."""
    forms, materials, proofs = usual_forms(holdings), usual_materials(holdings), usual_proofs(holdings)
    usual, drift = usual_attributes(holdings, ignored)
    cells = []
    for held, form, material, proof, common in zip(holdings, forms, materials, proofs, usual, strict=True):
        if not form or material is False or proof is False:
            cells.append(Cell.DIFFERENT)
        elif not common:
            cells.append(Cell.ATTRIBUTES)
        else:
            cells.append(_worth(held, material=material is True, proof=proof is True))
    return cells, drift


def _worth(held: Holding, *, material: bool, proof: bool) -> Cell:
    """How well an equal holding is known: as well as its least known key."""
    return min((_key_worth(key, material=material, proof=proof) for key in held), key=_RANK.__getitem__)


def _key_worth(key: Key, *, material: bool, proof: bool) -> Cell:
    """PROVED by a use of the key or by its public bytes, REPORTED by attributes."""
    if proof and key.proof and key.proof.kind is ProofKind.DIGEST:
        return Cell.PROVED
    if not material or key.material is None:
        return Cell.UNPROVEN
    return Cell.PROVED if key.material.kind is MaterialKind.PUBLIC else Cell.REPORTED


def _reasons(holdings: Sequence[Holding]) -> tuple[str, ...]:
    """Why a key is not proved although it was used."""
    proofs = [key.proof for held in holdings for key in held if key.proof]
    told = dict.fromkeys(proof.reason for proof in proofs if proof.reason)
    answered = any(proof.kind is ProofKind.DIGEST for proof in proofs)
    return tuple(told) or (("the HSMs or tokens used different mechanisms",) if answered else ())


@lru_cache(maxsize=4096)
def _worst(cells: tuple[Cell, ...]) -> Cell:
    return min(set(cells), key=_judged_rank)


def _judged_rank(cell: Cell) -> int:
    """The rank of a cell in a row; an unreadable replica comes last, so that it never decides."""
    return len(_RANK) if cell is Cell.UNREADABLE else _RANK[cell]


def with_renamed(rows: Sequence[ComparedKey]) -> list[ComparedKey]:
    """The rows, with `renamed` set if a key of the same value exists exactly on the replicas that lack this one."""
    left_over: dict[_LeftOver, list[Identity]] = {}
    for row in rows:
        if found := _left_over(row):
            left_over.setdefault(found, []).append(row.identity)
    pairs = {
        one[0]: other[0]
        for found, one in left_over.items()
        if len(one) == len(other := left_over.get(found.mirrored, [])) == 1
    }
    return [replace(row, renamed=pairs[row.identity]) if row.identity in pairs else row for row in rows]


class _LeftOver(NamedTuple):
    """A key that is missing on some replicas: its value, and the replicas that have and lack it."""

    made_of: tuple[ObjectClass, str, Material]
    there: frozenset[int]
    missing: frozenset[int]

    @property
    def mirrored(self) -> _LeftOver:
        """The same key value, with the replicas exchanged."""
        return self._replace(there=self.missing, missing=self.there)


def _left_over(row: ComparedKey) -> _LeftOver | None:
    """The row as a candidate for pairing; None if it is not missing anywhere, or not one key with one fingerprint."""
    if row.worst is not Cell.MISSING or row.shared > 1:
        return None
    keys = {key.material: key for held in row.holdings for key in held}
    material = next(iter(keys))
    if len(keys) > 1 or material is None:
        return None
    there = frozenset(place for place, held in enumerate(row.holdings) if held)
    missing = frozenset(place for place, cell in enumerate(row.cells) if cell is Cell.MISSING)
    return _LeftOver((row.identity.object_class, keys[material].algorithm, material), there, missing)
