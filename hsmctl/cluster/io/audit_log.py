"""Fetches and parses the HSMs' audit log entries from CloudWatch Logs.

A cluster has one log group, with a stream for each HSM (user guide, get-hsm-audit-logs-using-cloudwatch). This module
makes single, bounded queries; `AuditLogs` in `cluster/audit_logs.py` decides which ones a large log needs.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from hsmctl.aws.control_plane import next_page_token, pages
from hsmctl.aws.errors import aws_errors
from hsmctl.base.errors import Conflict
from hsmctl.cluster.rules.audit_log import AuditEntry, parse_audit_entry
from hsmctl.cluster.rules.log_search import EVERYTHING, LogSearch
from hsmctl.connection import Service

PAGE = 500
"""The usual number of entries to fetch, about 0.2 MB."""
_NEWEST_FIRST_SINCE = datetime(2024, 1, 1, tzinfo=UTC)
"""CloudWatch Logs returns older events only oldest first (API reference, startFromHead)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditLogEntries:
    """Entries of a log stream in a period, oldest first."""

    entries: Sequence[AuditEntry]
    unreadable: int = 0
    """Number of events that are not audit entries."""
    unreadable_texts: Sequence[str] = ()
    """The first few of those events."""
    cut_at: datetime | None = None
    """The time before which further entries may be unread; None if the whole period was read."""


_STREAM_TIME_DELAY = timedelta(hours=2)
"""CloudWatch Logs may report a stream's last event time this late (API reference: usually within an hour)."""


class AwsAuditLog(Service):
    """Reads the audit logs of a cluster's HSMs from CloudWatch Logs."""

    def streams(self, cluster_id: str, since: datetime) -> tuple[str, ...]:
        """Return the names of the log streams that may have entries after `since`.

        A stream is named after its HSM's id; that of certificate storage is named after the cluster's id.

        Raises Conflict if there is no log group, Denied if IAM does not allow logs:DescribeLogStreams, and Unreachable
        if CloudWatch Logs did not answer.
        """
        oldest = (since - _STREAM_TIME_DELAY).timestamp() * 1000
        streams = self._describe_streams(cluster_id)
        return tuple(
            stream["logStreamName"] for stream in streams if stream.get("lastEventTimestamp", oldest) >= oldest
        )

    def stream_starts(self, cluster_id: str) -> dict[str, datetime]:
        """Return when each log stream began, also those of HSMs that have left; raises the errors of `streams`."""
        return {
            stream["logStreamName"]: datetime.fromtimestamp(milliseconds / 1000, UTC)
            for stream in self._describe_streams(cluster_id)
            if (milliseconds := stream.get("firstEventTimestamp") or stream.get("creationTime"))
        }

    def _describe_streams(self, cluster_id: str) -> list[Mapping[str, Any]]:
        with aws_errors("logs:DescribeLogStreams"):
            try:
                answers = pages(self.aws.client("logs").describe_log_streams, logGroupName=_log_group_name(cluster_id))
                return [stream for page in answers for stream in page["logStreams"]]
            except self.aws.client("logs").exceptions.ResourceNotFoundException as error:
                raise Conflict(
                    f"no log group {_log_group_name(cluster_id)}",
                    "CloudHSM has not delivered audit logs for this cluster",
                    "check that the role AWSServiceRoleForCloudHSM exists and may create log groups",
                ) from error

    def entries(
        self,
        cluster_id: str,
        hsm_id: str,
        since: datetime,
        until: datetime,
        *,
        search: LogSearch = EVERYTHING,
        most: int = PAGE,
    ) -> AuditLogEntries:
        """Return the newest entries of one stream that match, about `most` of them.

        Events from 2024 on are fetched newest first. Older ones can only be fetched oldest first, so they are included
        only if all of them fit into `most`. If entries were left unread, the result's `cut_at` says before which time.

        Raises Denied if IAM does not allow logs:FilterLogEvents, and Unreachable if CloudWatch Logs did not answer.
        """
        events: list[Mapping[str, Any]] = []
        cut_at = None
        if until >= _NEWEST_FIRST_SINCE:
            request = _filter_request(cluster_id, hsm_id, max(since, _NEWEST_FIRST_SINCE), until, search)
            events, has_more = self._events({**request, "startFromHead": False}, most)
            if has_more:
                cut_at = min(filter(None, map(_event_time, events)), default=until)
        if since < _NEWEST_FIRST_SINCE and not cut_at:
            end = min(until, _NEWEST_FIRST_SINCE - timedelta(milliseconds=1))
            older, has_more = self._events(_filter_request(cluster_id, hsm_id, since, end, search), most)
            if has_more:  # these came oldest first, so the newest are missing
                cut_at = end
            else:
                events += reversed(older)
        entries = []
        unreadable = []
        for event in reversed(events):
            if parsed := _parse_entry_or_none(event["message"]):
                entries.append(parsed)
            else:
                unreadable.append(event["message"])
        entries.sort(key=lambda logged: (logged.at, logged.sequence))
        return AuditLogEntries(
            entries=entries, unreadable=len(unreadable), unreadable_texts=unreadable[:5], cut_at=cut_at
        )

    def oldest_entry(self, cluster_id: str, hsm_id: str, since: datetime, until: datetime) -> AuditEntry | None:
        """Return the first entry of a period, if it can be parsed; raises as `entries` does."""
        events, _ = self._events(_filter_request(cluster_id, hsm_id, since, until, EVERYTHING), 1)
        if events:
            return _parse_entry_or_none(events[0]["message"])
        return None

    def _events(self, request: dict[str, Any], most: int) -> tuple[list[Mapping[str, Any]], bool]:
        """Return the first events, and whether more may follow. A page can be empty although more follow."""
        if not most:
            return [], True
        events: list[Mapping[str, Any]] = []
        with aws_errors("logs:FilterLogEvents"):
            filter_events = self.aws.client("logs").filter_log_events
            for page in pages(lambda **token: filter_events(**request, **token, limit=most - len(events))):
                events.extend(page["events"])
                if len(events) >= most:
                    return events, bool(next_page_token(page))
        return events, False


def _filter_request(
    cluster_id: str, hsm_id: str, since: datetime, until: datetime, search: LogSearch
) -> dict[str, Any]:
    request = {
        "logGroupName": _log_group_name(cluster_id),
        "logStreamNames": [hsm_id],
        "startTime": max(0, round(since.timestamp() * 1000)),
        "endTime": max(0, round(until.timestamp() * 1000)),
    }
    if search.pattern:
        request["filterPattern"] = search.pattern
    return request


def _event_time(event: Mapping[str, Any]) -> datetime | None:
    """Return the time by which CloudWatch Logs sorts an event; that of its entry if the answer has none."""
    if "timestamp" in event:
        return datetime.fromtimestamp(event["timestamp"] / 1000, UTC)
    if parsed := _parse_entry_or_none(event["message"]):
        return parsed.at
    return None


def _log_group_name(cluster_id: str) -> str:
    return f"/aws/cloudhsm/{cluster_id}"


def _parse_entry_or_none(text: str) -> AuditEntry | None:
    """Return the audit entry, or None if the text is not one."""
    try:
        return parse_audit_entry(text)
    except ValueError:
        return None
