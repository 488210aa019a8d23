"""What happened to a cluster: events of AWS, the HSMs, the network and hsmctl in one list.

Every event names its source. A source that could not be read is listed too, because a missing event there means
nothing. CloudTrail is late by minutes (user guide: within about five, up to fifteen); audit logs may be late too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any

from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Grade
from hsmctl.change.rules.operation import operations
from hsmctl.change.rules.plan import Effect
from hsmctl.cluster.rules.audit_log import ALARMING, OPCODES, SESSIONS, SUCCESS, AuditEntry, MissingEntries, gaps

CLOUDTRAIL_DELAY = timedelta(minutes=15)
"""How long an event may take to appear in CloudTrail."""

SAME_EVENT_SPAN = timedelta(seconds=5)
"""HSMs that log the same entry within this time log one event: all HSMs of a cluster log a login."""

GAP = "gap"
"""Name of the event for missing entries of an audit log."""

_ALARMING_OPERATIONS = frozenset(
    {"DeleteHsm", "DeleteCluster", "DeleteBackup", "PutResourcePolicy", "DeleteNetworkInterface"}
)
"""AWS operations that are always an alarm."""


_SERVICE_EVENTS = {
    "DeleteBackup": "the retention policy deleted a backup",
    "BackupDeletedPermanently": "a backup was deleted permanently",
    "MigrationStart": "HSM type migration started",
    "MigrationEnd": "HSM type migration finished",
    "RollbackStart": "HSM type rollback started",
    "RollbackEnd": "HSM type rollback finished",
}
"""Events that CloudHSM writes about its own work (user guide, get-api-logs)."""


class EventSource(StrEnum):
    """Where an event comes from."""

    CLOUDTRAIL = "cloudtrail"
    NETWORK = "network"
    """CloudTrail events about interfaces and security groups."""
    AUDIT = "audit log"
    JOURNAL = "journal"
    """What hsmctl did on this machine."""


class Importance(StrEnum):
    """How important an event is when you look for a cause."""

    ALARM = "alarm"
    """It deletes something, opens access, or failed."""
    CHANGE = "change"
    SESSION = "session"
    """A login or logout."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudTrailEvent:
    """A CloudTrail event."""

    event_id: str
    at: datetime
    name: str
    """The operation."""
    service: str
    """cloudhsm, ec2, ..."""
    who: str
    """The caller's ARN, or its name if the record has no ARN."""
    by_service: bool = False
    """Whether it is an event of the service itself, which nobody called."""
    invoked_by: str = ""
    """The AWS service that made the call on its own."""
    address: str = ""
    agent: str = ""
    error: str = ""
    """Why it was refused."""
    read_only: bool = False
    mentions: frozenset[str] = frozenset()
    """The ids of resources in its record."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineEvent:
    """One event of the timeline."""

    at: datetime
    source: EventSource
    what: str
    """The operation, opcode or kind of record."""
    says: str
    who: str
    on: tuple[str, ...]
    """The HSMs, interfaces or clusters it is about."""
    weight: Importance = Importance.CHANGE
    failed: str = ""
    """Why it did not succeed."""
    grade: Grade = Grade.REPORTED
    address: str = ""
    """IP address of the caller."""
    reference: str = ""
    """How to find it at its source: event id, sequence number, operation id."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceRead:
    """One source that was read."""

    source: EventSource
    name: str
    """The service, the log stream, the interface."""
    found: int = 0
    error: HsmctlError | None = None
    """Why it could not be read."""
    remark: str = ""
    """Why it is incomplete."""

    @property
    def whole(self) -> bool:
        """Whether it was read completely, so that a missing event means that it did not happen."""
        return self.error is None and not self.remark


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeline:
    """Known events of a period, oldest first."""

    cluster_id: str
    since: datetime
    until: datetime
    happenings: tuple[TimelineEvent, ...]
    looked: tuple[SourceRead, ...]

    @property
    def unread(self) -> tuple[SourceRead, ...]:
        """The sources that were not read completely."""
        return tuple(each for each in self.looked if not each.whole)


def timeline(
    cluster_id: str, since: datetime, until: datetime, happenings: Iterable[TimelineEvent], looked: Iterable[SourceRead]
) -> Timeline:
    """Sort the events by time, without duplicates; the same event on several HSMs becomes one."""
    within = {each: None for each in happenings if since <= each.at <= until}
    ordered = sorted(within, key=lambda each: (each.at, each.what != GAP, each.source))
    return Timeline(
        cluster_id=cluster_id,
        since=since,
        until=until,
        happenings=tuple(join_same_events(ordered)),
        looked=tuple(sorted(looked, key=lambda each: (list(EventSource).index(each.source), each.name))),
    )


def of_trail(event: CloudTrailEvent, cluster_id: str, source: EventSource) -> TimelineEvent:
    """Convert a CloudTrail event."""
    kinds = ("eni-", "sg-") if source is EventSource.NETWORK else ("hsm-", "backup-")
    about = sorted(name for name in event.mentions if name.startswith(kinds))
    by = f", called by {event.invoked_by}" if event.invoked_by and not event.by_service else ""
    if event.by_service:
        by = f": {_SERVICE_EVENTS.get(event.name, 'service event')}"
    alarming = event.name in _ALARMING_OPERATIONS or event.name.startswith(("Authorize", "Revoke"))
    grave = bool(event.error) or (alarming and not event.by_service)
    return TimelineEvent(
        at=event.at,
        source=source,
        what=event.name,
        says=f"{event.service}:{event.name}{by}",
        who=event.who,
        on=tuple(about) or (cluster_id,),
        weight=Importance.ALARM if grave else Importance.CHANGE,
        failed=event.error,
        address=event.address,
        reference=event.event_id,
    )


def of_stream(hsm_id: str, entries: Sequence[AuditEntry], now: datetime) -> Iterator[TimelineEvent]:
    """The entries of an HSM's audit log, and the gaps between them."""
    for entry in entries:
        yield _of_entry(hsm_id, entry)
    for gap in gaps(entries):
        yield _of_gap(hsm_id, gap, now)


def join_same_events(ordered: Sequence[TimelineEvent]) -> Iterator[TimelineEvent]:
    """Join the entries of several HSMs about the same event at nearly the same time."""
    waiting: dict[tuple[str, str, str, str], int] = {}
    done: list[TimelineEvent] = []
    for each in ordered:
        key = (each.what, each.says, each.who, each.failed)
        first = done[waiting[key]] if key in waiting and each.source is EventSource.AUDIT else None
        if first is not None and each.at - first.at <= SAME_EVENT_SPAN and not set(each.on) & set(first.on):
            done[waiting[key]] = replace(first, on=(*first.on, *each.on))
            continue
        if each.source is EventSource.AUDIT:
            waiting[key] = len(done)
        done.append(each)
    return iter(done)


def changes_by_others(events: Iterable[CloudTrailEvent], cluster_id: str, arn: str) -> tuple[CloudTrailEvent, ...]:
    """Changes to a cluster that other callers made or tried."""
    calls = (event for event in events if not event.read_only and not event.by_service)
    return tuple(event for event in calls if cluster_id in event.mentions and event.who != arn)


def is_about(event: CloudTrailEvent, cluster_id: str, events: Iterable[CloudTrailEvent]) -> bool:
    """Whether an event changed this cluster or one of its backups.

    An event of the service may name a backup alone. Then the other events tell whose backup it is; if none does, it may
    be this cluster's.
    """
    if event.read_only or cluster_id in event.mentions:
        return not event.read_only
    backups = {name for name in event.mentions if name.startswith("backup-")}
    if not event.by_service or not backups or any(name.startswith("cluster-") for name in event.mentions):
        return False
    owners = {name for each in events if backups & each.mentions for name in each.mentions if name[:8] == "cluster-"}
    return not owners or cluster_id in owners


def _of_entry(hsm_id: str, entry: AuditEntry) -> TimelineEvent:
    failed = "" if entry.code == SUCCESS else f"{entry.code} {entry.response}".strip()
    weight = Importance.SESSION if entry.opcode in SESSIONS else Importance.CHANGE
    if failed or entry.opcode in ALARMING:
        weight = Importance.ALARM
    keys = ", ".join(f"key {handle:#x}" for handle in entry.handles)
    # Only entries about a user name a user: the one they are about or, for a login, the one who logs in.
    about = f" {entry.user}" if entry.user and entry.opcode not in SESSIONS else ""
    says = OPCODES.get(entry.opcode, entry.opcode)
    return TimelineEvent(
        at=entry.at,
        source=EventSource.AUDIT,
        what=entry.opcode,
        says=f"{says}{about}{f' ({keys})' if keys else ''}",
        who=entry.user if entry.opcode in SESSIONS else "",
        on=(hsm_id,),
        weight=weight,
        failed=failed,
        reference=f"{hsm_id}#{entry.sequence}",
    )


def _of_gap(hsm_id: str, gap: MissingEntries, now: datetime) -> TimelineEvent:
    count = gap.last - gap.first + 1
    late = "lost, or late" if now - gap.before < CLOUDTRAIL_DELAY else "lost"
    return TimelineEvent(
        at=gap.before,
        source=EventSource.AUDIT,
        what=GAP,
        says=f"{count} {'entry is' if count == 1 else 'entries are'} missing before this: {late}",
        who="",
        on=(hsm_id,),
        weight=Importance.ALARM,
        grade=Grade.INFERRED,
        reference=f"{hsm_id}#{gap.first}-{gap.last}",
    )


def of_journal(records: Iterable[Mapping[str, Any]], cluster_id: str) -> Iterator[TimelineEvent]:
    """What hsmctl did to a cluster from this machine: operations, ceremonies and holds."""
    kept = [dict(record) for record in records]
    ours = {each.operation_id: each for each in operations(kept) if each.target == cluster_id}
    for record in kept:
        operation = ours.get(str(record.get("operation", "")))
        says = ""
        if operation is not None:
            steps = {each.number: each.step for each in operation.steps}
            step = steps.get(number) if isinstance(number := record.get("number"), int) else None
            says = _record_text(record, operation.plan.title, "" if step is None else step.says)
            if step is not None and step.effect is Effect.WAIT and record["kind"] == "step-done":
                continue
        elif record.get("cluster") == cluster_id:
            says = str(record.get("what") or record.get("reason") or record["kind"])
            if record["kind"] in ("hold-set", "hold-released"):
                says = f"{record['kind'].replace('-', ' ')}: {says}"
        if says:
            yield _of_record(record, says, cluster_id, operation.caller if operation else "")


def _record_text(record: Mapping[str, Any], title: str, step: str) -> str:
    """Text for a record of an operation; empty if it adds nothing to the record before it."""
    match record["kind"]:
        case "operation-started":
            return f"started: {title}"
        case "operation-resumed":
            return f"resumed: {title}"
        case "operation-finished":
            return f"finished: {title}"
        case "operation-refused":
            return f"refused, nothing was changed: {title}"
        case "operation-abandoned":
            return f"abandoned: {title}"
        case "step-done":
            return f"done: {step}"
        case "step-failed" | "step-hindered":
            return f"failed: {step}"
    return ""


def _of_record(record: Mapping[str, Any], says: str, cluster_id: str, caller: str) -> TimelineEvent:
    person = str(record.get("sudo_user") or record.get("os_user") or "")
    failed = str(record.get("error") or "")
    arn = str(record.get("caller") or caller)
    return TimelineEvent(
        at=datetime.fromisoformat(str(record["at"])),
        source=EventSource.JOURNAL,
        what=str(record["kind"]),
        says=says,
        who=f"{person} as {arn}" if person and arn else person or arn,
        on=(cluster_id,),
        weight=Importance.ALARM if failed else Importance.CHANGE,
        failed=failed,
        address=str(record.get("source") or ""),
        reference=str(record.get("operation") or ""),
    )
