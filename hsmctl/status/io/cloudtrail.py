"""CloudTrail's event history (user guide, get-api-logs-using-cloudtrail)."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from hsmctl.aws.errors import translated
from hsmctl.connection import Connection, Service
from hsmctl.status.rules.timeline import CloudTrailEvent


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudTrailEvents:
    """The events that a source returned."""

    events: Sequence[CloudTrailEvent]
    cut: bool = False
    """Whether there were more events than the limit, so that the oldest are missing."""


_CLOUDHSM = "cloudhsm.amazonaws.com"
_MAX_PAGES = 40
"""Most pages to read, 50 events each: LookupEvents allows two requests per second and account."""
_IDS = re.compile(r"\b(?:cluster|hsm|backup|eni|sg|subnet|cks)-[0-9a-z]+\b|arn:[a-z-]+:kms:[\w:-]+:key/[\w-]+")


class AwsCloudTrail(Service):
    """Reads events with cloudtrail:LookupEvents, by default in the context's region."""

    def __init__(self, connection: Connection, region: str | None = None, pages: int = _MAX_PAGES) -> None:
        super().__init__(connection)
        self._region = region
        self._pages = pages

    def of_service(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events of CloudHSM itself.

        Raises:
            Denied: IAM does not allow cloudtrail:LookupEvents.
            Unreachable: CloudTrail did not answer.
        """
        return self._lookup("EventSource", _CLOUDHSM, since, until)

    def of_kms(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events of KMS."""
        return self._lookup("EventSource", "kms.amazonaws.com", since, until)

    def of_resource(self, name: str, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events that name a resource, such as an interface or a security group."""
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
                page = self.aws.client("cloudtrail", self._region).lookup_events(**asked)
                found += map(_event, page["Events"])
                if not page.get("NextToken"):
                    return CloudTrailEvents(events=found)
                asked["NextToken"] = page["NextToken"]
        return CloudTrailEvents(events=found, cut=True)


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
