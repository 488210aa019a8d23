"""Recent events and interrupted operations of a cluster, for other screens."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta

from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from textual.geometry import Size

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import shortened
from hsmctl.change.rules.operation import Operation
from hsmctl.connection import Connection
from hsmctl.status.rules.timeline import EventSource, Importance, Timeline, TimelineEvent
from hsmctl.status.timeline import Timelines
from hsmctl.status.unfinished import UnfinishedWorkFinder

BACK = timedelta(days=1)
SECONDS = 20.0
"""Time limit for the sources, in seconds."""
SHOWN = 5
"""Number of events shown; the timeline has all."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecentEvents:
    """What was found."""

    interrupted: tuple[Operation, ...]
    timeline: Timeline | HsmctlError


def read_recent_events(connection: Connection, cluster_id: str, runs: Sequence[RunningChange]) -> RecentEvents:
    """Read both, on a thread.

    Raises:
        HsmctlError: the journal cannot be read.
    """
    now = connection.clock.now()
    unfinished = interrupted_operations(connection, cluster_id, runs)
    try:
        timeline = connection.use(Timelines).collect(cluster_id, now - BACK, now, SECONDS)
    except HsmctlError as error:
        return RecentEvents(interrupted=unfinished, timeline=error)
    return RecentEvents(interrupted=unfinished, timeline=timeline)


def interrupted_operations(
    connection: Connection, cluster_id: str, runs: Sequence[RunningChange]
) -> tuple[Operation, ...]:
    """Return the cluster's operations that are neither finished nor running."""
    running = {run.operation_id for run in runs if run.running}
    return tuple(
        each
        for each in connection.use(UnfinishedWorkFinder).interrupted()
        if each.target == cluster_id and each.operation_id not in running
    )


def interruption_lines(operations: Sequence[Operation], width: int) -> Iterator[Spans]:
    """Show interrupted operations and how to continue."""
    for operation in operations:
        says = f"{operation.plan.title} was interrupted; x shows it, :resume continues it"
        yield from note_lines(sign(Mark.ATTENTION), says, width)


def event_lines(timeline: Timeline | HsmctlError, cluster_id: str, room: Size) -> Iterator[Spans]:
    """Show the newest events, and the sources that could not be read."""
    if isinstance(timeline, HsmctlError):
        yield from note_lines(sign(Mark.UNREADABLE), f"recent events are UNKNOWN: {timeline}", room.width)
        return
    kept = [each for each in timeline.happenings if _matters(each)]
    shown = list(reversed(kept[-max(SHOWN, room.height // 3) :]))
    if shown:
        yield (" EVENTS of the last 24 h", TextRole.STRONG), ("   t shows all", TextRole.MUTED)
    who = max((len(_who(each)) for each in shown), default=0)
    for each in shown:
        mark = Mark.BAD if each.failed else Mark.ATTENTION if each.weight is Importance.ALARM else Mark.REPORTED
        about = [name for name in each.on if name != cluster_id and name not in each.says]
        yield (
            (" ", TextRole.PLAIN),
            sign(mark),
            (f" {each.at:%m-%d %H:%M}  {_who(each):<{who}}  ", TextRole.MUTED),
            (each.says.replace(cluster_id, "this cluster"), TextRole.PLAIN),
            ("".join(f"  {shortened(name, 20)}" for name in about[:2]), TextRole.MUTED),
        )
    for source in timeline.unread:
        why = source.error or source.remark
        yield from note_lines(
            sign(Mark.UNREADABLE), f"events UNKNOWN: {source.source} ({source.name}): {why}", room.width
        )


def _who(event: TimelineEvent) -> str:
    return event.who.rpartition("/")[2]


def _matters(event: TimelineEvent) -> bool:
    """Return whether to show the event here: from audit logs only alarms, from other sources all changes."""
    return event.weight is Importance.ALARM or (
        event.weight is Importance.CHANGE and event.source is not EventSource.AUDIT
    )
