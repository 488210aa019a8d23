"""Condenses a cluster's timeline for the terminal UI, so that each action is one event.

Adding an HSM leaves a dozen events in hsmctl's journal, CloudTrail and the audit log. They are joined into one, of
which they become the `parts`; nothing is dropped. An alarm among the parts makes the action an alarm, unless it is an
operation of hsmctl that has finished. A failed call is not joined to others.

The sources share no ids, so events are matched by time, caller (`who`) and `subject`, which is the key handle or user
name that an audit log entry is about.

What applications do all day, such as deleting a key that they made a minute ago, is downgraded from an alarm to a
change.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from itertools import chain

from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.change.rules.outcome import ChangeState, change_state, change_title, jobs, outcome_text
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.host.rules.user import KMS_USER
from hsmctl.status.rules.event_titles import KEY_DELETED
from hsmctl.status.rules.timeline import SAME_EVENT_SPAN, EventSource, Importance, TimelineEvent

_SETUP_SPAN = timedelta(minutes=30)
"""How long CloudHSM may work on an HSM or a backup after the first event about it."""
_STEP_SPAN = timedelta(seconds=30)
"""How long before a step's record in the journal its request may have been made."""
_SHORT_LIFE = timedelta(hours=1)
"""The longest lifetime that is assumed for an application's routine key whose creation is before the period."""
_NEW_HSM = ("CreateHsm",)
_NEW_KEY = ("CN_GENERATE_KEY", "CN_GENERATE_KEY_PAIR", "CN_UNWRAP_KEY", "CN_DERIVE_KEY", "CN_CREATE_OBJECT")
_CAUSES_BY_FOLLOW_UP: Mapping[str, Sequence[str]] = {
    "CreateNetworkInterface": _NEW_HSM,
    "DeleteNetworkInterface": ("DeleteHsm",),
    "CreateSecurityGroup": ("CreateCluster",),
    **dict.fromkeys(("CN_INIT_TOKEN", "CN_GEN_PSWD_ENC_KEY", "CN_CREATE_APPLIANCE_USER", "CN_INIT_DONE"), _NEW_HSM),
    **dict.fromkeys(("CN_CLONE_SOURCE_STAGE1", "CN_CLONE_TARGET_INIT", "CN_CLONE_TARGET_STAGE1"), _NEW_HSM),
    **dict.fromkeys(("CN_RESTORE_BEGIN", "CN_RESTORE_END"), _NEW_HSM),
    **dict.fromkeys(("CN_EXTRACT_MASKED_OBJECT_USER", "CN_INSERT_MASKED_OBJECT_USER"), _NEW_KEY),
    "CN_CERT_AUTH_STORE_CERT": ("InitializeCluster",),
    "CN_BACKUP_END": ("CN_BACKUP_BEGIN",),
}
"""For each event that CloudHSM causes by itself, the events after which it does so."""
_KEY_CHANGES = frozenset({*_NEW_KEY, "CN_TOMBSTONE_OBJECT", "CN_MODIFY_OBJECT", "CN_SHARE_OBJECT"})
KEY_GENERATED = "key-generated"
"""The kind of the journal's record of a new key. It has the key's label; the audit log has only its handle."""


def join_into_actions(
    events: Sequence[TimelineEvent], operations: Iterable[Operation], since: datetime, running_ids: Collection[str] = ()
) -> list[TimelineEvent]:
    """Return one event for each action, oldest first.

    Args:
        events: The events of a period, oldest first.
        operations: hsmctl's operations; the events that one of them caused are joined.
        running_ids: The operations that a process is running now.
    """
    events = [_without_harmless_failure(event) for event in events]
    routine = {*_routine_deletions(events, since), *_single_failed_logins(events)}
    reweighted_events = [replace(event, weight=Importance.CHANGE) if event in routine else event for event in events]
    joined = _with_deleted_keys(_with_labelled_keys(_with_follow_ups(reweighted_events)))
    for job in jobs(operations):
        state = change_state(job[-1], is_running=job[-1].operation_id in running_ids)
        joined = _with_job(joined, job, state)
    return sorted(joined, key=lambda event: event.at)


def with_parts(event: TimelineEvent, parts: Iterable[TimelineEvent]) -> TimelineEvent:
    """Return `event` as an action that consists of `parts`. It is an alarm if any of them is."""
    all_parts = sorted((single for part in parts for single in part.parts or (part,)), key=lambda part: part.at)
    weight = event.weight
    if any(part.weight is Importance.ALARM for part in all_parts):
        weight = Importance.ALARM
    return replace(event, parts=tuple(all_parts), weight=weight)


def _without_harmless_failure(event: TimelineEvent) -> TimelineEvent:
    """Accept that EC2 refuses a rule which exists, as when a request is repeated because its answer was late."""
    error_code = event.failed.partition(":")[0]
    if error_code.removeprefix("Client.") == "InvalidPermission.Duplicate":
        return replace(event, failed="", title="already existed: security group rule", weight=Importance.CHANGE)
    return event


def _routine_deletions(events: Sequence[TimelineEvent], since: datetime) -> list[TimelineEvent]:
    """Return the deletions of short-lived keys, which are no reason for an alarm.

    These are the keys that were also created in the period. If such keys lived for up to 5 minutes, say, deletions in
    the period's first 5 minutes count too, because their keys were probably created just before it.
    """
    created_at: dict[str, datetime] = {}
    lifetimes: dict[TimelineEvent, timedelta] = {}
    older_key_deletions = []
    for event in events:
        if event.failed or not event.is_about_key:
            continue
        if event.what in _NEW_KEY:
            created_at[event.subject] = event.at
        elif event.what == "CN_TOMBSTONE_OBJECT" and event.subject in created_at:
            lifetimes[event] = event.at - created_at[event.subject]
        elif event.what == "CN_TOMBSTONE_OBJECT":
            older_key_deletions.append(event)
    usual_life = min(_SHORT_LIFE, max(lifetimes.values(), default=timedelta()))
    return [*lifetimes, *(event for event in older_key_deletions if event.at < since + usual_life)]


def _single_failed_logins(events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    """Return the failed logins of the users who failed only once, which is no reason for an alarm."""
    failures = [event for event in events if event.what == "CN_LOGIN" and event.failed]
    counts = Counter(event.who for event in failures)
    return [event for event in failures if counts[event.who] == 1]


def _with_follow_ups(events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    """Join what CloudHSM did by itself, such as creating a network interface, to the event that caused it.

    For example, CreateHsm at 10:00 and CN_INIT_TOKEN at 10:04 become one event at 10:00.
    """
    causes: list[TimelineEvent] = []
    follow_ups: defaultdict[int, list[TimelineEvent]] = defaultdict(list)
    newest_positions: dict[tuple[str, str], int] = {}
    """The position in `causes` of the newest event of each kind and key."""
    for event in events:
        positions = [newest_positions[kind] for kind in _cause_kinds(event) if kind in newest_positions]
        if positions and event.at - causes[max(positions)].at <= _SETUP_SPAN:
            follow_ups[max(positions)].append(event)
            continue
        if not event.failed:
            newest_positions[event.what, event.subject] = len(causes)
            if event.what == "CN_GENERATE_KEY_PAIR":  # each half is copied by itself
                newest_positions[event.what, event.other_half] = len(causes)
        causes.append(event)
    for position, parts in follow_ups.items():
        cause = causes[position]
        causes[position] = with_parts(cause, (cause, *parts))
        if cause.what == "CN_BACKUP_BEGIN":
            causes[position] = replace(causes[position], title="made backup")
    return causes


def _cause_kinds(event: TimelineEvent) -> list[tuple[str, str]]:
    """Return the name and subject of each event that may have caused this one.

    There is none if this event failed, or is a call to AWS that CloudHSM did not make itself. The copying of a new key
    to other HSMs must follow the creation of that same key, so the subject is kept. All other causes have no subject.
    """
    if event.failed or not (event.source is EventSource.AUDIT or event.by_cloudhsm):
        return []
    kinds = _CAUSES_BY_FOLLOW_UP.get(event.what, ())
    subject = event.subject if kinds is _NEW_KEY else ""
    return [(kind, subject) for kind in kinds]


def _with_labelled_keys(events: list[TimelineEvent]) -> list[TimelineEvent]:
    """Join the journal's records of new keys with the audit log's entries, in order, if they are equally many.

    Otherwise somebody else has made a key at that time too, and no label can be assigned.
    """
    bursts: list[list[TimelineEvent]] = []
    for record in (event for event in events if event.what == KEY_GENERATED):
        if bursts and record.at - bursts[-1][-1].at <= 2 * SAME_EVENT_SPAN:
            bursts[-1].append(record)
        else:
            bursts.append([record])
    new_keys = [event for event in events if event.what in _NEW_KEY and not event.failed]
    pairs: list[tuple[TimelineEvent, TimelineEvent]] = []
    for records in bursts:
        entries = [
            entry for entry in new_keys if any(abs(entry.at - record.at) <= SAME_EVENT_SPAN for record in records)
        ]
        if len(entries) == len(records):
            pairs += zip(records, entries, strict=True)
    joined = {id(event) for pair in pairs for event in pair}
    return [*(event for event in events if id(event) not in joined), *(with_parts(pair[0], pair) for pair in pairs)]


def _with_deleted_keys(events: list[TimelineEvent]) -> list[TimelineEvent]:
    """Join the journal's records of a deleted key, of which a pair has two, and the audit log's entries about it."""
    deletions: defaultdict[str, list[list[TimelineEvent]]] = defaultdict(list)
    titles = {event.title for event in events if event.what == KEY_DELETED}
    others = []
    for event in sorted(events, key=lambda event: event.at):
        if event.title not in titles:
            others.append(event)
        elif (earlier := deletions[event.title]) and event.at - earlier[-1][0].at <= _STEP_SPAN:
            earlier[-1].append(event)
        else:
            earlier.append([event])
    for parts in chain.from_iterable(deletions.values()):
        record = next((part for part in parts if part.what == KEY_DELETED), None)
        others += [with_parts(record, parts)] if record and len(parts) > 1 else parts
    return others


def _with_job(events: list[TimelineEvent], job: Sequence[Operation], state: ChangeState) -> list[TimelineEvent]:
    """Replace the records of a change, and the events that it caused, by one action at the time of its outcome."""
    operation = job[-1]
    operation_ids = {each.operation_id for each in job}
    records = [event for event in events if event.source is EventSource.JOURNAL and event.reference in operation_ids]
    if not records:
        return events
    parts: list[TimelineEvent] = []
    others: list[TimelineEvent] = []
    for event in events:
        is_part = event.reference in operation_ids or _is_effect(event, job[0], records)
        (parts if is_part else others).append(event)
    title = outcome_text(state, change_title(operation))
    action = with_parts(replace(records[0], title=title, failed=operation.error, change=state), parts)
    if state is not ChangeState.RUNNING:
        action = replace(action, at=operation.updated_at or action.at)
    if operation.state is OperationState.FINISHED:
        action = replace(action, failed=operation.shortfall, weight=Importance.CHANGE)
    return [*others, action]


def _is_effect(event: TimelineEvent, operation: Operation, records: Sequence[TimelineEvent]) -> bool:
    """Return whether a step of the operation caused the event, judging by its time, caller and subject.

    Args:
        records: The operation's own events from the journal, oldest first.
    """
    if event.failed or not records[0].at - SAME_EVENT_SPAN <= event.at <= records[-1].at + SAME_EVENT_SPAN:
        return False
    if not any(-SAME_EVENT_SPAN <= record.at - event.at <= _STEP_SPAN for record in records):
        return False
    if event.source is EventSource.JOURNAL:
        return event.what == "ceremony" or (event.what in (KEY_GENERATED, KEY_DELETED) and operation.plan.noun == "key")
    if event.source is not EventSource.AUDIT:
        return event.who == operation.caller
    if event.what in _KEY_CHANGES:
        return operation.plan.noun == "key"
    if operation.plan.noun == "kms":
        return event.subject == KMS_USER
    return any(event.subject == _changed_user(step) for step in operation.plan.steps)


def _changed_user(step: Step) -> str | None:
    if step.action == ClusterAction.ACTIVATE:
        return "admin"
    inputs = StepUser.of(step.inputs)
    return inputs.user or inputs.name or None
