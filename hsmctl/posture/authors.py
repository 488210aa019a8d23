"""Finds out who made the changes between two snapshots, from the timeline of each cluster."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from hsmctl.base.errors import HsmctlError
from hsmctl.posture.rules.snapshot import EstateKind
from hsmctl.posture.rules.snapshot_change import ChangeWord, EstateChange
from hsmctl.status.io.cloudtrail import AwsCloudTrail
from hsmctl.status.rules.timeline import TimelineEvent
from hsmctl.status.timeline import HISTORY, Timelines

_SECONDS = 20.0
_MOST_PRINCIPALS = 20
"""Each takes a request, and CloudTrail allows two a second."""


def authors(
    changes: Sequence[EstateChange],
    clusters: Iterable[str],
    timeline: Timelines,
    since: datetime,
    until: datetime,
) -> tuple[Mapping[str, str], tuple[str, ...]]:
    """Who changed each object, by its name, and why this is unknown for a cluster."""
    events: list[TimelineEvent] = []
    unread: list[str] = []
    since = max(since, until - HISTORY)
    for cluster_id in clusters:
        try:
            found = timeline.collect(cluster_id, since, until, _SECONDS)
        except HsmctlError as error:
            unread.append(f"timeline of {cluster_id}: {error}")
            continue
        events += found.happenings
        unread += [f"timeline of {cluster_id}, {each.name}: {each.error or each.remark}" for each in found.unread]
    latest = sorted((each for each in events if not each.failed), key=lambda each: each.at, reverse=True)
    known = {change.name: _joined(each.who for each in latest if _is_about(each, change)) for change in changes}
    return known, tuple(unread)


def _is_about(event: TimelineEvent, change: EstateChange) -> bool:
    """Whether the event names the object itself; that it happened at the same time would prove nothing."""
    if change.kind == EstateKind.NETWORK_RULE:
        verb = "Authorize" if change.word is ChangeWord.ADDED else "Revoke"
        return change.name.split()[0] in event.on and event.what.startswith((verb, "Modify"))
    return change.name in event.on or change.name in event.says.replace(",", " ").split()


def iam_authors(
    changes: Sequence[EstateChange], trail: AwsCloudTrail, since: datetime, until: datetime
) -> tuple[Mapping[str, str], tuple[str, ...]]:
    """The same for users and roles of IAM. A change of a group or a managed policy does not name them."""
    known: dict[str, str] = {}
    for name in [change.name for change in changes if change.kind == EstateKind.PRINCIPAL][:_MOST_PRINCIPALS]:
        try:
            events = trail.of_resource(name.partition("/")[2], max(since, until - HISTORY), until).events
        except HsmctlError as error:
            return known, (f"events of IAM: {error}",)
        known[name] = _joined(
            each.who for each in events if each.service == "iam" and not (each.error or each.read_only)
        )
    return known, ()


def _joined(callers: Iterable[str]) -> str:
    """All who changed an object: which of them made a certain change is not known."""
    return " or ".join(dict.fromkeys(filter(None, callers)))
