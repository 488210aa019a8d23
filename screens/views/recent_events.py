"""The events of a cluster's last day, for the overview."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.events import SOURCES, event_mark, event_title, read_events
from hsmctl.screens.widgets.column import apart, fit_spans
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, sign
from textual.geometry import Size

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.connection import Connection
from hsmctl.status.rules.event_groups import folded
from hsmctl.status.rules.timeline import Importance, Timeline, TimelineEvent

BACK = timedelta(days=1)
SECONDS = 20.0
"""Time limit for the sources, in seconds."""
_WHO = 12


def read_recent_events(connection: Connection, cluster_id: str) -> Timeline:
    """Read them, on a thread.

    Raises:
        HsmctlError: the cluster cannot be read.
    """
    now = connection.clock.now()
    return read_events(connection, cluster_id, now - BACK, now, SECONDS)


def event_lines(timeline: Timeline | HsmctlError, cluster_id: str, room: Size) -> Iterator[Spans]:
    """Show the sources that could not be read, then the newest changes and alarms."""
    if isinstance(timeline, HsmctlError):
        yield SPACE, sign(Mark.UNREADABLE), (f" Could not read the events: {timeline}", TextRole.PLAIN)
        return
    if unread := dict.fromkeys(SOURCES[gap.source] for gap in timeline.unread):
        yield SPACE, sign(Mark.UNREADABLE), (f" Could not read {', '.join(unread)}; 8 shows why", TextRole.PLAIN)
    shown = list(folded(filter(_matters, timeline.happenings)))
    if not shown and not unread:
        yield ((" Nothing changed in the last 24 hours", TextRole.MUTED),)
    for group in reversed(shown[-max(1, room.height) :]):
        event = group.members[-1]
        times = len(group.members)
        if times > 1 and not event.failed:
            what = f"{capital(group.kind)} ({times:,} times)"
        else:
            what = _what(event, cluster_id)
        left = (f" {event.at:%H:%M} ", TextRole.MUTED), _sign(event), (f" {what}", TextRole.PLAIN)
        who = fit_spans(((event.who.rpartition("/")[2], TextRole.PLAIN),), _WHO)
        yield apart(left, (*who, (f" {SOURCES[event.source]:<10}", TextRole.MUTED)), room.width)


def _matters(event: TimelineEvent) -> bool:
    """Whether it is an alarm, or a change that no other event tells: not a step, nor an HSM's own interface."""
    part = event.what in ("step-done", "CreateNetworkInterface")
    return event.weight is Importance.ALARM or (event.weight is Importance.CHANGE and not part)


def _sign(event: TimelineEvent) -> tuple[str, TextRole]:
    if mark := event_mark(event):
        return sign(mark)
    return SPACE


def _what(event: TimelineEvent, cluster_id: str) -> str:
    about = [name for name in event.on if name != cluster_id and name not in event.says]
    title = event_title(event).replace(cluster_id, "this cluster")
    if len(about) == 1:
        return f"{title}  {about[0]}"
    return title
