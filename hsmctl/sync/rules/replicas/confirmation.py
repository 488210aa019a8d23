"""Confirming differences by a second reading, and keys that are too new to be on every HSM.

Replicas are read at different moments. A key that is created or deleted in between looks missing on some of them. So a
difference is reported only if the replica shows it again in a second reading, and if another replica, read after that,
still holds the key.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.state.rules.past_check import Cell, PastCheck
from hsmctl.sync.rules.replicas.compared_key import ERRORS, ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report, judged
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.replica import Inventory

KeyOnReplica = tuple[Identity, int]
"""A key, and the index of the replica on which it differs."""


def differing_copies(report: Report) -> frozenset[KeyOnReplica]:
    """Every difference in the report."""
    return frozenset(
        (row.identity, index) for row in report.differences for index, cell in enumerate(row.cells) if cell in ERRORS
    )


def differing_replicas(report: Report) -> frozenset[int]:
    """The indexes of the replicas with differences; they are read again first."""
    return frozenset(index for _, index in differing_copies(report))


def replicas_to_compare(report: Report) -> frozenset[int]:
    """For each key that differs, the index of the first replica that holds it correctly; these are read again last."""
    indexes = (_first_holder(row) for row in report.differences)
    return frozenset(index for index in indexes if index is not None)


def with_proofs(second: Inventory, first: Inventory) -> Inventory:
    """The second inventory with the proofs from the first one, so that no key is used twice."""
    proofs = {(key.identity, key.material): key.proof for key in first.keys if key.proof}
    if not proofs:
        return second

    def proved(keys: Sequence[Key]) -> tuple[Key, ...]:
        return tuple(key.answering(proofs.get((key.identity, key.material))) for key in keys)

    keys_by_user = {user: proved(keys) for user, keys in second.keys_by_user.items()}
    return replace(second, keys=proved(second.keys), keys_by_user=keys_by_user)


def standing(report: Report, seen_twice: Collection[KeyOnReplica]) -> Report:
    """The report, with every difference that was seen only once marked as changing."""

    def settle(row: ComparedKey, index: int, cell: Cell) -> Cell:
        if cell in ERRORS and (row.identity, index) not in seen_twice:
            return Cell.CHANGING
        return cell

    return _with_cells(report, settle)


def not_made_before(
    report: Report, sighted: Mapping[Identity, datetime], checks: Sequence[PastCheck]
) -> dict[Identity, datetime]:
    """For each key that differs, the last of these checks that did not find it yet."""
    times = {}
    for row in report.differences:
        first_seen = sighted.get(row.identity)
        earlier = [check.at for check in checks if _read_all(check) and (first_seen is None or check.at < first_seen)]
        if earlier:
            times[row.identity] = max(earlier)
    return times


def once_held(report: Report, sighted: Mapping[Identity, datetime], checks: Sequence[PastCheck]) -> set[Identity]:
    """The keys that one of these checks found on a replica which lacks them now."""
    lost = set()
    for row in report.differences:
        cells = zip(report.readings, row.cells, strict=True)
        lacking = {reading.replica.name for reading, cell in cells if cell is Cell.MISSING}
        first_seen = sighted.get(row.identity)
        for check in checks:
            holders = {replica.name for replica in check.replicas if replica.keys is not None}
            holders -= {trouble.replica for trouble in check.troubles if trouble.identity == row.identity}
            if first_seen and check.at >= first_seen and holders & lacking:
                lost.add(row.identity)
    return lost


def _read_all(check: PastCheck) -> bool:
    return bool(check.replicas) and all(replica.keys is not None for replica in check.replicas)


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
