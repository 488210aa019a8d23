"""Collects the events of a cluster from all sources, for `hsmctl timeline` and the terminal UI.

The sources are CloudTrail (the cluster, its network interfaces and its security group), each HSM's audit log, and
hsmctl's journal. They are read in parallel, and one that fails hides no other. Some are found only in a first round:
listing the log streams, for example, yields a query for each HSM. `rules/timeline.py` converts and merges the events.

The service also warns, in a plan, if somebody else has recently changed the same cluster.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out, run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.audit_logs import LARGE_LOG, MEDIUM_LOG, AuditLogs, LogRequest, reading_deadline
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail, CloudTrailEvents
from hsmctl.cluster.rules.cloudtrail_event import UNKNOWN_ACTIVITY, CloudTrailEvent
from hsmctl.cluster.rules.log_search import FAILURES
from hsmctl.cluster.successors import Successors
from hsmctl.connection import Service
from hsmctl.status.rules.event_labels import with_labels
from hsmctl.status.rules.timeline import (
    CLOUDTRAIL_DELAY,
    EventSource,
    Importance,
    SourceRead,
    Timeline,
    TimelineEvent,
    audit_log_events,
    build_timeline,
    changes_by_others,
    convert_trail_event,
    is_about_cluster,
    journal_events,
    log_note,
    log_remark,
    replacement_events,
)
from hsmctl.sync.listing.key_labels import KeyLabelCache

HISTORY = timedelta(days=90)
"""How far CloudTrail's event history goes back."""

RECENT = timedelta(minutes=30)
"""How far a plan looks back for changes by others."""


_RECENT_EVENTS = "recent CloudTrail events"


@dataclass(frozen=True, slots=True)
class _Scope:
    """What a timeline is asked for: the cluster, the period, the least importance, and the monotonic deadline."""

    cluster_id: str
    since: datetime
    until: datetime
    wanted: Importance
    deadline: float


@dataclass(frozen=True, slots=True)
class _SourceEvents:
    """What a source returned."""

    events: Sequence[TimelineEvent] = ()
    remark: str = ""
    """Why it is incomplete."""
    error: HsmctlError | None = None
    """What ended the reading early."""
    note: str = ""
    """What was left out of a large audit log without making it incomplete."""
    has_all_alarms: bool = False
    """Whether an audit log has every deletion and failure, even if it lacks other events."""
    more_queries: Sequence[_SourceQuery] = ()
    """The sources that this one has discovered, to read in the next round. It then has no events of its own."""


@dataclass(frozen=True, slots=True)
class _SourceQuery:
    """A source, and how to read it."""

    source: EventSource
    name: str
    read: Callable[[_Scope], _SourceEvents]

    def __str__(self) -> str:
        return f"{self.source} {self.name}"


class Timelines(Service):
    """The history of the clusters of one region."""

    def collect(
        self,
        cluster_id: str,
        since: datetime,
        until: datetime,
        seconds: float,
        *,
        wanted: Importance = Importance.ALARM,
    ) -> Timeline:
        """Return the events of a cluster between two times.

        To save time, the likely queries of the second round are started at once in the background; `_run_queries` later
        finds their results under the same key, `(scope, str(query))`.

        A deleted cluster has events too, but not those of its network interfaces.

        Args:
            seconds: The time limit; a source that has not answered by then is listed as not read.
            wanted: The least importance that is needed: ALARM (deletions, failures and opened access), CHANGE (other
                changes too) or SESSION (also logins and session keys). Of a large audit log, less important events may
                be left out.
        """
        deadline = self.clock.monotonic() + seconds
        scope = _Scope(cluster_id, since, until, wanted, deadline)
        self.account.prefetch(scope, partial(self._start_hsm_sources, scope))
        queries = [
            _SourceQuery(EventSource.CLOUDTRAIL, "cloudhsm", self._cloudhsm_events),
            _SourceQuery(EventSource.NETWORK, "interfaces", self._discover_network_sources),
            _SourceQuery(EventSource.AUDIT, "streams", self._discover_log_streams),
            _SourceQuery(EventSource.JOURNAL, "this machine", self._journal_events),
        ]
        events: list[TimelineEvent] = []
        sources: list[SourceRead] = []
        while queries:
            answers = self._run_queries(queries, scope, deadline)
            events += [event for answer, _ in answers for event in answer.events]
            sources += [source for answer, source in answers if not answer.more_queries]
            queries = [query for answer, _ in answers for query in answer.more_queries]
        return build_timeline(
            cluster_id, since, until, with_labels(events, self.use(KeyLabelCache).recall(cluster_id)), sources
        )

    def read_ahead(self) -> None:
        """Start to read the recent changes that `add_activity_warnings` needs."""
        self.account.prefetch(_RECENT_EVENTS, self._recent_events)

    def add_activity_warnings(self, plan: Plan) -> Plan:
        """Add warnings to a plan: who else changed its cluster recently, or that this is unknown.

        CloudTrail is minutes late, so this stops nothing; it informs the person who confirms the plan.
        """
        if plan.cluster_id is None or not plan.account:
            return plan
        read = partial(self._changes_by_others, plan.cluster_id)
        deadline = deadline_for_extras(self.clock)
        try:
            events = run_within(read, "CloudTrail", clock=self.clock, deadline=deadline)
            warnings = tuple(_activity_warning(event, self.clock.now()) for event in events)
        except HsmctlError as error:
            warnings = (f"{UNKNOWN_ACTIVITY}: {error}",)
        return replace(plan, warnings=(*plan.warnings, *warnings))

    def _changes_by_others(self, cluster_id: str) -> tuple[CloudTrailEvent, ...]:
        recent = self.account.read_once(_RECENT_EVENTS, self._recent_events)
        return changes_by_others(recent.events, cluster_id, self.account.caller().arn)

    def _recent_events(self) -> CloudTrailEvents:
        now = self.clock.now()
        return self.use(AwsCloudTrail).cloudhsm_changes(now - RECENT, now)

    def _start_hsm_sources(self, scope: _Scope) -> None:
        """Start to read the interfaces and logs of the present HSMs, without waiting for the list of log streams."""
        for cluster in self.account.describe_clusters([scope.cluster_id]):
            for query in (*self._network_queries(cluster), *(self._stream_query(hsm.hsm_id) for hsm in cluster.hsms)):
                self.account.prefetch((scope, str(query)), partial(query.read, scope))

    def _run_queries(
        self, queries: Sequence[_SourceQuery], scope: _Scope, deadline: float
    ) -> list[tuple[_SourceEvents, SourceRead]]:
        """Run one round of queries in parallel, and return the events and the state of each source, in order."""

        def read(query: _SourceQuery) -> _SourceEvents:
            return self.account.read_once((scope, str(query)), partial(query.read, scope))

        arrivals = fan_out(queries, read, clock=self.clock, deadline=deadline)
        answers = []
        for query, outcome in sorted(arrivals, key=lambda arrival: queries.index(arrival[0])):
            answer = _SourceEvents(error=outcome.error) if isinstance(outcome, Failed) else outcome.value
            source = SourceRead(
                source=query.source,
                name=query.name,
                found=len(answer.events),
                remark=answer.remark,
                error=answer.error,
                note=answer.note,
                has_all_alarms=answer.has_all_alarms,
            )
            answers.append((answer, source))
        return answers

    def _journal_events(self, scope: _Scope) -> _SourceEvents:
        records = self.journal.records(scope.since)
        events = [*journal_events(records, scope.cluster_id, self.connection.operations.running_by)]
        with suppress(HsmctlError):  # the query about the interfaces reports it
            for cluster in self.account.describe_clusters([scope.cluster_id]):
                events += replacement_events(self.use(Successors).roster(cluster), scope.until)
        return _SourceEvents(events)

    def _cloudhsm_events(self, scope: _Scope) -> _SourceEvents:
        recorded = self.use(AwsCloudTrail).cloudhsm_changes(scope.since, scope.until)
        about_cluster = [
            event for event in recorded.events if is_about_cluster(event, scope.cluster_id, recorded.events)
        ]
        events = [convert_trail_event(event, scope.cluster_id, EventSource.CLOUDTRAIL) for event in about_cluster]
        return _SourceEvents(events, self._gap_remark(recorded, scope.since))

    def _discover_network_sources(self, scope: _Scope) -> _SourceEvents:
        clusters = self.account.describe_clusters([scope.cluster_id])
        if not clusters:
            raise Conflict(
                f"{scope.cluster_id} no longer exists",
                "its network interfaces are unknown",
                Command("cluster list", cluster=None),
            )
        return _SourceEvents(more_queries=self._network_queries(clusters[0]))

    def _network_queries(self, cluster: Cluster) -> list[_SourceQuery]:
        """Return a query for the network interface of each HSM, and one for the cluster's security group."""
        names = (*(hsm.eni_id for hsm in cluster.hsms), cluster.security_group)
        return [_SourceQuery(EventSource.NETWORK, name, partial(self._resource_events, name)) for name in names if name]

    def _resource_events(self, name: str, scope: _Scope) -> _SourceEvents:
        recorded = self.use(AwsCloudTrail).resource_events(name, scope.since, scope.until)
        # CloudHSM's own events about an interface are already in the list.
        changes = [event for event in recorded.events if not event.read_only and event.service != "cloudhsm"]
        events = [convert_trail_event(event, scope.cluster_id, EventSource.NETWORK) for event in changes]
        return _SourceEvents(events, self._gap_remark(recorded, scope.since))

    def _discover_log_streams(self, scope: _Scope) -> _SourceEvents:
        names = self.use(AwsAuditLog).streams(scope.cluster_id, scope.since)
        return _SourceEvents(more_queries=[self._stream_query(name) for name in names])

    def _stream_query(self, hsm_id: str) -> _SourceQuery:
        return _SourceQuery(EventSource.AUDIT, hsm_id, partial(self._stream_events, hsm_id))

    def _stream_events(self, hsm_id: str, scope: _Scope) -> _SourceEvents:
        """Read the audit log of one HSM, and convert its entries to events.

        A log with at most `whole_up_to` entries in the period is read whole; that limit is higher if sessions are
        wanted. Of a larger log, older entries with frequent opcodes are left out, but failures are searched for.
        """
        request = LogRequest(
            cluster_id=scope.cluster_id,
            since=scope.since,
            until=scope.until,
            whole_up_to=LARGE_LOG if scope.wanted is Importance.SESSION else MEDIUM_LOG,
            searches=(FAILURES,),
            names_actors=True,
        )
        log = self.use(AuditLogs).read(request, [hsm_id], reading_deadline(scope.deadline, self.clock))[hsm_id]
        events = audit_log_events(hsm_id, log.entries, self.clock.now(), has_other_hsms=self._has_several_hsms(scope))
        has_all_alarms = not log_remark(log, Importance.ALARM)
        return _SourceEvents(list(events), log_remark(log, scope.wanted), log.error, log_note(log), has_all_alarms)

    def _has_several_hsms(self, scope: _Scope) -> bool:
        """Return whether the cluster has several active HSMs, which is needed to recognize session keys in a log."""
        try:
            return any(len(cluster.active_hsms) > 1 for cluster in self.account.describe_clusters([scope.cluster_id]))
        except HsmctlError:  # the query about the interfaces reports it
            return False

    def _gap_remark(self, recorded: CloudTrailEvents, since: datetime) -> str:
        """Return why a result of CloudTrail is incomplete; empty if it is complete."""
        if recorded.cut:
            return "too many events, so the oldest are not shown; choose a shorter period"
        if self.clock.now() - since > HISTORY:
            return "CloudTrail keeps events for 90 days only"
        return ""


def _activity_warning(event: CloudTrailEvent, now: datetime) -> str:
    minutes = int((now - event.at).total_seconds() // 60)
    call = f"{event.who} called {event.name} {minutes} min ago"
    if event.error:
        call += f", refused: {event.error}"
    lag_minutes = int(CLOUDTRAIL_DELAY.total_seconds() // 60)
    return f"{call} (from CloudTrail, which can lag {lag_minutes} min)"
