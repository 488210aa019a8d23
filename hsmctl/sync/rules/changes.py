"""The changes between two checks of the same replicas."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.evidence import Failed
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.comparison import Report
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
    was = None if before is None else str(before.verdict)
    if was != after.verdict:
        yield SyncChange(kind=SyncChangeKind.VERDICT, subject="", before=was, after=after.verdict, says=after.words)


def _replicas(before: Report | None, after: Report) -> Iterator[SyncChange]:
    """Replicas that became readable or unreadable, were added or were removed."""
    was, now = _states(before) if before else {}, _states(after)
    for name in {**was, **now}:
        old, new = was.get(name, "readable" if before is None else ABSENT), now.get(name, ABSENT)
        if old != new:
            says = _why(after, name)
            yield SyncChange(kind=SyncChangeKind.REPLICA, subject=name, before=old, after=new, says=says)


def _keys(before: Report | None, after: Report) -> Iterator[SyncChange]:
    """Keys that were added, removed, or got another state."""
    if before is not None:
        yield from _listed(before, after)
    was, now = _wrong(before) if before else {}, _wrong(after)
    held = {row.identity for row in after.rows}
    for place in {**was, **now}:
        name, replica = place
        old, new = was.get(place, FINE), now.get(place, FINE)
        if old != new and name in held:
            yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(name), replica=replica, before=old, after=new)


def _listed(before: Report, after: Report) -> Iterator[SyncChange]:
    """Keys that are new, or no longer listed. While a replica is unreadable, such a key may still exist there."""
    was, now = ({row.identity for row in report.rows} for report in (before, after))
    for name in sorted(now - was):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(name), before=ABSENT, after="listed")
    gone = "not seen" if after.unreadable else ABSENT
    for name in sorted(was - now):
        yield SyncChange(kind=SyncChangeKind.KEY, subject=_title(name), before="listed", after=gone)


def _wrong(report: Report) -> Mapping[tuple[Identity, str], str]:
    """The state of every key that differs or is changing, by key and replica."""
    names = [reading.replica.name for reading in report.readings]
    return {
        (row.identity, name): cell
        for row in (*report.differences, *report.unsettled)
        for name, cell in zip(names, row.cells, strict=True)
        if cell in _NEWS
    }


_NEWS = (Cell.MISSING, Cell.DIFFERENT, Cell.ATTRIBUTES, Cell.CHANGING, Cell.HEALING)


def _states(report: Report) -> Mapping[str, str]:
    return {
        reading.replica.name: "unreadable" if isinstance(reading.outcome, Failed) else "readable"
        for reading in report.readings
    }


def _why(report: Report, name: str) -> str:
    return next(
        (
            str(one.outcome.error)
            for one in report.unreadable
            if one.replica.name == name and isinstance(one.outcome, Failed)
        ),
        "",
    )


def _title(name: Identity) -> str:
    return f"{name} ({name.object_class})"
