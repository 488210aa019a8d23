"""Keeps a comparison of keys from reporting differences that are only a matter of timing.

Replicas are read at different moments, so a key that is created or deleted in between looks missing on some. A
difference is therefore reported only if the replica shows it again in a second reading, and if another replica, read
after that, still holds the key. Otherwise its cell becomes `CHANGING`. `replica_check.py` does the reading.

A key that really is missing may also be new, so that AWS is still copying it. If earlier checks show that, its cell
becomes `HEALING`. Neither state is an error; both make the check incomplete.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.state.rules.past_check import Cell, PastCheck
from hsmctl.sync.rules.replicas.compared_key import ERRORS, ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report, build_report
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.replica import Inventory

type KeyOnReplica = tuple[Identity, int]
"""A key, and the index of the replica on which it differs."""


def differing_copies(report: Report) -> frozenset[KeyOnReplica]:
    """Return every difference in the report, as a key and the index of the replica."""
    return frozenset(
        (row.identity, index) for row in report.differences for index, cell in enumerate(row.cells) if cell in ERRORS
    )


def differing_replicas(report: Report) -> frozenset[int]:
    """Return the indexes of the replicas with differences. These are read again first."""
    return frozenset(index for _, index in differing_copies(report))


def replicas_to_compare(report: Report) -> frozenset[int]:
    """Return the indexes of the first replica with a good copy of each differing key. These are read again last."""
    indexes = (_first_holder(row) for row in report.differences)
    return frozenset(index for index in indexes if index is not None)


def with_proofs(second: Inventory, first: Inventory) -> Inventory:
    """Return the second inventory with the proofs of the first, so that no key is used twice.

    A proof is carried over only if identity and fingerprint are unchanged.
    """
    proofs = {(key.identity, key.material): key.proof for key in first.keys if key.proof}
    if not proofs:
        return second

    def add_proofs(keys: Sequence[Key]) -> tuple[Key, ...]:
        return tuple(key.with_proof(proofs.get((key.identity, key.material))) for key in keys)

    keys_by_user = {user: add_proofs(keys) for user, keys in second.keys_by_user.items()}
    return replace(second, keys=add_proofs(second.keys), keys_by_user=keys_by_user)


def mark_unconfirmed(report: Report, seen_twice: Collection[KeyOnReplica]) -> Report:
    """Return the report with every difference that was seen only once marked as `CHANGING`."""

    def settle(row: ComparedKey, index: int, cell: Cell) -> Cell:
        if cell in ERRORS and (row.identity, index) not in seen_twice:
            return Cell.CHANGING
        return cell

    return _with_cells(report, settle)


def not_made_before(
    report: Report, first_seen_at: Mapping[Identity, datetime], checks: Sequence[PastCheck]
) -> dict[Identity, datetime]:
    """Return, for each differing key, the time of the last check that read every replica without finding it.

    The key was created after that time. A key for which there is no such check is left out.

    Args:
        first_seen_at: When the history first saw each key.
    """
    times = {}
    for row in report.differences:
        first_seen = first_seen_at.get(row.identity)
        times_without_key = [
            check.at
            for check in checks
            if _has_read_every_replica(check) and (first_seen is None or check.at < first_seen)
        ]
        if times_without_key:
            times[row.identity] = max(times_without_key)
    return times


def find_lost_keys(
    report: Report, first_seen_at: Mapping[Identity, datetime], checks: Sequence[PastCheck]
) -> set[Identity]:
    """Return the keys that one of these checks found on a replica which lacks them now. They are lost, not new.

    A stored check does not say which keys each replica had, so that is inferred. A replica had the key if the key was
    already known then, the replica could be read (its key count, `keys`, is not None), and the check's differences
    (`troubles`) do not name the key on that replica.

    Args:
        first_seen_at: When the history first saw each key.
    """
    lost_keys = set()
    for row in report.differences:
        cells = zip(report.readings, row.cells, strict=True)
        lacking_names = {reading.replica.name for reading, cell in cells if cell is Cell.MISSING}
        first_seen = first_seen_at.get(row.identity)
        for check in checks:
            holders = {replica.name for replica in check.replicas if replica.keys is not None}
            holders -= {problem.replica for problem in check.troubles if problem.identity == row.identity}
            if first_seen and check.at >= first_seen and holders & lacking_names:
                lost_keys.add(row.identity)
    return lost_keys


def _has_read_every_replica(check: PastCheck) -> bool:
    return bool(check.replicas) and all(replica.keys is not None for replica in check.replicas)


def with_new_keys(report: Report, appeared: Mapping[Identity, datetime], now: datetime, grace: timedelta) -> Report:
    """Return the report with missing keys that appeared less than `grace` ago marked as `HEALING`.

    Args:
        appeared: The earliest time at which each key can have been created. A key that is not in it counts as old.
    """

    def heal(row: ComparedKey, _: int, cell: Cell) -> Cell:
        appeared_at = appeared.get(row.identity)
        is_new = appeared_at is not None and now - appeared_at < grace
        if cell is Cell.MISSING and is_new:
            return Cell.HEALING
        return cell

    return _with_cells(report, heal)


def _first_holder(row: ComparedKey) -> int | None:
    """Return the index of the first replica that holds the key without a difference; None if none does."""
    holders = (index for index, cell in enumerate(row.cells) if cell not in ERRORS and row.holdings[index])
    return next(holders, None)


def _with_cells(report: Report, new_cell: Callable[[ComparedKey, int, Cell], Cell]) -> Report:
    """Return the report with `new_cell` applied to each cell of the differing rows, and with a new verdict."""
    differences = report.differences
    if not differences:
        return report
    rows = [
        replace(row, cells=tuple(new_cell(row, index, cell) for index, cell in enumerate(row.cells)))
        for row in differences
    ]
    equal_rows = report.rows[len(differences) :]  # the differences are sorted first
    judged = build_report(report.readings, [*rows, *equal_rows])
    return replace(report, rows=judged.rows, verdict=judged.verdict, proved=judged.proved, unproven=judged.unproven)
