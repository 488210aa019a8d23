"""Finds out who made the changes that `posture diff` has found between two snapshots.

Somebody counts as an author only if their event names the changed object, has succeeded, and is among those that
`rules/snapshot_kinds.py` declares for this change.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from hsmctl.access.actions import AccessAction
from hsmctl.access.password_proofs import SETTING_ACTIONS
from hsmctl.access.user_inputs import UserInputs
from hsmctl.base.errors import HsmctlError
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.operation import StepRecord, operations
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.posture.io.iam import iam_trail
from hsmctl.posture.rules.snapshot import PostureSnapshot
from hsmctl.posture.rules.snapshot_change import AuthorSearch, SnapshotChange, author_searches
from hsmctl.status.rules.timeline import EventSource
from hsmctl.status.timeline import HISTORY, Timelines

_MOST_LOOKUPS = 20
"""The most resources of one service that are looked up. Each takes a request, and CloudTrail allows two a second."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _AuthoredEvent:
    """A successful event of any source."""

    name: str
    who: str
    target: str
    """The cluster or backup that it has changed, or the resource by which it was looked up."""
    resources: tuple[str, ...] = ()

    def fits(self, search: AuthorSearch) -> bool:
        """Return whether it can have made the change."""
        if self.name not in search.events:
            return False
        if self.target == search.scope:
            return search.resource in ("", *self.resources)
        return self.target == search.resource


class ChangeAuthors(Service):
    """Reads the journal, the timelines of clusters, and CloudTrail's events of single resources."""

    def find(
        self, changes: Sequence[SnapshotChange], before: PostureSnapshot, after: PostureSnapshot
    ) -> tuple[tuple[SnapshotChange, ...], tuple[str, ...]]:
        """Return the changes with their authors, and a line for each source that could not be read.

        The search covers the time between the snapshots, but at most the 90 days of CloudTrail's history.
        """
        since = max(before.at, after.at - HISTORY)
        searches = author_searches(changes, before, after)
        unread: list[str] = []
        sources = {"journal": self._journal_events(since, after.at)}
        for search in searches:
            if search.events and search.service:
                resources = [other.resource for other in searches if other.service == search.service]
                sources[f"events of {search.service}"] = self._resource_events(
                    search.service, list(dict.fromkeys(resources)), since, after.at, unread
                )
            elif search.events:
                sources[f"timeline of {search.scope}"] = self._cluster_events(search.scope, since, after.at, unread)
        events: list[_AuthoredEvent] = []
        for name, source in sources.items():
            try:
                events.extend(source)
            except HsmctlError as error:
                unread.append(f"{name}: {error}")
        attributed = (
            replace(change, who=_join_authors([event.who for event in events if event.fits(search)]))
            for change, search in zip(changes, searches, strict=True)
        )
        return tuple(attributed), tuple(unread)

    def _journal_events(self, since: datetime, until: datetime) -> Iterator[_AuthoredEvent]:
        """Yield the finished steps, latest first. They are known at once, whereas AWS's logs are minutes late."""
        records = list(self.journal.records(since))
        steps = {
            (operation.operation_id, step.number): (operation, step)
            for operation in operations(records)
            for step in operation.steps
        }
        for record in reversed(records):
            key = (record.get("operation"), record.get("number"))
            if record["kind"] != "step-done" or key not in steps:
                continue
            if since <= datetime.fromisoformat(str(record["at"])) <= until:
                operation, step = steps[key]
                person = str(record.get("sudo_user") or record.get("os_user") or "")
                who = " as ".join(filter(None, (person, operation.caller)))
                yield _AuthoredEvent(name=step.step.action, who=who, target=operation.target, resources=_named_by(step))

    def _cluster_events(
        self, cluster_id: str, since: datetime, until: datetime, unread: list[str]
    ) -> Iterator[_AuthoredEvent]:
        """Yield the events of a cluster's timeline, latest first, and add its gaps to `unread`."""
        timeline = self.use(Timelines).collect(cluster_id, since, until, seconds_left())
        unread.extend(f"timeline of {cluster_id}, {gap.name}: {gap.error or gap.remark}" for gap in timeline.unread)
        for event in reversed(timeline.happenings):
            resources = (event.subject,) if event.source is EventSource.AUDIT else event.on
            if not event.failed:
                yield _AuthoredEvent(name=event.what, who=event.who, target=cluster_id, resources=resources)

    def _resource_events(
        self, service: str, resources: Sequence[str], since: datetime, until: datetime, unread: list[str]
    ) -> Iterator[_AuthoredEvent]:
        """Yield a service's events about these resources, and add what was left out to `unread`."""
        trail = self.use(iam_trail) if service == "iam" else self.use(AwsCloudTrail)
        if len(resources) > _MOST_LOOKUPS:
            unread.append(f"events of {service}: only {_MOST_LOOKUPS} of {len(resources)} resources were looked up")
        for resource in resources[:_MOST_LOOKUPS]:
            lookup = trail.resource_events(resource, since, until)
            if lookup.cut:
                unread.append(f"events of {resource}: there are too many, so the oldest were not read")
            for event in lookup.events:
                if event.service == service and not event.error:
                    yield _AuthoredEvent(name=event.name, who=event.who, target=resource)


def _named_by(record: StepRecord) -> tuple[str, ...]:
    """Return the names of what a step may have changed. The admin who changes another user is not among them."""
    step = record.step
    if step.action == AccessAction.REGISTER_APPROVER:
        return (AdminAccess.of(step.inputs).admin,)
    if step.action in (*SETTING_ACTIONS, AccessAction.DELETE_USER, ClusterAction.CREATE_ADMIN):
        return (UserInputs.of(step.inputs).name,)
    return (*step.inputs.values(), *record.found.values())


def _join_authors(authors: Sequence[str]) -> str:
    """Join all who can have made a change with "or". The journal's "PERSON as ARN" stands for CloudTrail's ARN too."""
    with_person = {author.partition(" as ")[2] for author in authors}
    return " or ".join(dict.fromkeys(author for author in authors if author and author not in with_person))
