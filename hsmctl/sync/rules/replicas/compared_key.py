"""Compares one key across all replicas, which gives one row of the sync report.

Keys are matched by identity: class, id and label. A holding is what one replica has under that identity, usually one
key. The row has a `Cell` for each replica: an error (missing, different, attributes), a passing state (changing,
healing), unreadable, or how well an equal copy is known (unproven, reported, proved).

A key's value is compared in two independent ways, and it is different if either differs. Its fingerprint (`material`)
is a check value or a digest of its public part. Its proof is the result of using it once, with `--deep`. "Usual" means
what most replicas have.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import NamedTuple

from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.key_values import Holding as Holding
from hsmctl.sync.rules.replicas.key_values import usual_attributes, usual_forms, usual_materials, usual_proofs
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass, ProofKind
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, possible_uses

ERRORS = (Cell.MISSING, Cell.DIFFERENT, Cell.ATTRIBUTES)
"""The states that are errors."""
UNSETTLED = (Cell.CHANGING, Cell.HEALING)
"""The states that can still change by themselves. CHANGING: the key differed in only one of two readings. HEALING: it
is missing, but so new that CloudHSM may still be copying it."""
PROVENANCE = frozenset(("local", "always_sensitive", "never_extractable"))
"""Attributes that show how a key was created. They differ between the original and an imported copy."""
FIXED_ON_CLOUDHSM = frozenset(("private", "copyable"))
"""Attributes whose values CloudHSM chooses itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparedKey:
    """One key on all replicas."""

    identity: Identity
    algorithm: str
    cells: tuple[Cell, ...]
    """The key's state on each replica, in the order of the report's readings."""
    holdings: tuple[Holding, ...] = ()
    """What each replica holds under this identity; kept only if something differs."""
    reasons: tuple[str, ...] = ()
    """Why an equal key is not proved; only if keys were used."""
    drift: tuple[str, ...] = ()
    """The attributes that differ."""
    shared: int = 1
    """The largest number of keys that one replica holds under this identity; more than one makes the name ambiguous."""
    renamed: Identity | None = None
    """The name under which the replicas that lack this key have a key of the same value, if they do."""

    @property
    def worst(self) -> Cell:
        """Return the worst cell, ignoring unreadable replicas."""
        return _worst(self.cells)

    @property
    def exact_names(self) -> tuple[str, ...]:
        """The key-references, or else fingerprints, of the keys that differ, if label and id do not identify them."""
        if self.shared == 1 and (self.identity.label or self.identity.key_id):
            return ()
        judged = (
            holding for holding, cell in zip(self.holdings, self.cells, strict=False) if cell is not Cell.UNREADABLE
        )
        versions = [{(key.reference, key.material, key.attributes) for key in holding} for holding in judged]
        names = set()
        for version in set().union(*versions):
            reference, material, _ = version
            if all(version in held for held in versions):
                continue
            if reference:
                names.add(reference)
            elif material:
                names.add(f"fingerprint:{material.digest.hex()[:16]}")
        return tuple(sorted(names))

    @property
    def agrees(self) -> bool:
        """Return whether every readable replica holds the same key with the same attributes."""
        return _judged_rank(self.worst) > Cell.HEALING.rank

    @property
    def proved(self) -> bool:
        """Return whether the key is proved on every replica."""
        return self.cells.count(Cell.PROVED) == len(self.cells)


def compare_key(identity: Identity, holdings: Sequence[Holding | None], ignored: frozenset[str]) -> ComparedKey:
    """Compare one key on all replicas. At least one replica must hold it.

    Args:
        holdings: What each replica has under this identity: empty if it lacks the key, None if it is unreadable.
        ignored: The attributes not to compare. If there are any, uses that the key's type cannot have are ignored too,
            because some tokens report them and others refuse.
    """
    present_holdings = [holding for holding in holdings if holding]
    first_holding = present_holdings[0]
    if present_holdings.count(first_holding) == len(present_holdings):
        return _build_row(
            identity,
            holdings,
            [first_holding],
            [_equal_cell(first_holding, material=True, proof=True)] * len(present_holdings),
        )
    if ignored and (class_uses := POSSIBLE_USES.get(identity.object_class)):
        ignored |= {*class_uses} - {*possible_uses(first_holding[0].key_type, identity.object_class)}
    holder_cells, drift = _judge_holdings(present_holdings, ignored)
    return _build_row(identity, holdings, present_holdings, holder_cells, drift)


def equal_row(key: Key, readable: tuple[bool, ...]) -> ComparedKey:
    """Return the row of a key that every readable replica holds once, with the same values.

    This is a fast path that gives the same result as `compare_key`. `readable` has a flag for each replica.
    """
    cell = _key_cell(key, material=True, proof=True)
    reasons: tuple[str, ...] = ()
    if key.proof and cell is not Cell.PROVED:
        reasons = _reasons_unproved([(key,)])
    return ComparedKey(
        identity=key.identity,
        algorithm=key.algorithm,
        cells=_equal_cells(cell, readable),
        reasons=reasons,
    )


@lru_cache(maxsize=64)
def _equal_cells(cell: Cell, readable: tuple[bool, ...]) -> tuple[Cell, ...]:
    return tuple(cell if read else Cell.UNREADABLE for read in readable)


def _build_row(
    identity: Identity,
    holdings: Sequence[Holding | None],
    distinct_holdings: Sequence[Holding],
    holder_cells: Sequence[Cell],
    drift: tuple[str, ...] = (),
) -> ComparedKey:
    """Build the row, keeping the holdings only if something differs.

    Args:
        distinct_holdings: The holdings that have the key; only one of them if all are equal.
        holder_cells: A cell for each replica that holds the key.
    """
    cells = _all_cells(holdings, holder_cells)
    worst = _worst(cells)
    kept_holdings: tuple[Holding, ...] = ()
    reasons: tuple[str, ...] = ()
    if worst.rank <= Cell.HEALING.rank:
        kept_holdings = tuple(holding or () for holding in holdings)
    elif worst is not Cell.PROVED:
        reasons = _reasons_unproved(distinct_holdings)
    return ComparedKey(
        identity=identity,
        algorithm=max((key.algorithm for holding in distinct_holdings for key in holding), key=len),
        cells=cells,
        holdings=kept_holdings,
        reasons=reasons,
        drift=drift,
        shared=max(map(len, distinct_holdings)),
    )


def _all_cells(holdings: Sequence[Holding | None], holder_cells: Sequence[Cell]) -> tuple[Cell, ...]:
    """Return the cells of all replicas, with the missing and unreadable ones inserted."""
    cells = list(holder_cells)
    if len(cells) < len(holdings):
        for index, holding in enumerate(holdings):
            if holding is None:
                cells.insert(index, Cell.UNREADABLE)
            elif not holding:
                cells.insert(index, Cell.MISSING)
    row_cells = tuple(cells)
    return _SHARED_CELLS.setdefault(row_cells, row_cells)


_SHARED_CELLS: dict[tuple[Cell, ...], tuple[Cell, ...]] = {}
"""Equal rows share one tuple of cells, which saves memory for large key sets."""


def row_sort_key(row: ComparedKey) -> str:
    """Return the sort key: worst first, then label, class and id. One string sorts faster than a tuple."""
    object_class, key_id, label = row.identity
    return " ".join((chr(row.worst.rank), label.hex(), object_class, key_id.hex()))


def _judge_holdings(holdings: Sequence[Holding], ignored: frozenset[str]) -> tuple[list[Cell], tuple[str, ...]]:
    """Return the cell of each holding of one identity, in order, and the attributes in which they differ.

    Each holding is compared with what most replicas have. It is DIFFERENT if its form (key type, length and curve), its
    fingerprint or its proof deviates. Otherwise it is ATTRIBUTES if its attributes deviate, and else equal.

    The result for a fingerprint or proof is None if it cannot be compared, as with unequal check values of different
    vendors. That is no difference, but no evidence that the keys are equal either.
    """
    forms = usual_forms(holdings)
    materials = usual_materials(holdings)
    proofs = usual_proofs(holdings)
    attributes, drift = usual_attributes(holdings, ignored)
    cells = []
    for holding, has_usual_form, has_usual_material, has_usual_proof, has_usual_attributes in zip(
        holdings, forms, materials, proofs, attributes, strict=True
    ):
        if not has_usual_form or has_usual_material is False or has_usual_proof is False:
            cells.append(Cell.DIFFERENT)
        elif not has_usual_attributes:
            cells.append(Cell.ATTRIBUTES)
        else:
            cells.append(_equal_cell(holding, material=has_usual_material is True, proof=has_usual_proof is True))
    return cells, drift


def _equal_cell(holding: Holding, *, material: bool, proof: bool) -> Cell:
    """Return how well an equal holding is known: as well as its least known key."""
    return min((_key_cell(key, material=material, proof=proof) for key in holding), key=lambda cell: cell.rank)


def _key_cell(key: Key, *, material: bool, proof: bool) -> Cell:
    """Return how well a key without differences is known to be the same on all replicas.

    It is PROVED if its use gave an equal output, of which a DIGEST proof is the digest, or if its public key is equal.
    It is REPORTED if only another kind of fingerprint agrees, such as a check value. It is UNPROVEN if its value was
    not compared, so that only its name, type and attributes are known to agree.

    Args:
        material: Whether its fingerprint was compared and is equal.
        proof: Whether its proof was compared and is equal.
    """
    if proof and key.proof and key.proof.kind is ProofKind.DIGEST:
        return Cell.PROVED
    if not material or key.material is None:
        return Cell.UNPROVEN
    return Cell.PROVED if key.material.kind is MaterialKind.PUBLIC else Cell.REPORTED


def _reasons_unproved(holdings: Sequence[Holding]) -> tuple[str, ...]:
    """Return why a key is not proved although `--deep` tried to use it."""
    proofs = [key.proof for holding in holdings for key in holding if key.proof]
    reasons = dict.fromkeys(proof.reason for proof in proofs if proof.reason)
    if reasons:
        return tuple(reasons)
    if any(proof.kind is ProofKind.DIGEST for proof in proofs):
        return ("the HSMs or tokens used different mechanisms",)
    return ()


@lru_cache(maxsize=4096)
def _worst(cells: tuple[Cell, ...]) -> Cell:
    return min(set(cells), key=_judged_rank)


def _judged_rank(cell: Cell) -> int:
    """Return the rank of a cell in a row; an unreadable replica comes last, so that it never decides."""
    if cell is Cell.UNREADABLE:
        return len(Cell)
    return cell.rank


def with_renamed(rows: Sequence[ComparedKey]) -> list[ComparedKey]:
    """Return the rows with `renamed` set where one key seems to have different names on different replicas.

    For example, `kek` is only on replica A and `kek-old` only on replica B, and both have the same fingerprint. The two
    must complement each other exactly, and be the only such pair.
    """
    names_by_candidate: dict[_PartlyMissing, list[Identity]] = {}
    for row in rows:
        if candidate := _partly_missing(row):
            names_by_candidate.setdefault(candidate, []).append(row.identity)
    other_name: dict[Identity, Identity] = {}
    for candidate, names in names_by_candidate.items():
        mirrored_names = names_by_candidate.get(candidate.mirrored, [])
        if len(names) == 1 and len(mirrored_names) == 1:
            other_name[names[0]] = mirrored_names[0]
    marked_rows = list(rows)
    for index, row in enumerate(rows):
        if row.identity in other_name:
            marked_rows[index] = replace(row, renamed=other_name[row.identity])
    return marked_rows


class _PartlyMissing(NamedTuple):
    """A key that is missing on some replicas: its value, and the indexes of the replicas that have and lack it."""

    made_of: tuple[ObjectClass, str, Material]
    present: frozenset[int]
    missing: frozenset[int]

    @property
    def mirrored(self) -> _PartlyMissing:
        """Return the same key value, with the replicas exchanged."""
        return self._replace(present=self.missing, missing=self.present)


def _partly_missing(row: ComparedKey) -> _PartlyMissing | None:
    """Return the row as a candidate for a renamed key; None unless it is one key of one known value that some lack."""
    if row.worst is not Cell.MISSING or row.shared > 1:
        return None
    keys = {key.material: key for holding in row.holdings for key in holding}
    material = next(iter(keys))
    if len(keys) > 1 or material is None:
        return None
    present = frozenset(index for index, holding in enumerate(row.holdings) if holding)
    missing = frozenset(index for index, cell in enumerate(row.cells) if cell is Cell.MISSING)
    return _PartlyMissing((row.identity.object_class, keys[material].algorithm, material), present, missing)
