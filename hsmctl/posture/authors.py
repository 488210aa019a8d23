"""Finds out who made the changes that `posture diff` has found between two snapshots.

This module searches each cluster's timeline, which merges CloudTrail and the audit logs, and CloudTrail's events of
IAM. Somebody counts as an author only if their event names the changed object.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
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
"""The most IAM users and roles that are looked up. Each takes a request, and CloudTrail allows two a second."""


class ChangeAuthors(Service):
    """Reads the timelines of clusters and the events of IAM."""

    def find(
        self, changes: Sequence[SnapshotChange], before: PostureSnapshot, after: PostureSnapshot
    ) -> tuple[tuple[SnapshotChange, ...], tuple[str, ...]]:
        """Return the changes with their authors, and a line for each source that could not be read.

        The search covers the time between the snapshots `before` and `after`, but at most the 90 days of CloudTrail's
        history. An author that was not found is an empty text.
        """
        since = max(before.at, after.at - HISTORY)
        clusters = dict.fromkeys(change.scope for change in changes if change.scope != after.account)
        events, unread = self._read_events(clusters, since, after.at)
        iam_authors, unread_iam = self._find_iam_authors(changes, since, after.at)
        attributed = []
        for change in changes:
            # An object of the account, such as a key store, can be in the timeline of any cluster.
            candidates = (event for cluster_id, event in events if change.scope in (cluster_id, after.account))
            who = _join_callers(event.who for event in candidates if _is_about(event, change))
            attributed.append(replace(change, who=iam_authors.get(change.name, who)))
        return tuple(attributed), (*unread, *unread_iam)

    def _read_events(
        self, clusters: Iterable[str], since: datetime, until: datetime
    ) -> tuple[list[tuple[str, TimelineEvent]], list[str]]:
        """Return the successful events with their clusters, latest first, and the sources that could not be read."""
        events: list[tuple[str, TimelineEvent]] = []
        unread: list[str] = []
        for cluster_id in clusters:
            try:
                timeline = self.use(Timelines).collect(cluster_id, since, until, seconds_left())
            except HsmctlError as error:
                unread.append(f"timeline of {cluster_id}: {error}")
                continue
            events += [(cluster_id, event) for event in timeline.happenings if not event.failed]
            unread += [
                f"timeline of {cluster_id}, {source.name}: {source.error or source.remark}"
                for source in timeline.unread
            ]
        return sorted(events, key=lambda entry: entry[1].at, reverse=True), unread

    def _find_iam_authors(
        self, changes: Sequence[SnapshotChange], since: datetime, until: datetime
    ) -> tuple[Mapping[str, str], tuple[str, ...]]:
        """Return the authors of changes to IAM users and roles by name, and the error that ended the search, if any.

        An event that changes a group or a managed policy does not name the affected users and roles, so its author is
        not found.
        """
        authors: dict[str, str] = {}
        for name in [change.name for change in changes if change.kind == ObjectKind.PRINCIPAL][:_MOST_PRINCIPALS]:
            try:
                # The name has the form user/NAME or role/NAME, and CloudTrail knows only NAME.
                events = self.use(iam_trail).resource_events(name.partition("/")[2], since, until).events
            except HsmctlError as error:
                return authors, (f"events of IAM: {error}",)
            authors[name] = _join_callers(
                event.who for event in events if event.service == "iam" and not (event.error or event.read_only)
            )
        return authors, ()


def _is_about(event: TimelineEvent, change: SnapshotChange) -> bool:
    """Return whether the event names the changed object. That both happened at once would prove nothing.

    A network rule is named `GROUP DIRECTION PORTS PEER`. For it, the event must be about that security group, and must
    modify rules, or authorize an added one, or revoke a removed one.
    """
    if change.kind == ObjectKind.NETWORK_RULE:
        verb = "Authorize" if change.word is ChangeWord.ADDED else "Revoke"
        return change.name.split()[0] in event.on and event.what.startswith((verb, "Modify"))
    return change.name in event.on or change.name in event.says.replace(",", " ").split()


def _join_callers(callers: Iterable[str]) -> str:
    """Join all who changed an object with "or", because it is not known which of them made a certain change."""
    return " or ".join(dict.fromkeys(filter(None, callers)))
