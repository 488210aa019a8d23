"""Confirming differences by a second reading, and keys that are too new to be on every HSM.

Replicas are read at different moments. A key that is created or deleted in between looks missing on some of them. So a
difference is reported only if the replica shows it again in a second reading, and if another replica, read after that,
still holds the key.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.compared_key import ERRORS, ComparedKey
from hsmctl.sync.rules.comparison import Report, judged
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.replica import Inventory

GRACE = timedelta(minutes=15)
"""How long a new key may be missing on some HSMs; AWS does not document a time."""

KeyOnReplica = tuple[Identity, int]
"""A key, and the index of the replica on which it differs."""


def accusations(report: Report) -> frozenset[KeyOnReplica]:
    """Every difference in the report."""
    return frozenset(
        (row.identity, place) for row in report.differences for place, cell in enumerate(row.cells) if cell in ERRORS
    )


def differing_replicas(report: Report) -> frozenset[int]:
    """The indexes of the replicas with differences; they are read again first."""
    return frozenset(place for _, place in accusations(report))


def replicas_to_compare(report: Report) -> frozenset[int]:
    """For each key that differs, the index of the first replica that holds it correctly; these are read again last."""
    found = (_first_in_order(row) for row in report.differences)
    return frozenset(place for place in found if place is not None)


def with_proofs(second: Inventory, first: Inventory) -> Inventory:
    """The second inventory with the proofs from the first one, so that no key is used twice."""
    answers = {(key.identity, key.material): key.proof for key in first.keys if key.proof}
    keys = (replace(key, proof=answers.get((key.identity, key.material))) for key in second.keys)
    return replace(second, keys=tuple(keys)) if answers else second


def standing(report: Report, twice: Collection[KeyOnReplica]) -> Report:
    """The report, with every difference that was seen only once marked as changing."""

    def settle(row: ComparedKey, place: int, cell: Cell) -> Cell:
        return Cell.CHANGING if cell in ERRORS and (row.identity, place) not in twice else cell

    return _recast(report, settle)


def with_new_keys(report: Report, appeared: Mapping[Identity, datetime], now: datetime, grace: timedelta) -> Report:
    """The report, with missing keys that appeared less than `grace` ago marked as healing.

    A key counts as old unless an earlier check saw the scope without it.
    """

    def heal(row: ComparedKey, _: int, cell: Cell) -> Cell:
        born = appeared.get(row.identity)
        young = born is not None and now - born < grace
        return Cell.HEALING if cell is Cell.MISSING and young else cell

    return _recast(report, heal)


def _first_in_order(row: ComparedKey) -> int | None:
    """The index of the first replica that holds the key without a difference."""
    good = (place for place, cell in enumerate(row.cells) if cell not in ERRORS and row.holdings[place])
    return next(good, None)


def _recast(report: Report, recast: Callable[[ComparedKey, int, Cell], Cell]) -> Report:
    """The report with changed cells in the rows that differ."""
    differences = report.differences
    rows = [
        replace(row, cells=tuple(recast(row, place, cell) for place, cell in enumerate(row.cells)))
        for row in differences
    ]
    again = judged(report.readings, [*rows, *report.rows[len(differences) :]]) if rows else report
    return replace(again, reads=report.reads, uses=report.uses)
