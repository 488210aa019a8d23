"""Finds the changes between two successive comparisons of the same replicas, for `sync watch`.

A change is a new verdict, a replica that became readable or unreadable, a key that appeared or disappeared, or a new
state of a key on one replica.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.evidence import Failed
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.checking.result import ComparisonResult
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.key import Identity

FINE = "fine"
"""The state of a key without a difference."""
ABSENT = "absent"
"""The state of a key that no replica holds, and of a replica that was not read."""
NOT_SEEN = "not seen"
"""The state of something that an earlier check has reported, and this one could not judge."""


class SyncChangeKind(StrEnum):
    """What a change is about."""

    VERDICT = "verdict"
    REPLICA = "replica"
    KEY = "key"
    FINDING = "finding"
    """A finding about a real cluster, which is judged by reports and not compared."""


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


class ComparisonWatch:
    """Follows the comparisons of the same replicas."""

    def __init__(self) -> None:
        self._verdict: str | None = None
        self._report: Report | None = None
        self._cells: dict[tuple[Identity, str], str] = {}
        """The last reported state of each key that is not known to be fine on a replica."""

    def changes(self, result: ComparisonResult) -> tuple[SyncChange, ...]:
        """Return the changes since the previous check. For a first check, return the verdict and every difference."""
        changes = []
        if result.verdict != self._verdict:
            changes.append(
                SyncChange(
                    kind=SyncChangeKind.VERDICT,
                    subject="",
                    before=self._verdict,
                    after=result.verdict,
                    says=result.says,
                )
            )
        changes += _replica_changes(self._report, result.report)
        if self._report:
            changes += _added_and_removed_keys(self._report, result.report)
        changes += self._cell_changes(result.report)
        self._verdict = result.verdict
        self._report = result.report
        return tuple(changes)

    def _cell_changes(self, report: Report) -> Iterator[SyncChange]:
        """Yield each new state of a key on a replica. As for an open problem, "fine" needs every replica's answer.

        A key or replica that has left is reported only as that.
        """
        wrong_cells = _wrong_cells(report)
        listed_keys = {row.identity for row in report.rows}
        replicas = _replica_states(report)
        for key_on_replica in {**self._cells, **wrong_cells}:
            identity, replica = key_on_replica
            before = self._cells.pop(key_on_replica, FINE)
            after = wrong_cells.get(key_on_replica, NOT_SEEN if report.unreadable else FINE)
            if after != FINE:
                self._cells[key_on_replica] = after
            if before != after and identity in listed_keys and replica in replicas:
                yield SyncChange(
                    kind=SyncChangeKind.KEY, subject=_title(identity), replica=replica, before=before, after=after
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


def _added_and_removed_keys(before: Report, after: Report) -> Iterator[SyncChange]:
    """Yield the keys that are new, or no longer listed.

    While a replica is unreadable, a key that is gone may still exist there, so it is only "not seen".
    """
    old_keys = {row.identity for row in before.rows}
    new_keys = {row.identity for row in after.rows}
    for identity in sorted(new_keys - old_keys):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(identity), before=ABSENT, after="listed")
    unlisted_state = NOT_SEEN if after.unreadable or after.unread_keys else ABSENT
    for identity in sorted(old_keys - new_keys):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(identity), before="listed", after=unlisted_state)


def _wrong_cells(report: Report) -> Mapping[tuple[Identity, str], str]:
    """Return the states that are worth reporting, by key and replica name.

    A row's cells are in the order of `report.readings`, one for each replica.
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
