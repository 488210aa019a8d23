"""Collect what happened to a cluster: all sources are read at once, and one that fails hides no other."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each, within
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.connection import Service
from hsmctl.status.io.cloudtrail import AwsCloudTrail, CloudTrailEvents
from hsmctl.status.rules.timeline import (
    CLOUDTRAIL_DELAY,
    CloudTrailEvent,
    EventSource,
    SourceRead,
    Timeline,
    TimelineEvent,
    changes_by_others,
    is_about,
    of_journal,
    of_stream,
    of_trail,
    timeline,
)

HISTORY = timedelta(days=90)
"""How far CloudTrail's event history goes back."""

RECENT = timedelta(minutes=30)
"""How far a plan looks back for changes by others."""

_CLOUDTRAIL_SECONDS = 5.0
"""How long a plan waits for CloudTrail."""

_RECENT_EVENTS = "recent CloudTrail events"


@dataclass(frozen=True, slots=True)
class _SourceEvents:
    """What a source returned."""

    happenings: Sequence[TimelineEvent] = ()
    remark: str = ""
    """Why it is incomplete."""
    more_queries: Sequence[_SourceQuery] = ()
    """Further sources that were found; a source that has some has no events of its own."""


@dataclass(frozen=True, slots=True)
class _SourceQuery:
    """A source, and how to read it."""

    source: EventSource
    name: str
    read: Callable[[], _SourceEvents]

    def __str__(self) -> str:
        return f"{self.source} {self.name}"


class Timelines(Service):
    """The history of the clusters of one region."""

    def collect(self, cluster_id: str, since: datetime, until: datetime, seconds: float) -> Timeline:
        """The events of a cluster between two times; what is silent after `seconds` counts as not read.

        A deleted cluster has events too, but not those of its interfaces.
        """
        deadline = self.clock.monotonic() + seconds
        places = [
            _SourceQuery(EventSource.CLOUDTRAIL, "cloudhsm", lambda: self._cloudhsm_events(cluster_id, since, until)),
            _SourceQuery(EventSource.NETWORK, "interfaces", lambda: self._interface_queries(cluster_id, since, until)),
            _SourceQuery(EventSource.AUDIT, "streams", lambda: self._stream_queries(cluster_id, since, until)),
            _SourceQuery(
                EventSource.JOURNAL,
                "this machine",
                lambda: _SourceEvents([*of_journal(self.journal.records(), cluster_id)]),
            ),
        ]
        happenings: list[TimelineEvent] = []
        looked: list[SourceRead] = []
        while places:
            told = self._read(places, deadline)
            happenings += [each for one, _ in told for each in one.happenings]
            looked += [look for one, look in told if not one.more_queries]
            places = [place for one, _ in told for place in one.more_queries]
        return timeline(cluster_id, since, until, happenings, looked)

    def read_ahead(self) -> None:
        """Start the read of CloudTrail that `warned` needs, which is the same for every cluster of the region."""
        self.account.ahead(_RECENT_EVENTS, self._recent_events)

    def warned(self, plan: Plan) -> Plan:
        """Add warnings to a plan: who else changed its cluster recently, or that this is unknown.

        CloudTrail is minutes late, so this stops nothing; it informs the person who confirms the plan.
        """
        if plan.cluster_id is None or not plan.account:
            return plan
        read = partial(self._changes_by_others, plan.cluster_id)
        deadline = self.clock.monotonic() + _CLOUDTRAIL_SECONDS
        try:
            events = within(read, "CloudTrail", clock=self.clock, deadline=deadline)
            more = tuple(_warning(event, self.clock.now()) for event in events)
        except HsmctlError as error:
            more = (f"UNKNOWN whether someone else is changing this cluster: {error}",)
        return replace(plan, warnings=(*plan.warnings, *more))

    def _changes_by_others(self, cluster_id: str) -> tuple[CloudTrailEvent, ...]:
        recent = self.account.once(_RECENT_EVENTS, self._recent_events)
        return changes_by_others(recent.events, cluster_id, self.account.caller().arn)

    def _recent_events(self) -> CloudTrailEvents:
        now = self.clock.now()
        return self.use(AwsCloudTrail).of_service(now - RECENT, now)

    def _read(self, places: Sequence[_SourceQuery], deadline: float) -> list[tuple[_SourceEvents, SourceRead]]:
        told = []
        for place, outcome in each(places, lambda place: place.read(), clock=self.clock, deadline=deadline):
            if isinstance(outcome, Failed):
                told.append((_SourceEvents(), SourceRead(source=place.source, name=place.name, error=outcome.error)))
                continue
            found, remark = len(outcome.value.happenings), outcome.value.remark
            look = SourceRead(source=place.source, name=place.name, found=found, remark=remark)
            told.append((outcome.value, look))
        return told

    def _cloudhsm_events(self, cluster_id: str, since: datetime, until: datetime) -> _SourceEvents:
        recorded = self.use(AwsCloudTrail).of_service(since, until)
        found = [event for event in recorded.events if is_about(event, cluster_id, recorded.events)]
        happenings = [of_trail(event, cluster_id, EventSource.CLOUDTRAIL) for event in found]
        return _SourceEvents(happenings, self._gap_remark(recorded, since))

    def _interface_queries(self, cluster_id: str, since: datetime, until: datetime) -> _SourceEvents:
        """Find the interfaces of the cluster's HSMs and their security group, to read their events.

        Raises:
            Conflict: the cluster does not exist any more.
        """
        found = self.plane.clusters([cluster_id])
        if not found:
            raise Conflict(f"{cluster_id} is gone", "its interfaces are unknown", "hsmctl cluster list")
        names = list(_network_resources(found))
        return _SourceEvents(
            more_queries=[
                _SourceQuery(EventSource.NETWORK, name, partial(self._resource_events, name, cluster_id, since, until))
                for name in names
            ]
        )

    def _resource_events(self, name: str, cluster_id: str, since: datetime, until: datetime) -> _SourceEvents:
        recorded = self.use(AwsCloudTrail).of_resource(name, since, until)
        # CloudHSM's own events about an interface are already in the list.
        found = [event for event in recorded.events if not event.read_only and event.service != "cloudhsm"]
        happenings = [of_trail(event, cluster_id, EventSource.NETWORK) for event in found]
        return _SourceEvents(happenings, self._gap_remark(recorded, since))

    def _stream_queries(self, cluster_id: str, since: datetime, until: datetime) -> _SourceEvents:
        names = self.use(AwsAuditLog).streams(cluster_id, since)
        return _SourceEvents(
            more_queries=[
                _SourceQuery(EventSource.AUDIT, name, partial(self._stream_events, cluster_id, name, since, until))
                for name in names
            ]
        )

    def _stream_events(self, cluster_id: str, hsm_id: str, since: datetime, until: datetime) -> _SourceEvents:
        logged = self.use(AwsAuditLog).entries(cluster_id, hsm_id, since, until)
        remark = f"{logged.unreadable} events are not audit entries" if logged.unreadable else ""
        return _SourceEvents(list(of_stream(hsm_id, logged.entries, self.clock.now())), remark)

    def _gap_remark(self, recorded: CloudTrailEvents, since: datetime) -> str:
        if recorded.cut:
            return "there are too many events, the oldest are missing: choose a shorter period"
        if self.clock.now() - since > HISTORY:
            return "CloudTrail only keeps the events of 90 days"
        return ""


def _warning(event: CloudTrailEvent, now: datetime) -> str:
    minutes = int((now - event.at).total_seconds() // 60)
    tried = f", refused: {event.error}" if event.error else ""
    late = int(CLOUDTRAIL_DELAY.total_seconds() // 60)
    return f"{event.who} called {event.name} {minutes} min ago{tried} (reported by CloudTrail, up to {late} min late)"


def _network_resources(clusters: Iterable[Cluster]) -> Iterator[str]:
    for cluster in clusters:
        yield from (hsm.eni_id for hsm in cluster.hsms if hsm.eni_id)
        if cluster.security_group:
            yield cluster.security_group
