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
from hsmctl.sync.rules.replicas.compared_key import ERRORS, ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report, judged
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.replica import Inventory

KeyOnReplica = tuple[Identity, int]
"""A key, and the index of the replica on which it differs."""


def accusations(report: Report) -> frozenset[KeyOnReplica]:
    """Every difference in the report."""
    return frozenset(
        (row.identity, index) for row in report.differences for index, cell in enumerate(row.cells) if cell in ERRORS
    )


def differing_replicas(report: Report) -> frozenset[int]:
    """The indexes of the replicas with differences; they are read again first."""
    return frozenset(index for _, index in accusations(report))


def replicas_to_compare(report: Report) -> frozenset[int]:
    """For each key that differs, the index of the first replica that holds it correctly; these are read again last."""
    indexes = (_first_holder(row) for row in report.differences)
    return frozenset(index for index in indexes if index is not None)


def with_proofs(second: Inventory, first: Inventory) -> Inventory:
    """The second inventory with the proofs from the first one, so that no key is used twice."""
    proofs = {(key.identity, key.material): key.proof for key in first.keys if key.proof}
    keys = (replace(key, proof=proofs.get((key.identity, key.material))) for key in second.keys)
    if proofs:
        return replace(second, keys=tuple(keys))
    return second


def standing(report: Report, seen_twice: Collection[KeyOnReplica]) -> Report:
    """The report, with every difference that was seen only once marked as changing."""

    def settle(row: ComparedKey, index: int, cell: Cell) -> Cell:
        if cell in ERRORS and (row.identity, index) not in seen_twice:
            return Cell.CHANGING
        return cell

    return _with_cells(report, settle)


def with_new_keys(report: Report, appeared: Mapping[Identity, datetime], now: datetime, grace: timedelta) -> Report:
    """The report, with missing keys that appeared less than `grace` ago marked as healing.

    A key counts as old unless an earlier check saw the scope without it.
    """

    def heal(row: ComparedKey, _: int, cell: Cell) -> Cell:
        appeared_at = appeared.get(row.identity)
        is_new = appeared_at is not None and now - appeared_at < grace
        if cell is Cell.MISSING and is_new:
            return Cell.HEALING
        return cell

    return _with_cells(report, heal)


def _first_holder(row: ComparedKey) -> int | None:
    """The index of the first replica that holds the key without a difference."""
    holders = (index for index, cell in enumerate(row.cells) if cell not in ERRORS and row.holdings[index])
    return next(holders, None)


def _with_cells(report: Report, new_cell: Callable[[ComparedKey, int, Cell], Cell]) -> Report:
    """The report with changed cells in the rows that differ."""
    differences = report.differences
    if not differences:
        return report
    rows = [
        replace(row, cells=tuple(new_cell(row, index, cell) for index, cell in enumerate(row.cells)))
        for row in differences
    ]
    equal_rows = report.rows[len(differences) :]  # the differences are sorted first
    new_report = judged(report.readings, [*rows, *equal_rows])
    return replace(new_report, reads=report.reads, uses=report.uses)
