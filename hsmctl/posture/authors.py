"""Finds out who made the changes between two snapshots, from the timeline of each cluster."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from hsmctl.base.errors import HsmctlError
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Service
from hsmctl.posture.io.iam import iam_trail
from hsmctl.posture.rules.snapshot import ObjectKind, PostureSnapshot
from hsmctl.posture.rules.snapshot_change import ChangeWord, SnapshotChange
from hsmctl.status.rules.timeline import TimelineEvent
from hsmctl.status.timeline import HISTORY, Timelines

_MOST_PRINCIPALS = 20
"""Each takes a request, and CloudTrail allows two a second."""


class ChangeAuthors(Service):
    """Reads the timelines of clusters and the events of IAM."""

    def find(
        self, changes: Sequence[SnapshotChange], before: PostureSnapshot, after: PostureSnapshot
    ) -> tuple[Mapping[str, str], tuple[str, ...]]:
        """Who changed each object, by its name, and what could not be read to find it out."""
        since = max(before.at, after.at - HISTORY)
        clusters = dict.fromkeys(each.scope for each in changes if each.scope != after.account)
        events, unread = self._events(clusters, since, after.at)
        known = {change.name: _joined(each.who for each in events if _is_about(each, change)) for change in changes}
        in_iam, unread_iam = self._in_iam(changes, since, after.at)
        return {**known, **in_iam}, (*unread, *unread_iam)

    def _events(
        self, clusters: Iterable[str], since: datetime, until: datetime
    ) -> tuple[list[TimelineEvent], list[str]]:
        """What succeeded in these clusters, latest first, and what could not be read."""
        events: list[TimelineEvent] = []
        unread: list[str] = []
        for cluster_id in clusters:
            try:
                found = self.use(Timelines).collect(cluster_id, since, until, seconds_left())
            except HsmctlError as error:
                unread.append(f"timeline of {cluster_id}: {error}")
                continue
            events += found.happenings
            unread += [f"timeline of {cluster_id}, {each.name}: {each.error or each.remark}" for each in found.unread]
        return sorted((each for each in events if not each.failed), key=lambda each: each.at, reverse=True), unread

    def _in_iam(
        self, changes: Sequence[SnapshotChange], since: datetime, until: datetime
    ) -> tuple[Mapping[str, str], tuple[str, ...]]:
        """Who changed users and roles. A change of a group or a managed policy does not name them."""
        known: dict[str, str] = {}
        for name in [change.name for change in changes if change.kind == ObjectKind.PRINCIPAL][:_MOST_PRINCIPALS]:
            try:
                events = self.use(iam_trail).of_resource(name.partition("/")[2], since, until).events
            except HsmctlError as error:
                return known, (f"events of IAM: {error}",)
            known[name] = _joined(
                each.who for each in events if each.service == "iam" and not (each.error or each.read_only)
            )
        return known, ()


def _is_about(event: TimelineEvent, change: SnapshotChange) -> bool:
    """Whether the event names the object itself; that it happened at the same time would prove nothing."""
    if change.kind == ObjectKind.NETWORK_RULE:
        verb = "Authorize" if change.word is ChangeWord.ADDED else "Revoke"
        return change.name.split()[0] in event.on and event.what.startswith((verb, "Modify"))
    return change.name in event.on or change.name in event.says.replace(",", " ").split()


def _joined(callers: Iterable[str]) -> str:
    """All who changed an object: which of them made a certain change is not known."""
    return " or ".join(dict.fromkeys(filter(None, callers)))
