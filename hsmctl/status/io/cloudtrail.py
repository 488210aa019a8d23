"""CloudTrail event history and HSM audit logs in CloudWatch Logs (user guide: get-api-logs, get-hsm-audit-logs)."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

from hsmctl.aws.errors import translated
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.cluster.ports import AuditLogEntries
from hsmctl.cluster.rules.audit_log import AuditEntry, entry
from hsmctl.status.ports import CloudTrailEvents
from hsmctl.status.rules.timeline import CloudTrailEvent

_CLOUDHSM = "cloudhsm.amazonaws.com"
_MAX_PAGES = 40
"""Most pages to read, 50 events each: LookupEvents allows two requests per second and account."""
_MAX_ENTRIES = 250_000
"""Most entries to read of one HSM's audit log."""
_IDS = re.compile(r"\b(?:cluster|hsm|backup|eni|sg|subnet|cks)-[0-9a-z]+\b|arn:[a-z-]+:kms:[\w:-]+:key/[\w-]+")
_STREAM_TIME_DELAY = timedelta(hours=2)
"""CloudWatch Logs may report a stream's last event time this late (API reference: usually within an hour)."""


class AwsCloudTrail:
    """status.ports.Trail over cloudtrail:LookupEvents."""

    def __init__(self, client: Callable[[], Any], pages: int = _MAX_PAGES) -> None:
        """Store how to make the client, which is made at the first call; `pages` limits each query."""
        self._new_client = client
        self._pages = pages

    def of_service(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events of CloudHSM itself."""
        return self._lookup("EventSource", _CLOUDHSM, since, until)

    def of_kms(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events of KMS."""
        return self._lookup("EventSource", "kms.amazonaws.com", since, until)

    def of_resource(self, name: str, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events that name a resource."""
        return self._lookup("ResourceName", name, since, until)

    def _lookup(self, key: str, value: str, since: datetime, until: datetime) -> CloudTrailEvents:
        asked: dict[str, Any] = {
            "LookupAttributes": [{"AttributeKey": key, "AttributeValue": value}],
            "StartTime": since,
            "EndTime": until,
        }
        found: list[CloudTrailEvent] = []
        with translated("cloudtrail:LookupEvents"):
            for _ in range(self._pages):
                page = self._client.lookup_events(**asked)
                found += map(_event, page["Events"])
                if not page.get("NextToken"):
                    return CloudTrailEvents(events=found)
                asked["NextToken"] = page["NextToken"]
        return CloudTrailEvents(events=found, cut=True)

    @cached_property
    def _client(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self._new_client()


class AwsAuditLog:
    """status.ports.AuditLog over CloudWatch Logs."""

    def __init__(self, client: Callable[[], Any]) -> None:
        """Store how to make the client, which is made at the first call."""
        self._new_client = client

    def streams(self, cluster_id: str, since: datetime) -> tuple[str, ...]:
        """HSMs that logged something since then, including those whose last event time is unknown."""
        oldest = (since - _STREAM_TIME_DELAY).timestamp() * 1000
        asked: dict[str, Any] = {"logGroupName": _group(cluster_id)}
        found: list[str] = []
        with translated("logs:DescribeLogStreams"):
            try:
                while True:
                    page = self._client.describe_log_streams(**asked)
                    found += [
                        raw["logStreamName"]
                        for raw in page["logStreams"]
                        if raw.get("lastEventTimestamp", oldest) >= oldest
                    ]
                    if not page.get("nextToken"):
                        return tuple(found)
                    asked["nextToken"] = page["nextToken"]
            except self._client.exceptions.ResourceNotFoundException as error:
                raise Conflict(
                    f"no log group {_group(cluster_id)}",
                    "CloudHSM has not delivered audit logs for this cluster",
                    "check that the role AWSServiceRoleForCloudHSM exists and may create log groups",
                ) from error

    def entries(self, cluster_id: str, hsm_id: str, since: datetime, until: datetime) -> AuditLogEntries:
        """Audit log entries of one HSM.

        Raises:
            Unreachable: there are too many. A part of them would look as if the HSM had missed changes.
        """
        asked: dict[str, Any] = {
            "logGroupName": _group(cluster_id),
            "logStreamNames": [hsm_id],
            "startTime": int(since.timestamp() * 1000),
            "endTime": int(until.timestamp() * 1000),
        }
        read: list[AuditEntry | None] = []
        with translated("logs:FilterLogEvents"):
            while True:
                page = self._client.filter_log_events(**asked)
                read += [_entry(raw["message"]) for raw in page["events"]]
                if len(read) > _MAX_ENTRIES:
                    why = f"more than {_MAX_ENTRIES:,} entries in this period"
                    raise Unreachable(f"audit log of {hsm_id}", why, "choose a shorter period with --since")
                if not page.get("nextToken"):
                    break
                asked["nextToken"] = page["nextToken"]
        entries = [each for each in read if each is not None]
        return AuditLogEntries(entries=entries, unreadable=len(read) - len(entries))

    @cached_property
    def _client(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self._new_client()


def _group(cluster_id: str) -> str:
    return f"/aws/cloudhsm/{cluster_id}"


def _entry(text: str) -> AuditEntry | None:
    """The audit entry, or None if the text is not one."""
    try:
        return entry(text)
    except ValueError:
        return None


def _event(raw: Mapping[str, Any]) -> CloudTrailEvent:
    """Convert a LookupEvents event; its record is JSON text in which almost every field is optional."""
    record = _record(raw)
    identity = record.get("userIdentity") or {}
    code, message = record.get("errorCode") or "", record.get("errorMessage") or ""
    by_service = record.get("eventType") == "AwsServiceEvent"
    return CloudTrailEvent(
        event_id=raw.get("EventId", ""),
        at=raw["EventTime"].astimezone(UTC),
        name=raw.get("EventName", ""),
        service=raw.get("EventSource", "").partition(".")[0],
        who=identity.get("arn") or raw.get("Username") or identity.get("invokedBy") or ("AWS" if by_service else ""),
        by_service=by_service,
        invoked_by=identity.get("invokedBy") or "",
        address=record.get("sourceIPAddress") or "",
        agent=record.get("userAgent") or "",
        error=f"{code}: {message}" if code and message else code,
        read_only=raw.get("ReadOnly") == "true",
        mentions=frozenset(_IDS.findall(raw.get("CloudTrailEvent", ""))) | _named(raw),
    )


def _record(raw: Mapping[str, Any]) -> dict[str, Any]:
    try:
        record = json.loads(raw.get("CloudTrailEvent", "{}"))
    except ValueError:
        return {}
    return record if isinstance(record, dict) else {}


def _named(raw: Mapping[str, Any]) -> frozenset[str]:
    return frozenset(resource["ResourceName"] for resource in raw.get("Resources", ()) if resource.get("ResourceName"))
