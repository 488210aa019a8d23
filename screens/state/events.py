"""A cluster's events as the screens show them: with this machine's sync checks and new keys, in plain words."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby
from typing import Any

from hsmctl.screens.state.capitals import capital

from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.pem import from_hex
from hsmctl.connection import Connection
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.status.rules.timeline import EventSource, Importance, SourceRead, Timeline, TimelineEvent
from hsmctl.status.timeline import Timelines
from hsmctl.token.rules.key import text

SOURCES = {
    EventSource.NETWORK: "CloudTrail",
    EventSource.CLOUDTRAIL: "CloudTrail",
    EventSource.AUDIT: "audit log",
    EventSource.JOURNAL: "hsmctl",
}
_CHECK = "sync check"
_CALLS = {
    "CreateCluster": "Cluster created",
    "InitializeCluster": "Cluster initialized",
    "ModifyCluster": "Cluster settings changed",
    "DeleteCluster": "Cluster deleted",
    "CreateHsm": "HSM added",
    "DeleteHsm": "HSM deleted",
    "CopyBackupToRegion": "Backup copied to another region",
    "DeleteBackup": "Backup deleted",
    "RestoreBackup": "Deleted backup restored",
    "ModifyBackupAttributes": "Backup retention changed",
    "PutResourcePolicy": "Backup sharing changed",
    "DeleteResourcePolicy": "Backup sharing ended",
    "TagResource": "Tags set",
    "UntagResource": "Tags removed",
    "CreateSecurityGroup": "Security group created",
    "CreateNetworkInterface": "Network interface created",
    "DeleteNetworkInterface": "Network interface deleted",
    "ModifyNetworkInterfaceAttribute": "Network interface changed",
    "AuthorizeSecurityGroupIngress": "Inbound security group rule added",
    "AuthorizeSecurityGroupEgress": "Outbound security group rule added",
    "RevokeSecurityGroupIngress": "Inbound security group rule removed",
    "RevokeSecurityGroupEgress": "Outbound security group rule removed",
}


def read_events(connection: Connection, cluster_id: str, since: datetime, until: datetime, seconds: float) -> Timeline:
    """Read the events of a period, on a thread.

    Raises:
        HsmctlError: the cluster cannot be read.
    """
    timeline = connection.use(Timelines).collect(cluster_id, since, until, seconds)
    try:
        local_events = [*_checks(connection.history.checks(cluster_id, since), cluster_id)]
        local_events += _new_keys(connection.journal.records(), cluster_id)
    except HsmctlError as error:
        return replace(
            timeline, looked=(*timeline.looked, SourceRead(source=EventSource.JOURNAL, name="checks", error=error))
        )
    events = (*timeline.happenings, *(event for event in local_events if since <= event.at <= until))
    return replace(timeline, happenings=tuple(sorted(events, key=lambda event: event.at)))


def event_title(event: TimelineEvent) -> str:
    """Say what happened. An event that failed is never told as done."""
    says = event.says
    if event.failed and event.source is not EventSource.JOURNAL:
        if event.source is not EventSource.AUDIT:
            return f"{event.what} refused: {event.failed}"
        if event.what == "CN_LOGIN":
            says = "login failed"
        else:
            says = f"failed: {says}"
    elif event.source is EventSource.AUDIT:
        says = re.sub(r"^(.*?key(?: pair)?) (\w+ed\b.*) \(key (0x\w+)(?:, key \w+)?\)$", r"\1 \3 \2", says)
        says = re.sub(r"^(crypto user|admin|user) (created|deleted) (\S+)$", r"\1 \3 \2", says)
        says = re.sub(r"^password changed (\S+)$", r"password of \1 changed", says)
    elif event.source is not EventSource.JOURNAL:
        says = says.partition(": ")[2] or _CALLS.get(event.what, event.what)
    return capital(says)


def event_mark(event: TimelineEvent) -> Mark | None:
    """Return the symbol of a failure, an alarm or a passed check; None for all other events."""
    if event.failed:
        return Mark.ATTENTION if event.what == "CN_LOGIN" else Mark.BAD
    if event.weight is Importance.ALARM:
        return Mark.ATTENTION
    if event.what == _CHECK:
        return Mark.REPORTED
    return None


def _checks(checks: Sequence[PastCheck], cluster_id: str) -> Iterator[TimelineEvent]:
    """Yield the first and the last of each series of checks with the same verdict."""
    for _, same_verdict in groupby(sorted(checks, key=lambda check: check.at), key=lambda check: check.verdict):
        series = list(same_verdict)
        first_and_last = (series[0], *series[1:][-1:])
        for check in first_and_last:
            differs = check.exit == ExitCode.NO
            if check.passed:
                outcome = "passed"
            elif differs:
                outcome = "failed"
            else:
                outcome = "was incomplete"
            weight = Importance.CHANGE if check.passed else Importance.ALARM
            failure = check.says if differs else ""
            yield TimelineEvent(
                at=check.at,
                source=EventSource.JOURNAL,
                what=_CHECK,
                says=f"{_CHECK} {outcome}",
                who="",
                on=(cluster_id,),
                weight=weight,
                failed=failure,
            )


def _new_keys(records: Iterable[Mapping[str, Any]], cluster_id: str) -> Iterator[TimelineEvent]:
    """Yield the keys generated from this machine; the audit log has no labels."""
    of_this_cluster = False
    for record in records:
        if record.get("kind") == "key-generate":
            of_this_cluster = record.get("cluster_id") == cluster_id
        elif record.get("kind") == "key-generated" and of_this_cluster and record.get("at"):
            yield TimelineEvent(
                at=datetime.fromisoformat(str(record["at"])),
                source=EventSource.JOURNAL,
                what="key-generated",
                says=f"key {text(from_hex(str(record.get('label'))) or b'without a label')} generated",
                who=str(record.get("sudo_user") or record.get("os_user") or ""),
                on=(cluster_id,),
            )
