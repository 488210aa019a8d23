"""Reads and draws the events of a cluster's last 24 hours, for the Overview and Users tabs.

The `read_…` functions block, so the screens call them on a thread.
"""

from collections.abc import Hashable, Iterator, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import clock_time
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Connection
from hsmctl.screens.state.content.events import (
    SOURCES,
    caller_name,
    event_mark,
    event_title,
    read_events,
    with_cluster_name,
    without_repeated_passes,
)
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import align_left_and_right, cut_text
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, outcome_spans, sign
from hsmctl.status.rules.event_groups import EventGroup
from hsmctl.status.rules.event_titles import opcode_title
from hsmctl.status.rules.timeline import EventSource, Importance, Timeline, TimelineEvent
from hsmctl.status.timeline import Timelines

LOOKBACK = timedelta(days=1)
"""How far back events are read."""
_CALLER_WIDTH = 21
_MIN_WIDTH_FOR_RESOURCE = 100
"""Width from which the HSM or backup of an event is named."""


class RecentEvents(NamedTuple):
    """The changes and alarms, newest first."""

    cluster_id: str
    groups: Sequence[EventGroup[TimelineEvent]]
    unread: Sequence[str]
    """The sources that could not be read."""
    read_at: datetime


def read_recent_events(connection: Connection, cluster_id: str) -> Timeline:
    """Read the events as their sources report them, without merging those of one action.

    Raises HsmctlError if the cluster cannot be read.
    """
    now = connection.clock.now()
    return connection.use(Timelines).collect(cluster_id, now - LOOKBACK, now, seconds_left())


def read_recent_actions(connection: Connection, cluster: Cluster) -> RecentEvents:
    """Read the events, merged to one for each action and grouped for the Overview tab.

    Raises HsmctlError if the cluster cannot be read.
    """
    now = connection.clock.now()
    timeline = read_events(connection, cluster.cluster_id, now - LOOKBACK, now, seconds_left())
    return group_recent_events(with_cluster_name(timeline, cluster.name))


def group_recent_events(timeline: Timeline) -> RecentEvents:
    """Group repeated audit log events, such as key generation, so that they do not crowd out the others."""
    events_by_group: dict[Hashable, list[TimelineEvent]] = {}
    for position, event in enumerate(without_repeated_passes(timeline.happenings)):
        group_key: Hashable = position
        if event.source is EventSource.AUDIT and event.is_about_key and not event.failed:
            group_key = event.what
        elif event.source is EventSource.AUDIT:
            group_key = event.title, event.who
        if event.weight is not Importance.SESSION:
            # Inserting the group again moves it to the end, so the groups are ordered by their newest event.
            events_by_group[group_key] = events_by_group.pop(group_key, [])
            events_by_group[group_key].append(event)
    groups = [EventGroup(tuple(members)) for members in reversed(events_by_group.values())]
    unread = dict.fromkeys(SOURCES[failure.source] for failure in timeline.unread)
    return RecentEvents(timeline.cluster_id, groups, list(unread), timeline.until)


def event_lines(
    events: RecentEvents | HsmctlError, seen_events: Sequence[TimelineEvent], room: Size
) -> Iterator[Spans]:
    """Show the unread sources, then as many groups and events that this UI has seen as fit into `room`."""
    if isinstance(events, HsmctlError):
        yield SPACE, sign(Mark.UNREADABLE), (f" Could not read the events: {events}", TextRole.PLAIN)
        return
    seen = [EventGroup((event,)) for event in reversed(seen_events) if event.at >= events.read_at - LOOKBACK]
    groups = sorted((*seen, *events.groups[: room.height]), key=lambda group: group.members[-1].at, reverse=True)
    if events.unread:
        yield SPACE, sign(Mark.UNREADABLE), (f" Could not read {', '.join(events.unread)}; 8 shows why", TextRole.PLAIN)
    elif not groups:
        yield ((" Nothing changed in the last 24 hours", TextRole.MUTED),)
    times = [clock_time(events.read_at, group.members[-1].at) for group in groups[: room.height]]
    time_width = max(map(len, times), default=0)
    for group, time in zip(groups, times, strict=False):
        event = group.members[-1]
        what = _group_text(group, names_resource=room.width >= _MIN_WIDTH_FOR_RESOURCE).replace(
            events.cluster_id, "this cluster"
        )
        right: Spans = ()
        if who := _caller_names(group):
            right = ((cut_text(who, _CALLER_WIDTH), TextRole.MUTED),)
        lead = (f" {time:>{time_width}} ", TextRole.MUTED), _event_symbol(event), SPACE
        yield align_left_and_right((*lead, *outcome_spans(what, event_mark(event))), right, room.width)


def _caller_names(group: EventGroup[TimelineEvent]) -> str:
    """Name all who have acted, or count them if that is too long; empty if one of them is unknown."""
    names = sorted(set(map(caller_name, group.members)))
    if not all(names):
        return ""
    text = ", ".join(names)
    return f"{len(names)} users" if len(names) > 1 and len(text) > _CALLER_WIDTH else text


def _event_symbol(event: TimelineEvent) -> tuple[str, TextRole]:
    if mark := event_mark(event):
        return sign(mark)
    return SPACE


def _group_text(group: EventGroup[TimelineEvent], *, names_resource: bool) -> str:
    """Return the title of a group with its count, or that of a single event with its resource."""
    event = group.members[-1]
    title = event_title(event)
    if len(group.members) > 1:
        if event.is_about_key and not event.failed:
            title = capital(opcode_title(event.what))
        return f"{title} ({len(group.members):,} times in 24 h)"
    resources = [name for name in event.on if not name.startswith("cluster-") and name not in title]
    if len(resources) == 1 and not event.change and (names_resource or event.what.endswith("Hsm")):
        return f"{title} ({resources[0]})"
    return title
