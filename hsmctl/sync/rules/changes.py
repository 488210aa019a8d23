"""Finds the changes between two successive comparisons of the same replicas, for `sync watch`.

A change is a new verdict, a replica that became readable or unreadable, a key that appeared or disappeared, or a new
state of a key on one replica.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.evidence import Failed
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.key import Identity

FINE = "fine"
"""The state of a key without a difference."""
ABSENT = "absent"
"""The state of a key that no replica holds, and of a replica that was not read."""


class SyncChangeKind(StrEnum):
    """What a change is about."""

    VERDICT = "verdict"
    REPLICA = "replica"
    KEY = "key"
    FINDING = "finding"
    """A finding about a real cluster, which is judged by reports and not compared. Only the command makes these."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncChange:
    """One change between two checks."""

    kind: SyncChangeKind
    subject: str
    """The name of the replica, key or finding that changed; empty for the verdict."""
    replica: str = ""
    """The replica on which the state of the key changed."""
    before: str | None
    """The earlier state; None if there was no earlier check."""
    after: str
    says: str = ""
    """Details as a sentence; may be empty."""


def report_changes(before: Report | None, after: Report) -> tuple[SyncChange, ...]:
    """Return the changes since the previous check. For a first check, return the verdict and every difference."""
    return (*_verdict_changes(before, after), *_replica_changes(before, after), *_key_changes(before, after))


def _verdict_changes(before: Report | None, after: Report) -> Iterator[SyncChange]:
    old_verdict = None if before is None else str(before.verdict)
    if old_verdict != after.verdict:
        yield SyncChange(
            kind=SyncChangeKind.VERDICT, subject="", before=old_verdict, after=after.verdict, says=after.words
        )


def _replica_changes(before: Report | None, after: Report) -> Iterator[SyncChange]:
    """Yield a change for each replica that became readable or unreadable, or was added or removed."""
    old_states = _replica_states(before) if before else {}
    new_states = _replica_states(after)
    # A first check reports only the replicas that cannot be read.
    assumed_state = "readable" if before is None else ABSENT
    for name in {**old_states, **new_states}:
        old_state = old_states.get(name, assumed_state)
        new_state = new_states.get(name, ABSENT)
        if old_state != new_state:
            says = _read_error(after, name)
            yield SyncChange(kind=SyncChangeKind.REPLICA, subject=name, before=old_state, after=new_state, says=says)


def _key_changes(before: Report | None, after: Report) -> Iterator[SyncChange]:
    """Yield a change for each key that was added or removed, or whose state on a replica has changed.

    For example, a key goes from "missing" to "fine" on hsm-a once it has been copied there. A key that has no row any
    more is reported only as removed, because it would otherwise seem to have become fine.
    """
    if before is not None:
        yield from _added_and_removed_keys(before, after)
    old_cells = _wrong_cells(before) if before else {}
    new_cells = _wrong_cells(after)
    listed_keys = {row.identity for row in after.rows}
    for key_on_replica in {**old_cells, **new_cells}:
        identity, replica = key_on_replica
        old_state = old_cells.get(key_on_replica, FINE)
        new_state = new_cells.get(key_on_replica, FINE)
        if old_state != new_state and identity in listed_keys:
            yield SyncChange(
                kind=SyncChangeKind.KEY, subject=_title(identity), replica=replica, before=old_state, after=new_state
            )


def _added_and_removed_keys(before: Report, after: Report) -> Iterator[SyncChange]:
    """Yield the keys that are new, or no longer listed.

    While a replica is unreadable, a key that is gone may still exist there, so it is only "not seen".
    """
    old_keys = {row.identity for row in before.rows}
    new_keys = {row.identity for row in after.rows}
    for identity in sorted(new_keys - old_keys):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(identity), before=ABSENT, after="listed")
    unlisted_state = "not seen" if after.unreadable else ABSENT
    for identity in sorted(old_keys - new_keys):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(identity), before="listed", after=unlisted_state)


def _wrong_cells(report: Report) -> Mapping[tuple[Identity, str], str]:
    """Return the states that are worth reporting, by key and replica name.

    They come from two kinds of rows. In `differences`, a key is missing on a replica, or has another value or other
    attributes there. In `unsettled`, a key changed during the check (CHANGING), or is missing but so new that it may
    still be copied (HEALING). A row's cells are in the order of `report.readings`, one for each replica.
    """
    names = [reading.replica.name for reading in report.readings]
    return {
        (row.identity, name): cell
        for row in (*report.differences, *report.unsettled)
        for name, cell in zip(names, row.cells, strict=True)
        if cell in _REPORTED_CELLS
    }


_REPORTED_CELLS = (Cell.MISSING, Cell.DIFFERENT, Cell.ATTRIBUTES, Cell.CHANGING, Cell.HEALING)


def _replica_states(report: Report) -> Mapping[str, str]:
    states = {}
    for reading in report.readings:
        states[reading.replica.name] = "unreadable" if isinstance(reading.outcome, Failed) else "readable"
    return states


def _read_error(report: Report, name: str) -> str:
    """Return why this replica could not be read; empty if it could."""
    for reading in report.unreadable:
        if reading.replica.name == name and isinstance(reading.outcome, Failed):
            return str(reading.outcome.error)
    return ""


def _title(identity: Identity) -> str:
    return f"{identity} ({identity.object_class})"
