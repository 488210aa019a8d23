"""Repeated events as one line, for the commands and the UI: `39 × key generated`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Generic, Protocol, TypeVar

from hsmctl.cluster.rules.audit_log import OPCODES
from hsmctl.status.rules.timeline import EventSource


class GroupableEvent(Protocol):
    """What tells events apart; timeline events and output rows both have it."""

    @property
    def source(self) -> str:
        """Where it comes from."""

    @property
    def what(self) -> str:
        """The operation, opcode or kind of record."""

    @property
    def who(self) -> str | None:
        """Who did it."""

    @property
    def on(self) -> Sequence[str]:
        """What it is about."""

    @property
    def weight(self) -> str:
        """How important it is."""

    @property
    def failed(self) -> str | None:
        """Why it did not succeed."""


Event = TypeVar("Event", bound=GroupableEvent)


@dataclass(frozen=True, slots=True)
class EventGroup(Generic[Event]):
    """Consecutive events of one kind by one user on the same HSMs; usually only one event."""

    members: tuple[Event, ...]
    """Oldest first."""

    @property
    def first(self) -> Event:
        """The oldest."""
        return self.members[0]

    @property
    def kind(self) -> str:
        """Name of this kind of event."""
        return OPCODES.get(self.first.what, self.first.what)


def folded(events: Iterable[Event]) -> Iterator[EventGroup[Event]]:
    """Group consecutive events of the same kind and user on the same HSMs, oldest first.

    Only the HSMs' audit logs have such series.
    """
    for _, run in groupby(events, key=lambda event: (event.source, event.on, event.weight, event.failed)):
        alike: dict[tuple[str, str | None], list[Event]] = {}
        for number, event in enumerate(run):
            kind = event.what
            if event.source != EventSource.AUDIT:
                kind = str(number)  # a group of its own
            alike.setdefault((kind, event.who), []).append(event)
        yield from (EventGroup(tuple(members)) for members in alike.values())


def where(on: Sequence[str]) -> str:
    """What an event is about: one name, or the number of HSMs."""
    hsms = [name for name in on if name.startswith("hsm-")]
    if len(hsms) > 1:
        return f"{len(hsms)} HSMs"
    return next(iter(hsms or on), "")
