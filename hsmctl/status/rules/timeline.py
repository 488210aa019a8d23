"""Converts the events of CloudTrail, the HSMs' audit logs and hsmctl's journal to one type, and merges them.

The service `Timelines` reads the sources and calls this module; `hsmctl timeline` and the terminal UI show the result.
Each event gets an importance (`weight`). An entry that several HSMs have logged within seconds, such as a login,
becomes one event on all of them.

Every event names its source. A source that could not be read is listed too, because the absence of an event there
proves nothing. CloudTrail is late by about five minutes, and up to fifteen; audit logs may be late too.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any

from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Grade
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale
from hsmctl.base.text_format import instant
from hsmctl.change.rules.event import ENDED_EARLY
from hsmctl.change.rules.operation import Operation, OperationState, operations
from hsmctl.change.rules.outcome import ChangeState, job_result, jobs
from hsmctl.change.rules.plan import Effect
from hsmctl.cluster.rules.audit_log import (
    ALARMING,
    DESTROY_SESSION_KEY,
    NO_CODE,
    OPCODES,
    SESSIONS,
    SUCCESS,
    AuditEntry,
    MissingEntries,
    find_missing_entries,
)
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.session_keys import session_key_entries
from hsmctl.state.rules.roster import Roster
from hsmctl.status.rules.event_titles import call_title, entry_subject, entry_title, record_title

CLOUDTRAIL_DELAY = timedelta(minutes=15)
"""How long an event may take to appear in CloudTrail."""

SAME_EVENT_SPAN = timedelta(seconds=5)
"""Equal entries of several HSMs within this time are one event; all HSMs log each login, for example."""

GAP = "gap"
"""The value of `what` in the event that stands for missing entries of an audit log."""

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


_CLOSING_RECORDS = ("operation-finished", "operation-refused", "operation-abandoned")


class EventSource(StrEnum):
    """Where an event comes from."""

    CLOUDTRAIL = "cloudtrail"
    NETWORK = "network"
    """CloudTrail events about interfaces and security groups."""
    AUDIT = "audit log"
    JOURNAL = "journal"
    """What hsmctl did on this machine, and the replacements by AWS that it has noticed."""


class Importance(Scale):
    """How important an event is when you look for a cause."""

    ALARM = "alarm", Mark.ATTENTION
    """It deletes something, opens access, or failed."""
    CHANGE = "change", Mark.REPORTED
    SESSION = "session", Mark.UNPROVEN
    """A login or logout, or something about a session key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineEvent:
    """One event of the timeline."""

    at: datetime
    source: EventSource
    what: str
    """The operation, opcode or kind of record."""
    says: str
    """What happened, in words for the operator."""
    who: str
    on: tuple[str, ...]
    """The HSMs, interfaces or clusters it is about."""
    weight: Importance = Importance.CHANGE
    failed: str = ""
    """Why it did not succeed."""
    grade: Grade = Grade.REPORTED
    """How reliable the event is: REPORTED by its source, or INFERRED by hsmctl, as a gap in a log is."""
    address: str = ""
    """IP address of the caller."""
    reference: str = ""
    """How to find it at its source: event id, sequence number, operation id."""
    title: str = ""
    """What happened, outcome first and without API names and opcodes; empty if `says` is already so."""
    subject: str = ""
    """The key or user that an entry of an audit log is about."""
    other_half: str = ""
    """If the entry is about a key pair: the handle of the key that is not its `subject`."""
    is_about_key: bool = False
    key_label: str = ""
    """The label of that key, if a listing has shown it."""
    is_who_inferred: bool = False
    """Whether `who` is a guess, because the user logged in with another session than the one of the command."""
    by_cloudhsm: bool = False
    """Whether CloudHSM made this call to another service."""
    change: ChangeState | None = None
    """If it stands for a whole operation of hsmctl: how far that has come."""
    result: ChangeState | None = None
    """If it is the last record of a change or a restore test of hsmctl: how that has ended."""
    parts: tuple[TimelineEvent, ...] = ()
    """If it stands for a whole action: all events of that action."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceRead:
    """The result of reading one source of events: how many it had (`found`), and whether that is all."""

    source: EventSource
    name: str
    """The service, the log stream, the interface."""
    found: int = 0
    error: HsmctlError | None = None
    """Why it could not be read."""
    remark: str = ""
    """Why it is incomplete."""
    note: str = ""
    """What was left out of a large audit log, although it is complete for the events that were asked for."""
    has_all_alarms: bool = False
    """Whether an audit log that is incomplete lacks only events that `--alarms` would not show."""

    @property
    def whole(self) -> bool:
        """Whether it was read completely, so that a missing event means that it did not happen."""
        return self.error is None and not self.remark


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeline:
    """The known events of a period (`happenings`), oldest first, and the sources that were read (`looked`)."""

    cluster_id: str
    since: datetime
    until: datetime
    happenings: tuple[TimelineEvent, ...]
    looked: tuple[SourceRead, ...]

    @property
    def unread(self) -> tuple[SourceRead, ...]:
        """The sources that were not read completely."""
        return tuple(read for read in self.looked if not read.whole)


def build_timeline(
    cluster_id: str, since: datetime, until: datetime, events: Iterable[TimelineEvent], sources: Iterable[SourceRead]
) -> Timeline:
    """Build a timeline: keep the period's events, sort them, and join those that several HSMs have logged."""
    in_period = dict.fromkeys(event for event in events if since <= event.at <= until)
    ordered = sorted(in_period, key=_order_of_event)
    return Timeline(
        cluster_id=cluster_id,
        since=since,
        until=until,
        happenings=tuple(join_same_events(ordered)),
        looked=tuple(sorted(sources, key=_order_of_source)),
    )


def _order_of_event(event: TimelineEvent) -> tuple[datetime, bool, str]:
    """Return an event's sort key. A gap has the time of the entry after it, and must come before that entry."""
    return event.at, event.what != GAP, event.source


def _order_of_source(read: SourceRead) -> tuple[int, str]:
    return list(EventSource).index(read.source), read.name


def convert_trail_event(event: CloudTrailEvent, cluster_id: str, source: EventSource) -> TimelineEvent:
    """Convert a CloudTrail event. It is an alarm if it failed, or if a caller deleted something or changed access."""
    if source is EventSource.NETWORK:
        id_prefixes = ("eni-", "sg-")
    else:
        id_prefixes = ("hsm-", "backup-")
    resource_ids = sorted(name for name in event.mentions if name.startswith(id_prefixes))
    says = f"{event.service}:{event.name}"
    if event.by_service:
        says += f": {_SERVICE_EVENTS.get(event.name, 'service event')}"
    if event.invoked_by and not event.by_service:
        says += f", called by {event.invoked_by}"
    deletes_or_opens = event.name in _ALARMING_OPERATIONS or event.name.startswith(("Authorize", "Revoke"))
    is_alarm = bool(event.error) or (deletes_or_opens and not event.by_service)
    weight = Importance.ALARM if is_alarm else Importance.CHANGE
    return TimelineEvent(
        at=event.at,
        source=source,
        what=event.name,
        says=says,
        who=event.who,
        on=tuple(resource_ids) or (cluster_id,),
        weight=weight,
        failed=event.error,
        address=event.address,
        reference=event.event_id,
        title=call_title(event.name, event.error, by_service=event.by_service),
        by_cloudhsm=event.invoked_by.startswith("cloudhsm."),
    )


def audit_log_events(
    hsm_id: str, entries: Sequence[AuditEntry], now: datetime, *, has_other_hsms: bool = False
) -> Iterator[TimelineEvent]:
    """Yield an event for each entry of an HSM's audit log, and for each gap in their sequence numbers.

    Args:
        has_other_hsms: Whether the cluster has several HSMs; `session_key_entries` needs that to recognize session
            keys.
    """
    about_session_keys = session_key_entries(entries, has_other_hsms=has_other_hsms)
    for entry in entries:
        yield _convert_entry(hsm_id, entry, is_about_session_key=entry in about_session_keys)
    for gap in find_missing_entries(entries):
        yield _convert_gap(hsm_id, gap, now)


def log_remark(log: HsmLog, wanted: Importance) -> str:
    """Return why a log may lack events that are at least as important as `wanted`; empty if it has them all.

    Of a large log, the older entries of frequent opcodes are not fetched; `log.left_out` has these opcodes.
    """
    left_out = dict(log.left_out)
    if wanted is Importance.ALARM:
        left_out = log.left_out_opcodes(ALARMING)
    elif wanted is Importance.CHANGE:
        left_out = log.left_out_opcodes(log.left_out.keys() - SESSIONS - {DESTROY_SESSION_KEY})
    if left_out:
        kinds = ", ".join(sorted({f'"{OPCODES.get(opcode, opcode)}"' for opcode in left_out}))
        return f"too many events, so only the newest of {kinds} are shown; choose a shorter period"
    if log.has_too_many_matches:
        return "too many failed commands, so only the newest are shown; choose a shorter period"
    return log.format_doubt


def log_note(log: HsmLog) -> str:
    """Return a note on what was not read of a large log; empty for a log that was read whole."""
    if log.filtered_before is None:
        return ""
    start = instant(log.filtered_before)
    return f"The audit log is large: before {start}, routine events were left out and gaps were not looked for"


def join_same_events(ordered: Sequence[TimelineEvent]) -> Iterator[TimelineEvent]:
    """Join the entries of several HSMs about the same event at nearly the same time.

    The joined event has the first entry's time, and the user of the entry that knows it best: a logged user before an
    inferred one.
    """
    joined: list[TimelineEvent] = []
    positions: dict[tuple[str, str, str, str], int] = {}
    for event in ordered:
        if event.source is EventSource.AUDIT:
            who = event.who if event.what in SESSIONS else ""  # one HSM's log may show the user of a command
            kind = (event.what, event.says, who, event.failed)
            position = positions.get(kind)
            if position is not None and _is_same_event(event, joined[position]):
                first = joined[position]
                best_attributed = max(
                    first, event, key=lambda candidate: (bool(candidate.who), not candidate.is_who_inferred)
                )
                joined[position] = replace(
                    first,
                    on=(*first.on, *event.on),
                    who=best_attributed.who,
                    is_who_inferred=best_attributed.is_who_inferred,
                )
                continue
            positions[kind] = len(joined)
        joined.append(event)
    return iter(joined)


def _is_same_event(event: TimelineEvent, first: TimelineEvent) -> bool:
    """Return whether `event` is another HSM's entry for `first`, which is known to be of the same kind."""
    return event.at - first.at <= SAME_EVENT_SPAN and set(event.on).isdisjoint(first.on)


def changes_by_others(events: Iterable[CloudTrailEvent], cluster_id: str, arn: str) -> tuple[CloudTrailEvent, ...]:
    """Return the changes to a cluster that callers other than `arn` made or tried."""
    calls = (event for event in events if not event.read_only and not event.by_service)
    return tuple(event for event in calls if cluster_id in event.mentions and event.who != arn)


def is_about_cluster(event: CloudTrailEvent, cluster_id: str, events: Iterable[CloudTrailEvent]) -> bool:
    """Return whether an event changed this cluster or one of its backups.

    An event of CloudHSM itself, such as a deletion by the retention policy, may name only a backup. The other `events`
    then tell whose backup it is. If none does, it may be this cluster's, and is included.
    """
    if event.read_only:
        return False
    if cluster_id in event.mentions:
        return True
    backups = {name for name in event.mentions if name.startswith("backup-")}
    if not event.by_service or not backups or _clusters_in(event):
        return False
    owners = {cluster for other in events if backups & other.mentions for cluster in _clusters_in(other)}
    return not owners or cluster_id in owners


def _clusters_in(event: CloudTrailEvent) -> set[str]:
    return {name for name in event.mentions if name.startswith("cluster-")}


def _convert_entry(hsm_id: str, entry: AuditEntry, *, is_about_session_key: bool) -> TimelineEvent:
    """Convert an entry of an HSM's audit log.

    `entry.user` is the user who logs in or out, or who is changed, and `entry.actor` is the user who sent the command.
    So `who` is the former for a login, and otherwise the latter, with the changed user named in the text.
    """
    failed = ""
    if entry.code == NO_CODE:
        failed = entry.response or "unknown response"
    elif entry.code != SUCCESS:
        failed = f"{entry.code} {entry.response}".strip()
    is_session = entry.opcode in SESSIONS
    if failed or (entry.opcode in ALARMING and not is_about_session_key):
        weight = Importance.ALARM
    elif is_session or is_about_session_key:
        weight = Importance.SESSION
    else:
        weight = Importance.CHANGE
    says = OPCODES.get(entry.opcode, entry.opcode)
    who = entry.user if is_session else entry.actor
    if entry.user and not is_session:
        says += f" {entry.user}"
    if entry.handles:
        keys = ", ".join(f"key {handle:#x}" for handle in entry.handles)
        says += f" ({keys})"
    if entry.certificate is not None:
        says += f" (handle {entry.certificate})"
    return TimelineEvent(
        at=entry.at,
        source=EventSource.AUDIT,
        what=entry.opcode,
        says=says,
        who=who,
        on=(hsm_id,),
        weight=weight,
        failed=failed,
        reference=f"{hsm_id}#{entry.sequence}",
        title=entry_title(entry),
        subject=entry_subject(entry),
        other_half=f"{entry.handles[1]:#x}" if len(entry.handles) > 1 else "",
        is_about_key=bool(entry.handles),
        is_who_inferred=entry.is_actor_inferred,
    )


def _convert_gap(hsm_id: str, gap: MissingEntries, now: datetime) -> TimelineEvent:
    """Return an alarm for a run of missing sequence numbers, at the time of the entry after it (`gap.before`).

    Audit logs can be late, so a recent gap is worded as "lost, or late".
    """
    count = gap.last - gap.first + 1
    noun, verb = ("entry", "is") if count == 1 else ("entries", "are")
    may_still_arrive = now - gap.before < CLOUDTRAIL_DELAY
    reason = "lost, or late" if may_still_arrive else "lost"
    return TimelineEvent(
        at=gap.before,
        source=EventSource.AUDIT,
        what=GAP,
        says=f"{count} {noun} {verb} missing before this: {reason}",
        title=f"missing in the audit log: {count:,} {noun} ({reason})",
        who="",
        on=(hsm_id,),
        weight=Importance.ALARM,
        grade=Grade.INFERRED,
        reference=f"{hsm_id}#{gap.first}-{gap.last}",
    )


def journal_events(
    records: Iterable[Mapping[str, Any]], cluster_id: str, is_running: Callable[[Operation], object] = bool
) -> Iterator[TimelineEvent]:
    """Yield the events of a cluster from hsmctl's journal: operations, initializations and holds.

    Each record has its "kind" and its time "at". A record of an operation has that operation's id in "operation", and
    for a step its "number". Other records name their "cluster", and may have a text in "what" or "reason".

    Args:
        is_running: Says whether a process runs an open operation. If none does, an event says how it has ended.
    """
    entries = [dict(record) for record in records]
    cluster_operations = {
        operation.operation_id: operation for operation in operations(entries) if operation.target == cluster_id
    }
    last_ids = {job[-1].operation_id for job in jobs(cluster_operations.values())}
    last_records = {}
    for record in entries:
        operation = cluster_operations.get(str(record.get("operation", "")))
        if operation is not None:
            last_records[operation.operation_id] = record
            if says := _operation_text(record, operation):
                event = _convert_record(record, says, cluster_id, operation.caller)
                if record["kind"] in _CLOSING_RECORDS and operation.operation_id in last_ids:
                    yield _with_result(event, operation)
                else:
                    yield replace(event, title=_operation_title(record, operation))
        elif record.get("cluster") == cluster_id:
            yield _convert_record(record, _cluster_text(record), cluster_id, "")
    for operation in cluster_operations.values():
        if operation.state is OperationState.OPEN and not is_running(operation):
            record = {**last_records[operation.operation_id], "kind": "operation-open", "error": ""}
            event = _convert_record(record, f"not finished: {operation.plan.title}", cluster_id, operation.caller)
            yield _with_result(event, operation)


def _with_result(event: TimelineEvent, operation: Operation) -> TimelineEvent:
    result = job_result(operation)
    return replace(event, title=result.verdict, result=result.state)


def _operation_title(record: Mapping[str, Any], operation: Operation) -> str:
    """Return the title of a record that does not end a change."""
    kind = record["kind"]
    if kind in _CLOSING_RECORDS:
        return operation.found.get(ENDED_EARLY, "")
    if kind == "operation-started" and operation.plan.prequel:
        return f"continued: {operation.plan.job_title}"
    step = next((journaled.step for journaled in operation.steps if journaled.number == record.get("number")), None)
    if step is None:
        return ""
    return f"step {'done' if kind == 'step-done' else 'failed'}: {step.heading}"


def replacement_events(roster: Roster, until: datetime) -> Iterator[TimelineEvent]:
    """Yield an event for each HSM that AWS has replaced. No source records that, so it is dated when it was seen.

    One that was seen only after the period, as by the timeline's own reading, is dated at its end, `until`.
    """
    for old, new in roster.replacements():
        if old.last_seen > until and new.first_seen > until:
            continue
        says = f"AWS replaced {old.hsm_id} with {new.hsm_id}"
        if old.last_seen < new.first_seen:
            says += f", between {instant(old.last_seen)} and {instant(new.first_seen)}"
        yield TimelineEvent(
            at=min(new.first_seen, until),
            source=EventSource.JOURNAL,
            what="hsm-replaced",
            says=says,
            title=says.replace("AWS replaced", "replaced by AWS:", 1),
            who="CloudHSM",
            on=(old.hsm_id, new.hsm_id),
            grade=Grade.INFERRED,
            reference=new.eni_id,
        )


def _cluster_text(record: Mapping[str, Any]) -> str:
    """Return the text for a record that belongs to no operation, such as one of an initialization or a hold."""
    says = str(record.get("what") or record.get("reason") or record["kind"])
    if record["kind"] in ("hold-set", "hold-released"):
        return f"{record['kind'].replace('-', ' ')}: {says}"
    return says


def _operation_text(record: Mapping[str, Any], operation: Operation) -> str:
    """Return the text for a record of an operation; empty for the end of a wait, which is not shown."""
    step = next((journaled.step for journaled in operation.steps if journaled.number == record.get("number")), None)
    if step is None:
        has_ended = record["kind"] in ("operation-finished", "operation-refused")
        title = operation.found.get(ENDED_EARLY, operation.plan.title) if has_ended else operation.plan.title
        return _record_text(record, title, "")
    if step.effect is Effect.WAIT and record["kind"] == "step-done":
        return ""
    return _record_text(record, operation.plan.title, step.says)


def _record_text(record: Mapping[str, Any], title: str, step: str) -> str:
    """Return the text for a record, given the plan's title and the step's text; empty if it adds nothing."""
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


def _convert_record(record: Mapping[str, Any], says: str, cluster_id: str, caller: str) -> TimelineEvent:
    """Convert a journal record; it is an alarm if it has an "error".

    `who` is "PERSON as ARN": the local user, before sudo if that was used, and the AWS identity. "source" is the
    address from which that person was logged in with SSH.

    Args:
        caller: The ARN to use if the record names none.
    """
    person = str(record.get("sudo_user") or record.get("os_user") or "")
    failed = str(record.get("error") or "")
    arn = str(record.get("caller") or caller)
    weight = Importance.ALARM if failed else Importance.CHANGE
    return TimelineEvent(
        at=datetime.fromisoformat(str(record["at"])),
        source=EventSource.JOURNAL,
        what=str(record["kind"]),
        says=says,
        who=" as ".join(filter(None, (person, arn))),
        on=(cluster_id,),
        weight=weight,
        failed=failed,
        address=str(record.get("source") or ""),
        reference=str(record.get("operation") or ""),
        title=record_title(record),
        result=ChangeState.FAILED if record_title(record).startswith("failed: ") else None,
    )
