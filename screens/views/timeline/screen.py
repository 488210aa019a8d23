"""The Events tab: what happened to a cluster, who did it and where, newest first.

It reads a `Timeline`, which merges CloudTrail, the HSMs' audit logs and hsmctl's journal, and names the sources that
could not be read.

Events are combined in two ways. An *action* is one event that stands for the several source events in its `parts`,
which only the details list. A *group* (`EventGroup`) is a run of audit log entries of one kind by one user, such as
"Generated key (40 times)". It takes one row until the user opens it. The HSM screen reuses the rows and columns.
"""

import re
from collections import Counter
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import ClassVar

from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant, join_first_names, pluralize, shorten
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.time_options import in_utc
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import ALARMS, CHECK, FILTER, OPEN, SESSIONS, SINCE, UNTIL
from hsmctl.screens.state.content.events import (
    SOURCES,
    caller_name,
    event_mark,
    event_title,
    read_events,
    with_cluster_name,
)
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.facts import finding_lines, muted_lines, section
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, outcome_spans, sign
from hsmctl.screens.widgets.table import Table
from hsmctl.status.rules.event_groups import EventGroup, group_repeated_events, resource_text
from hsmctl.status.rules.event_titles import opcode_title
from hsmctl.status.rules.timeline import GAP, EventSource, Importance, SourceRead, Timeline, TimelineEvent

_RESOURCE_WIDTH = len("backup-q2w3e4r5t6y")
"""The width of the WHERE column."""
_MAX_GROUP_MEMBERS = 10
"""Number of a group's events that its details list."""
_MAX_PARTS = 200
"""The most source events that the details of one action list."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineRow:
    """A single event, a group of events, or an event inside an open group."""

    fold: EventGroup[TimelineEvent]
    """The row's events, oldest first; only one if the row is not a group."""
    unfolded: bool = False
    """Whether the row is a group that the user has opened."""
    within: bool = False
    """Whether it is inside an open group."""

    @property
    def last(self) -> TimelineEvent:
        """Return the event, or the newest of the group."""
        return self.fold.members[-1]

    @property
    def is_group(self) -> bool:
        """Return whether it is a group."""
        return len(self.fold.members) > 1

    @property
    def identity(self) -> Hashable:
        """Return the value by which the cursor finds this row again after a reload."""
        event = self.fold.first
        return self.within, event.at, event.source, event.what, event.on, event.reference

    @property
    def what(self) -> str:
        """Return what happened."""
        if self.is_group and self.last.what == GAP:
            return f"Missing in the audit log: entries in {len(self.fold.members):,} places"
        if self.is_group:
            kind = capital(opcode_title(self.last.what, has_failed=bool(self.last.failed)))
            return f"{kind} ({len(self.fold.members):,} times)"
        return event_title(self.last)


def event_rows(events: Sequence[TimelineEvent], opened: Collection[Hashable]) -> Iterator[TimelineRow]:
    """Yield the rows, newest first, with the members of open groups.

    Args:
        events: The events, oldest first.
        opened: The identities of the groups that the user has opened.
    """
    for fold in sorted(group_repeated_events(events), key=lambda fold: fold.members[-1].at)[::-1]:
        row = TimelineRow(fold=fold)
        if row.is_group and row.identity in opened:
            yield TimelineRow(fold=fold, unfolded=True)
            yield from (TimelineRow(fold=EventGroup((event,)), within=True) for event in reversed(fold.members))
        else:
            yield row


def event_details(row: TimelineRow, width: int) -> list[Spans]:
    """Return the lines of the detail pane: all details of an event, or a summary of a group.

    An event with a status symbol (`mark`) gets its title as a headline; any other has it in the line "What". The last
    section lists a group's newest events, or the source events of an action.
    """
    first = row.fold.first
    last = row.last
    mark = event_mark(row.last)
    lines = []
    if mark:
        lines = finding_lines(mark, row.what, last.failed, width)
    if row.is_group:
        time = f"{instant(first.at)} to {instant(last.at)}"
    else:
        time = instant(last.at)
    title = "" if mark else f"{row.what} {last.failed}".strip()
    event_facts = ("What", title), ("Time", time), ("Where", " ".join(last.on))
    who = f"probably {last.who}" if last.is_who_inferred else last.who
    lines += section("Event", event_facts, width) + section("Caller", (("Who", who), ("Address", last.address)), width)
    source_facts = (
        ("Name", f"{SOURCES[last.source]}, {last.grade}"),
        ("Operation", last.what),
        ("Reference", last.reference),
    )
    lines += section("Source", source_facts, width)
    if row.is_group:
        members = (
            (f"{event.at:%m-%d %H:%M:%S}", event_title(event))
            for event in reversed(row.fold.members[-_MAX_GROUP_MEMBERS:])
        )
        return lines + section("Newest of them (enter lists all)", members, width)
    return lines + section("Events of this action", map(_part_fact, last.parts[-_MAX_PARTS:]), width)


def _part_fact(event: TimelineEvent) -> tuple[str, str]:
    """Return the time and the description of one of the source events that were merged into an action."""
    origin = [SOURCES[event.source]]
    if event.source is not EventSource.JOURNAL:
        origin += (event.what, *event.on, event.address, event.reference)
    return f"{event.at:%H:%M:%S}", f"{event_title(event)} ({', '.join(filter(None, origin))})"


def _time_text(row: TimelineRow) -> str:
    return f"{row.last.at:%m-%d %H:%M:%S}"


def _search_text(row: TimelineRow) -> str:
    """Return the text that filters search: all events of a group."""
    events = (part for event in row.fold.members for part in event.parts or (event,))
    return "; ".join([row.what, *dict.fromkeys(event.says for event in events)])


def _what_cell(row: TimelineRow) -> Spans:
    mark = event_mark(row.last)
    if row.unfolded:
        fold_symbol = "▼ "
    elif row.is_group:
        fold_symbol = "► "
    elif row.within:
        fold_symbol = "  "
    else:
        fold_symbol = ""
    if mark:
        bullet = sign(mark)
    else:
        bullet = SPACE
    return bullet, (f" {fold_symbol}", TextRole.ACCENT), *outcome_spans(row.what, mark)


def _where_cell(row: TimelineRow) -> Spans:
    resources = [name for name in row.last.on if not name.startswith("cluster-")]
    return ((shorten(resource_text(resources), _RESOURCE_WIDTH), TextRole.MUTED),)


EVENT_COLUMNS: tuple[TableColumn[TimelineRow], ...] = (
    TableColumn(heading=("TIME",), text=_time_text, role=TextRole.MUTED, sort_key=lambda line: line.last.at, width=14),
    TableColumn(heading=("WHAT",), text=_search_text, draw=_what_cell, width=20, fills=True),
    TableColumn(heading=("WHO",), text=lambda row: caller_name(row.last), width=12, grows=True),
    TableColumn(
        heading=("WHERE",),
        text=lambda line: " ".join(line.last.on),
        draw=_where_cell,
        width=_RESOURCE_WIDTH,
        from_width=100,
    ),
    TableColumn(
        heading=("SOURCE",),
        text=lambda line: f"{SOURCES[line.last.source]} {line.last.source}",
        draw=lambda line: ((SOURCES[line.last.source], TextRole.MUTED),),
        width=10,
        from_width=90,
    ),
)


DEFAULT_PERIOD = "24h"
_MAX_NAMED_SOURCES = 2
"""Number of sources named for each reason."""
_SECONDS_PER_UNIT = {"m": 60.0, "h": 3_600.0, "d": 86_400.0}
_NO_EVENT_LINES: tuple[Spans, ...] = (
    (("No events were found in this period.", TextRole.STRONG),),
    ((":since 7d", TextRole.ACCENT), ("  shows the last 7 days; CloudTrail is up to 15 minutes late", TextRole.MUTED)),
)
_HIDDEN_AS_ROUTINE = (
    "Hidden as routine: a single failed login, and the deletion of a key that was created in this period."
)
_TIMELINE_COMMANDS = (SINCE, UNTIL, SESSIONS, ALARMS)


class TimelineScreen(ClusterBaseScreen):
    """The timeline of one cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_TIMELINE_COMMANDS, CHECK)
    shows_history = True
    reload_seconds = 30.0  # CloudTrail allows only two requests per second
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, SESSIONS, ALARMS, SINCE, FILTER)
    own: OwnData[Timeline]
    """Reads the timeline in the background, and fills the table and the banner with it."""

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._since = DEFAULT_PERIOD
        self._until = ""
        self._shows_logins = False
        self._only_alarms = False
        self._counts = Counter[Importance]()
        self._open_groups: frozenset[Hashable] = frozenset()
        """The groups that are open."""
        self._shown_seen_events: Sequence[TimelineEvent] = ()
        self.events: Table[TimelineRow] = Table(EVENT_COLUMNS, lambda line: line.identity, id="timeline")
        self.events.shows_newest = True
        self.own = OwnData(
            self,
            "CloudTrail, the audit logs and the journal",
            self._read_timeline,
            show=self._show_timeline,
            judge=self._verdict,
            empty=_NO_EVENT_LINES,
        )
        super().__init__(session, cluster, self.events)

    @property
    def detail_title(self) -> str:
        """Return the title of the details, which is the same for all events."""
        return "Details"

    @property
    def selected_id(self) -> str | None:
        """Return the event's reference at its source."""
        return self.events.current.last.reference if self.events.current else None

    @property
    def row_name(self) -> str | None:
        """Return None: an event has no name."""
        return None

    @property
    def reloads_by_itself(self) -> bool:
        """Whether to reload periodically: only if the period ends now."""
        return not self._until

    @property
    def _seen_events(self) -> Sequence[TimelineEvent]:
        return self.session.seen_events(self.cluster)

    def show(self) -> None:
        """Also list a link or an HSM that has just gone down or come back."""
        super().show()
        if self._seen_events != self._shown_seen_events:
            self._show_timeline(self.own.value)

    def action_open(self) -> None:
        """Open or close a group, open the operation of an event, or else show the event's details.

        Only an event from hsmctl's journal has an operation, whose id is its `reference`.
        """
        row = self.events.current
        if row is not None and row.is_group:
            self._open_groups ^= {row.identity}
            self._show_timeline(self.own.value)
            return
        event = row.last if row else None
        if event is None or event.source is not EventSource.JOURNAL or not event.reference:
            self.action_describe()
            return
        self.hsmctl_app.go("operation", None, event.reference)

    def action_since(self, wanted: str = "") -> None:
        """Set the beginning of the period."""
        self._set_period(wanted or DEFAULT_PERIOD, self._until)

    def action_until(self, wanted: str = "") -> None:
        """Set the end of the period; without one, show events until now and keep reading new ones."""
        until = "" if wanted == "now" else wanted
        self._set_period(self._since, until)

    def action_sessions(self) -> None:
        """Show or hide logins and logouts."""
        self._shows_logins = not self._shows_logins
        self.events.expect_other_items()
        self._show_timeline(self.own.value)

    def action_alarms(self) -> None:
        """Show only alarms, or all events."""
        self._only_alarms = not self._only_alarms
        self.events.expect_other_items()
        self._show_timeline(self.own.value)

    async def _read_timeline(self) -> Timeline:
        connection = self.session.connection
        now = connection.clock.now()
        since = parse_time(self._since, now)
        if self._until:
            until = parse_time(self._until, now)
        else:
            until = now
        read = partial(read_events, connection, self._cluster.cluster_id, since, until, seconds_left())
        return with_cluster_name(await call(read), self._cluster.name)

    def _set_period(self, since: str, until: str) -> None:
        """Change the period, if it is valid."""
        now = self.session.connection.clock.now()
        try:
            begin = parse_time(since, now)
            end = now
            if until:
                end = parse_time(until, now)
        except UsageError as error:
            self.warn(error_text(error))
            return
        if begin >= end:
            self.warn(f"{instant(begin)} is not earlier than {instant(end)}")
            return
        self._since = since
        self._until = until
        self.events.expect_other_items()
        self.reload()

    def _show_timeline(self, timeline: Timeline | None) -> None:
        if timeline:
            self._shown_seen_events = self._seen_events
            seen_events = (
                event
                for event in self._seen_events
                if timeline.since <= event.at and (event.at <= timeline.until or not self._until)
            )
            events = sorted((*timeline.happenings, *seen_events), key=lambda event: event.at)
            self._counts = Counter(event.weight for event in events)
            self.events.show(list(event_rows([*filter(self._is_wanted, events)], self._open_groups)))
            if self._until:
                until = f"{timeline.until:%m-%d %H:%M}"
            else:
                until = "now"
            noun = "Alarms" if self._only_alarms else "Events"
            self.list_panel.entitle(f"{noun} from {timeline.since:%m-%d %H:%M} to {until} (UTC)")
            self.verdict.update()
            self.update_header()

    def list_note(self, shown: int, total: int) -> str:
        """Count the rows, and the hidden logins."""
        note = super().list_note(shown, total)
        logins = self._counts[Importance.SESSION]
        if logins and not self._shows_logins and not self._only_alarms:
            note += f" · e shows {pluralize(logins, 'session event')}"
        return note

    def _is_wanted(self, event: TimelineEvent) -> bool:
        if self._only_alarms:
            return event.weight is Importance.ALARM
        return self._shows_logins or event.weight is not Importance.SESSION

    def _verdict(self, timeline: Timeline, width: int) -> Iterator[Spans]:
        """Yield the banner: count alarms and changes, and name the sources that could not be read.

        "No alarms" is said only if every source was read; otherwise a period without alarms is "incomplete".
        """
        alarms = self._counts[Importance.ALARM]
        changes = self._counts[Importance.CHANGE]
        says = f"{pluralize(alarms, 'alarm')} and {pluralize(changes, 'other event')}"
        if alarms:
            meaning = "An alarm is an unusual deletion, failure or grant of access."
            yield from verdict_lines(Mark.ATTENTION, "history", f"{says}. {meaning}", width)
        elif timeline.unread:
            yield from verdict_lines(
                Mark.UNREADABLE, "incomplete", f"{pluralize(changes, 'event')} in the other sources", width
            )
        else:
            says = pluralize(changes, "routine event")
            yield from verdict_lines(Mark.REPORTED, "no alarms", says, width, "CloudTrail is up to 15 min late")
        if self._only_alarms:
            yield from muted_lines(_HIDDEN_AS_ROUTINE, width)
        for why, sources in _unread_sources_by_reason(timeline.unread).items():
            yield from note_lines(
                sign(Mark.UNREADABLE), f"Could not read {join_first_names(sources, _MAX_NAMED_SOURCES)}: {why}", width
            )
        # `looked` has every source that was asked. A note says what was left out of a large audit log.
        if note := max((source.note for source in timeline.looked), default=""):
            yield from note_lines(sign(Mark.UNPROVEN), note, width)

    def _detail(self, room: Size) -> list[Spans]:
        row = self.events.current
        if row:
            return event_details(row, room.width)
        return []


def _unread_sources_by_reason(unread: Sequence[SourceRead]) -> Mapping[str, Sequence[str]]:
    """Group the sources that could not be read by reason."""
    reasons: dict[str, list[str]] = {}
    for reading in unread:
        reasons.setdefault(str(reading.error or reading.remark), []).append(f"{reading.source} {reading.name}")
    return reasons


def parse_time(text: str, now: datetime) -> datetime:
    """Parse a duration before now, such as 24h, or a time; UTC unless it has an offset.

    Raises:
        UsageError: it is neither.
    """
    ago = re.fullmatch(r"(\d{1,5})([mhd])", text.strip())
    if ago:
        return now - timedelta(seconds=int(ago[1]) * _SECONDS_PER_UNIT[ago[2]])
    try:
        moment = datetime.fromisoformat(text.strip().replace(" UTC", "Z"))
    except ValueError:
        raise UsageError(text, "it is not a time; use 24h or 2026-11-28T02:10", ":since 24h") from None
    try:
        return in_utc(moment)
    except OverflowError:
        raise UsageError(text, "the year is out of range", ":since 24h") from None
