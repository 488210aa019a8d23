"""What happened to a cluster, who did it and where, newest first. Sources that could not be read are named."""

from __future__ import annotations

import re
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import ALARMS, DESCRIBE, FILTER, HELP, LINE, OPEN, SESSIONS, SINCE, UNTIL
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.short_names import listed
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, note_lines
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, instant, shortened
from hsmctl.status.rules.event_groups import EventGroup, folded, where
from hsmctl.status.rules.timeline import EventSource, Importance, SourceRead, Timeline, TimelineEvent
from hsmctl.status.timeline import Timelines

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
        return self.several, event.at, event.source, event.what, event.on, event.reference

    @property
    def what(self) -> str:
        """What happened, in the words of the command line."""
        if self.several:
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


SECONDS = 45.0
"""Time limit for the sources, in seconds."""
USUAL = "24h"
_NAMED = 2
"""Number of sources named for each reason."""
_UNITS = {"m": 60.0, "h": 3_600.0, "d": 86_400.0}
_ASKING: tuple[Spans, ...] = (
    ((f"{Mark.PENDING.glyph} reading CloudTrail, the HSMs' audit logs and the journal", TextRole.ACCENT),),
)
_NONE: tuple[Spans, ...] = (
    (("No events were found in this period.", TextRole.STRONG),),
    ((":since 7d", TextRole.ACCENT), ("  shows the last 7 days; CloudTrail is up to 15 minutes late", TextRole.MUTED)),
)
_OWN = (SINCE, UNTIL, SESSIONS, ALARMS)


class TimelineScreen(ClusterBaseScreen):
    """The timeline of one cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_OWN)
    reload_seconds = 30.0  # CloudTrail allows only two requests per second
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, DESCRIBE, SESSIONS, ALARMS, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._since, self._until = USUAL, ""
        self._sessions = self._alarms = self._asking = False
        self._found: Timeline | None = None
        self._kept = 0
        """Number of events shown."""
        self._error: HsmctlError | None = None
        self._opened: frozenset[Hashable] = frozenset()
        """The groups that are open."""
        self.events: Table[TimelineRow] = Table(EVENT_COLUMNS, lambda line: line.identity, id="timeline", empty=_ASKING)
        super().__init__(session, cluster, self.events)

    @property
    def data_time(self) -> datetime | None:
        """When the list was read."""
        return self._found.until if self._found else None

    @property
    def selected_id(self) -> str | None:
        """The event's reference at its source."""
        return self.events.current.last.reference if self.events.current else None

    def on_mount(self) -> None:
        """Read the events."""
        super().on_mount()
        self.verdict.draw(lambda room: self._reach(room.width))
        self.read()

    @property
    def reloads_by_itself(self) -> bool:
        """Only if the period ends now."""
        return not self._until

    def describe(self, width: int) -> Description | None:
        """All details of the selected event, or the error."""
        line = self.events.current
        if line is None:
            return error_details(self._error) if self._error else None
        return line.what, event_details(line, width)

    def action_open(self) -> None:
        """Open a group, the operation of an event, or else the event's details."""
        line = self.events.current
        if line is not None and line.several:
            self._opened ^= {line.identity}
            self._fill()
            return
        event = line.last if line else None
        if event is None or event.source is not EventSource.JOURNAL or not event.reference:
            self.action_describe()
            return
        self.hsmctl_app.go("operation", None, event.reference)

    def action_refresh(self) -> None:
        """Read the events again."""
        self.read()

    def reload(self) -> None:
        """Read the events again."""
        self.read()

    def action_since(self, wanted: str = "") -> None:
        """Set the beginning of the period."""
        self._ask_for(wanted or USUAL, self._until)

    def action_until(self, wanted: str = "") -> None:
        """Set the end of the period; without one, show events until now and keep reading new ones."""
        self._ask_for(self._since, "" if wanted == "now" else wanted)

    def action_sessions(self) -> None:
        """Show or hide logins and logouts."""
        self._sessions = not self._sessions
        self._fill()

    def action_alarms(self) -> None:
        """Show only alarms, or all events."""
        self._alarms = not self._alarms
        self._fill()

    @work(group="timeline", exclusive=True)
    async def read(self) -> None:
        """Read all sources in the background; the old list stays until then."""
        now, service = self.session.connection.clock.now(), self.session.connection
        self._asking = True
        self.verdict.refresh()
        try:
            since, until = parse_time(self._since, now), parse_time(self._until, now) if self._until else now
            name = self._cluster.cluster_id
            self._found = await call(
                lambda: service.use(Timelines).collect(name, since, until, SECONDS), seconds=2 * SECONDS
            )
            self._error = None
        except HsmctlError as error:
            self._error = error
        finally:
            self._asking = False
            self._fill()

    def _ask_for(self, since: str, until: str) -> None:
        """Change the period, if it is valid."""
        now = self.session.connection.clock.now()
        try:
            begin, end = parse_time(since, now), parse_time(until, now) if until else now
        except UsageError as error:
            self.warn(f"{error} · {error.hint}")
            return
        if begin >= end:
            self.warn(f"{instant(begin)} is not earlier than {instant(end)}")
            return
        self._since, self._until = since, until
        self.read()

    def _fill(self) -> None:
        if self._error:
            self.events.set_empty_text(error_lines(self._error, self.size.width))
        else:
            self.events.set_empty_text(_NONE)
        if self._found:
            kept = [each for each in self._found.happenings if self._wanted(each)]
            self._kept = len(kept)
            self.events.show(list(event_rows(kept, self._opened)))
        self.verdict.refresh(layout=True)
        self.update_header()

    def _wanted(self, event: TimelineEvent) -> bool:
        if self._alarms:
            return event.weight is Importance.ALARM
        return self._sessions or event.weight is not Importance.SESSION

    def _reach(self, width: int) -> Iterator[Spans]:
        """Show the period, hidden events, and the sources that could not be read."""
        pending: Spans = (sign(Mark.PENDING), (" loading   ", TextRole.ACCENT)) if self._asking else ()
        if self._error:
            pending = (*pending, sign(Mark.UNREADABLE), (f" {self._error} · press d for details   ", TextRole.BAD))
        found = self._found
        if found is None:
            yield ((" ", TextRole.PLAIN), *pending)
            return
        until = instant(found.until) if self._until else "now"
        left = sum(each.weight is Importance.SESSION for each in found.happenings) if not self._sessions else 0
        says = f"{counted(self._kept, 'event')} from {instant(found.since)} to {until}"
        only = "   alarms only" if self._alarms else f"   {counted(left, 'session event')} hidden" if left else ""
        mark = Mark.PARTIAL if found.unread else Mark.REPORTED
        yield (" ", TextRole.PLAIN), *pending, sign(mark), (f" {says}", TextRole.PLAIN), (only, TextRole.MUTED)
        for why, sources in _reasons(found.unread).items():
            yield from note_lines(sign(Mark.UNREADABLE), f"UNKNOWN: {listed(sources, _NAMED)}: {why}", width)

    def _detail(self, room: Size) -> list[Spans]:
        line = self.events.current
        return event_details(line, room.width) if line else []


def _reasons(unread: Sequence[SourceRead]) -> Mapping[str, Sequence[str]]:
    """Group the sources that could not be read by reason."""
    reasons: dict[str, list[str]] = {}
    for each in unread:
        reasons.setdefault(str(each.error or each.remark), []).append(f"{each.source} {each.name}")
    return reasons


def parse_time(text: str, now: datetime) -> datetime:
    """Parse a duration before now, such as 24h, or a time; UTC unless it has an offset.

    Raises:
        UsageError: it is neither.
    """
    ago = re.fullmatch(r"(\d{1,5})([mhd])", text.strip())
    if ago:
        return now - timedelta(seconds=int(ago[1]) * _UNITS[ago[2]])
    try:
        found = datetime.fromisoformat(text.strip())
    except ValueError:
        raise UsageError(text, "it is not a time; use 24h or 2026-11-28T02:10", ":since 24h") from None
    return found if found.tzinfo else found.replace(tzinfo=UTC)
