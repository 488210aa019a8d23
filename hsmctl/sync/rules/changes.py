"""The changes between two checks of the same replicas."""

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
    """Something that a real cluster's evidence shows, about any subject."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncChange:
    """One change between two checks."""

    kind: SyncChangeKind
    subject: str
    """The replica or the key; empty for the verdict."""
    replica: str = ""
    """The replica on which the state of the key changed."""
    before: str | None
    """None if there was no earlier check."""
    after: str
    says: str = ""


def changes(before: Report | None, after: Report) -> tuple[SyncChange, ...]:
    """The changes since the check before. For a first check: the verdict and every difference."""
    return (*_verdict(before, after), *_replicas(before, after), *_keys(before, after))


def _verdict(before: Report | None, after: Report) -> Iterator[SyncChange]:
    old_verdict = None if before is None else str(before.verdict)
    if old_verdict != after.verdict:
        yield SyncChange(
            kind=SyncChangeKind.VERDICT, subject="", before=old_verdict, after=after.verdict, says=after.words
        )


def _replicas(before: Report | None, after: Report) -> Iterator[SyncChange]:
    """Replicas that became readable or unreadable, were added or were removed."""
    old_states = _states(before) if before else {}
    new_states = _states(after)
    # A first check reports only the replicas that cannot be read.
    assumed_state = "readable" if before is None else ABSENT
    for name in {**old_states, **new_states}:
        old = old_states.get(name, assumed_state)
        new = new_states.get(name, ABSENT)
        if old != new:
            says = _why(after, name)
            yield SyncChange(kind=SyncChangeKind.REPLICA, subject=name, before=old, after=new, says=says)


def _keys(before: Report | None, after: Report) -> Iterator[SyncChange]:
    """Keys that were added, removed, or got another state."""
    if before is not None:
        yield from _listed(before, after)
    old_cells = _wrong_cells(before) if before else {}
    new_cells = _wrong_cells(after)
    listed_keys = {row.identity for row in after.rows}
    for key_on_replica in {**old_cells, **new_cells}:
        name, replica = key_on_replica
        old = old_cells.get(key_on_replica, FINE)
        new = new_cells.get(key_on_replica, FINE)
        if old != new and name in listed_keys:
            yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(name), replica=replica, before=old, after=new)


def _listed(before: Report, after: Report) -> Iterator[SyncChange]:
    """Keys that are new, or no longer listed. While a replica is unreadable, such a key may still exist there."""
    old_keys = {row.identity for row in before.rows}
    new_keys = {row.identity for row in after.rows}
    for name in sorted(new_keys - old_keys):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(name), before=ABSENT, after="listed")
    unlisted_state = "not seen" if after.unreadable else ABSENT
    for name in sorted(old_keys - new_keys):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(name), before="listed", after=unlisted_state)


def _wrong_cells(report: Report) -> Mapping[tuple[Identity, str], str]:
    """The state of every key that differs or is changing, by key and replica."""
    names = [reading.replica.name for reading in report.readings]
    return {
        (row.identity, name): cell
        for row in (*report.differences, *report.unsettled)
        for name, cell in zip(names, row.cells, strict=True)
        if cell in _REPORTED_CELLS
    }


_REPORTED_CELLS = (Cell.MISSING, Cell.DIFFERENT, Cell.ATTRIBUTES, Cell.CHANGING, Cell.HEALING)


def _states(report: Report) -> Mapping[str, str]:
    states = {}
    for reading in report.readings:
        states[reading.replica.name] = "unreadable" if isinstance(reading.outcome, Failed) else "readable"
    return states


def _why(report: Report, name: str) -> str:
    """Why this replica could not be read; empty if it could."""
    for reading in report.unreadable:
        if reading.replica.name == name and isinstance(reading.outcome, Failed):
            return str(reading.outcome.error)
    return ""


def _title(name: Identity) -> str:
    return f"{name} ({name.object_class})"
