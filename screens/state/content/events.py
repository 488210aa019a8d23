"""Reads and words a cluster's events for the Events screen and the lists of recent events.

It takes the timeline from CloudTrail, the HSM audit log and hsmctl's journal, and adds what only hsmctl has recorded:
past sync checks and the labels of generated keys. Entries that belong to one action are merged into one event, which
keeps them as its `parts`. For example, an operation of hsmctl and the AWS calls that it made are one action.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby
from typing import Any

from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import clock_time
from hsmctl.change.rules.operation import OperationState, operations
from hsmctl.connection import Connection
from hsmctl.screens.state.words.capitals import capital
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.status.rules.event_actions import KEY_GENERATED, join_into_actions, with_parts
from hsmctl.status.rules.event_titles import recorded_label
from hsmctl.status.rules.timeline import EventSource, Importance, SourceRead, Timeline, TimelineEvent
from hsmctl.status.timeline import Timelines

SOURCES = {
    EventSource.NETWORK: "CloudTrail",
    EventSource.CLOUDTRAIL: "CloudTrail",
    EventSource.AUDIT: "audit log",
    EventSource.JOURNAL: "hsmctl",
}
"""The name that the screens show for each source of events."""
_CHECK = "sync check"
_UNMET_CHECK = "sync check not passed"


def read_events(connection: Connection, cluster_id: str, since: datetime, until: datetime, seconds: float) -> Timeline:
    """Read the events of a period, one for each action. This blocks, so call it on a thread.

    If hsmctl's own records cannot be read, the timeline is returned without them, and with the error in `looked`, its
    list of the sources that were asked. Raises HsmctlError if the cluster cannot be read.

    Args:
        seconds: The time limit for reading from AWS.
    """
    timeline = connection.use(Timelines).collect(cluster_id, since, until, seconds)
    try:
        local_events = [*_check_events(connection.history.checks(cluster_id, since), cluster_id)]
        records = list(connection.journal.records(since))
        local_events += _key_generation_events(records, cluster_id)
        changes = [operation for operation in operations(records) if operation.target == cluster_id]
        open_changes = (operation for operation in changes if operation.state is OperationState.OPEN)
        running_ids = {
            operation.operation_id for operation in open_changes if connection.operations.running_by(operation)
        }
    except HsmctlError as error:
        return replace(
            timeline, looked=(*timeline.looked, SourceRead(source=EventSource.JOURNAL, name="checks", error=error))
        )
    events = (*timeline.happenings, *(event for event in local_events if since <= event.at <= until))
    in_order = sorted(_with_aws_identities(events), key=lambda event: event.at)
    return replace(timeline, happenings=tuple(join_into_actions(in_order, changes, since, running_ids)))


def with_cluster_name(timeline: Timeline, name: str) -> Timeline:
    """Return the timeline with the cluster's name, if it has one, in the place of its id in the titles."""
    if not name:
        return timeline
    events = (replace(event, title=event.title.replace(timeline.cluster_id, name)) for event in timeline.happenings)
    return replace(timeline, happenings=tuple(events))


def event_title(event: TimelineEvent) -> str:
    """Return the capitalized text of an event, which begins with its outcome."""
    return capital(event.title or event.says)


def caller_name(event: TimelineEvent) -> str:
    """Return the last part of the caller's ARN, or else the user; and say so if that is a guess."""
    name = event.who.rpartition("/")[2]
    return f"probably {name}" if event.is_who_inferred else name


def event_mark(event: TimelineEvent) -> Mark | None:
    """Return the symbol of a change, a failure, an alarm or a passed check; None for all other events.

    A failed login (`CN_LOGIN` in the HSM audit log) does not count as a failure here.
    """
    if event.change:
        return event.change.mark
    if event.failed and event.what != "CN_LOGIN":
        return Mark.BAD
    if event.weight is Importance.ALARM:
        return Mark.ATTENTION
    if event.what == _CHECK:
        return Mark.REPORTED
    return None


def without_repeated_passes(events: Iterable[TimelineEvent]) -> Iterator[TimelineEvent]:
    """Keep of the passed checks only the first after one that did not pass. `events` are oldest first."""
    was_passing = True
    for event in events:
        if event.what not in (_CHECK, _UNMET_CHECK):
            yield event
            continue
        is_passing = event.what == _CHECK and event.weight is not Importance.ALARM
        if not is_passing:
            yield event
        elif not was_passing:
            yield event.parts[0] if event.parts else event
        was_passing = is_passing


def _with_aws_identities(events: Sequence[TimelineEvent]) -> Iterator[TimelineEvent]:
    """Give one operator one name.

    The journal names an AWS identity only for operations, as `PERSON as ARN`. The person's other records get it too,
    as a guess, unless that person has used several.
    """
    identities: defaultdict[str, set[str]] = defaultdict(set)
    for event in events:
        person, _, arn = event.who.partition(" as ")
        if arn:
            identities[person].add(event.who)
    for event in events:
        if event.source is EventSource.JOURNAL and len(identities.get(event.who, ())) == 1:
            yield replace(event, who=min(identities[event.who]), is_who_inferred=True)
        else:
            yield event


def _check_events(checks: Sequence[PastCheck], cluster_id: str) -> Iterator[TimelineEvent]:
    """Yield one event for each series of consecutive checks with the same outcome, at the time of the first.

    The event of a series has its checks as parts, their number in its title, and the last check's reason for failing.
    """
    events = (_check_event(check, cluster_id) for check in sorted(checks, key=lambda check: check.at))
    for _, same_result in groupby(events, key=lambda event: event.says):
        first, *later = same_result
        if later:
            title = f"{first.says} ({len(later) + 1:,} times, last at {clock_time(first.at, later[-1].at)})"
            yield with_parts(replace(first, title=title, failed=later[-1].failed), (first, *later))
        else:
            yield first


def _check_event(check: PastCheck, cluster_id: str) -> TimelineEvent:
    """Return the event of one stored sync check. One that has only missed its own requirements is no alarm."""
    differs = check.exit == ExitCode.NO
    if check.passed:
        outcome = "passed"
    elif differs:
        outcome = "found a problem"
    else:
        outcome = "incomplete"
    return TimelineEvent(
        at=check.at,
        source=EventSource.JOURNAL,
        what=_CHECK if check.passed or check.is_alarm else _UNMET_CHECK,
        says=f"{outcome}: {_CHECK}",
        who="",
        on=(cluster_id,),
        weight=Importance.ALARM if check.is_alarm else Importance.CHANGE,
        failed=check.says if differs and check.is_alarm else "",
    )


def _key_generation_events(records: Iterable[Mapping[str, Any]], cluster_id: str) -> Iterator[TimelineEvent]:
    """Yield the keys generated from this machine; the audit log has no labels.

    In the journal, a record of the kind `key-generate` names the cluster. The `KEY_GENERATED` records after it belong
    to that cluster, and have the time (`at`), the label in hex, and the user who ran hsmctl.
    """
    is_for_cluster = False
    for record in records:
        if record.get("kind") == "key-generate":
            is_for_cluster = record.get("cluster_id") == cluster_id
        elif record.get("kind") == KEY_GENERATED and is_for_cluster and record.get("at"):
            yield TimelineEvent(
                at=datetime.fromisoformat(str(record["at"])),
                source=EventSource.JOURNAL,
                what=KEY_GENERATED,
                says=f"generated key {recorded_label(record)}",
                who=str(record.get("sudo_user") or record.get("os_user") or ""),
                on=(cluster_id,),
            )
