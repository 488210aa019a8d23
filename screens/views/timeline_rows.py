"""A row of the timeline: one event, or several of the same kind; its columns and details."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator, Sequence
from dataclasses import dataclass

from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines
from hsmctl.screens.widgets.facts import Fact
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, instant, shortened
from hsmctl.status.rules.event_groups import EventGroup, folded, where
from hsmctl.status.rules.timeline import Importance, TimelineEvent

_SIGNS = {Importance.ALARM: Mark.ATTENTION, Importance.CHANGE: Mark.REPORTED, Importance.SESSION: Mark.UNPROVEN}
_NAME = 12
"""Width of an event's subject."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineRow:
    """A single event, a group of events, or an event inside an open group."""

    fold: EventGroup[TimelineEvent]
    unfolded: bool = False
    within: bool = False
    """Whether it is inside an open group."""

    @property
    def last(self) -> TimelineEvent:
        """The event, or the newest of the group."""
        return self.fold.members[-1]

    @property
    def several(self) -> bool:
        """Whether it is a group."""
        return len(self.fold.members) > 1

    @property
    def identity(self) -> Hashable:
        """Identifies the row in the next reading."""
        event = self.fold.first
        return self.sessions, event.at, event.source, event.what, event.on, event.reference

    @property
    def what(self) -> str:
        """What happened, in the words of the command line."""
        if self.sessions:
            return f"{len(self.fold.members)} × {self.fold.kind}"
        return f"{self.last.says}: FAILED, {self.last.failed}" if self.last.failed else self.last.says


def event_rows(events: Sequence[TimelineEvent], opened: Collection[Hashable]) -> Iterator[TimelineRow]:
    """Return the rows, newest first, with the events of open groups. `events` are sorted from old to new."""
    for fold in sorted(folded(events), key=lambda fold: fold.members[-1].at)[::-1]:
        line = TimelineRow(fold=fold)
        if line.several and line.identity in opened:
            yield TimelineRow(fold=fold, unfolded=True)
            yield from (TimelineRow(fold=EventGroup((each,)), within=True) for each in reversed(fold.members))
        else:
            yield line


def event_details(line: TimelineRow, width: int) -> list[Spans]:
    """Show all details of an event, or a summary of a group."""
    if not line.several:
        return fact_lines(_facts(line.last), width)
    first, last = line.fold.first, line.last
    says = list(dict.fromkeys(event.says for event in reversed(line.fold.members)))
    known = [
        ("time", f"{instant(first.at)} to {instant(last.at)}"),
        ("source", f"{last.source}, {last.grade}"),
        ("on", " ".join(last.on)),
        ("events", f"{counted(len(line.fold.members), 'event')}: {'; '.join(says)}"),
    ]
    return fact_lines(known, width)


def _facts(event: TimelineEvent) -> Iterator[Fact]:
    yield "time", instant(event.at)
    yield "source", f"{event.source}, {event.grade}"
    yield "who", event.who
    yield "from", event.address
    yield "operation", event.what
    yield "on", " ".join(event.on)
    yield "failed", event.failed
    yield "reference", event.reference


def _when(line: TimelineRow) -> str:
    return f"{line.last.at:%m-%d %H:%M:%S}"


def _time(line: TimelineRow) -> Spans:
    mark = Mark.BAD if line.last.failed else _SIGNS[line.last.weight]
    return sign(mark), (f" {_when(line)}", TextRole.MUTED if line.within else TextRole.PLAIN)


def _searched(line: TimelineRow) -> str:
    """Return the text that filters search: all events of a group."""
    return "; ".join([line.what, *dict.fromkeys(event.says for event in line.fold.members if line.several)])


def _what(line: TimelineRow) -> Spans:
    role = (
        TextRole.BAD
        if line.last.failed
        else TextRole.STRONG
        if line.last.weight is Importance.ALARM
        else TextRole.PLAIN
    )
    fold = ("▾ " if line.unfolded else "▸ " if line.several else "  " if line.within else "", TextRole.ACCENT)
    return fold, (line.what, role)


EVENT_COLUMNS: tuple[TableColumn[TimelineRow], ...] = (
    TableColumn(heading=("TIME",), text=_when, draw=_time, sort_key=lambda line: line.last.at, width=16),
    TableColumn(heading=("SOURCE",), text=lambda line: line.last.source, role=TextRole.MUTED, width=10),
    TableColumn(heading=("WHO",), text=lambda line: line.last.who.rpartition("/")[2] or "–", width=12),
    TableColumn(
        heading=("WHERE",),
        text=lambda line: " ".join(line.last.on),
        draw=lambda line: ((shortened(where(line.last.on), _NAME), TextRole.MUTED),),
        width=_NAME,
        from_width=100,
    ),
    TableColumn(heading=("WHAT",), text=_searched, draw=_what, width=20, grows=True),
)
