"""Groups repeated events of a timeline into one line, such as `39 × key generated`.

An application that creates many keys fills the HSMs' audit logs with similar entries, which would hide the other
events. `hsmctl timeline` and the terminal UI both group them with this module.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Protocol

from hsmctl.cluster.rules.audit_log import CHANGES_A_USER, OPCODES
from hsmctl.status.rules.timeline import EventSource


class GroupableEvent(Protocol):
    """The fields by which events are grouped. Both `TimelineEvent` and the command's output rows have them."""

    @property
    def source(self) -> str:
        """Where it comes from: CloudTrail, the network's events, an audit log or the journal."""

    @property
    def what(self) -> str:
        """The operation, opcode or kind of record."""

    @property
    def who(self) -> str | None:
        """Who did it."""

    @property
    def on(self) -> Sequence[str]:
        """The ids of the HSMs, network interfaces or clusters that it is about."""

    @property
    def weight(self) -> str:
        """Its importance: alarm, change or session."""

    @property
    def failed(self) -> str | None:
        """Why it failed; empty or None if it succeeded."""


@dataclass(frozen=True, slots=True)
class EventGroup[Event: GroupableEvent]:
    """Consecutive events of one kind by one user on the same HSMs; usually only one event."""

    members: tuple[Event, ...]
    """Oldest first."""

    @property
    def first(self) -> Event:
        """The oldest event of the group."""
        return self.members[0]

    @property
    def kind(self) -> str:
        """The kind of its events in words, such as "key generated" for the opcode."""
        return OPCODES.get(self.first.what, self.first.what)


def group_repeated_events[Event: GroupableEvent](events: Iterable[Event]) -> Iterator[EventGroup[Event]]:
    """Yield the events in groups, oldest first. Only entries of the HSMs' audit logs are grouped.

    Within a run of entries with the same HSMs, importance and result, those of one kind and user make a group even if
    they alternate. So "generate, delete, generate, delete" gives two groups. Changes of users are not grouped, because
    the line would lose their names.
    """
    for _, run in groupby(events, key=lambda event: (event.source, event.on, event.weight, event.failed)):
        events_by_kind: dict[tuple[str, str | None], list[Event]] = {}
        for number, event in enumerate(run):
            kind = event.what
            if event.source != EventSource.AUDIT or kind in CHANGES_A_USER:
                kind = str(number)  # a group of its own
            events_by_kind.setdefault((kind, event.who), []).append(event)
        yield from (EventGroup(tuple(members)) for members in events_by_kind.values())


def resource_text(resource_ids: Sequence[str]) -> str:
    """Return a short name for the resources of an event: one id, or the number of HSMs if there are several."""
    hsms = [name for name in resource_ids if name.startswith("hsm-")]
    if len(hsms) > 1:
        return f"{len(hsms)} HSMs"
    return next(iter(hsms or resource_ids), "")
