"""Reads CloudTrail's event history with LookupEvents, mainly for `hsmctl timeline`.

That API is slow: it filters by only one attribute, returns 50 events a page, newest first, and allows two requests a
second. So the number of pages is limited, and each result says whether it is complete. See
"get-api-logs-using-cloudtrail" in the CloudHSM user guide.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from typing import Any

from hsmctl.aws.control_plane import next_page_token, pages
from hsmctl.aws.errors import aws_errors
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent
from hsmctl.connection import Connection, Service


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudTrailEvents:
    """The result of a lookup, newest first."""

    events: Sequence[CloudTrailEvent]
    cut: bool = False
    """Whether there were more events than the limit, so that the oldest are missing."""


_CLOUDHSM = "cloudhsm.amazonaws.com"
_MAX_PAGES = 40
"""Most pages to read, 50 events each: LookupEvents allows two requests per second and account."""
_FEW_PAGES = 6
"""The most pages that a lookup with `if_few` may be expected to need."""
_CHANGE_EVENT_NAMES = (
    *("DeleteHsm", "CreateHsm", "DeleteCluster", "CreateCluster", "InitializeCluster", "ModifyCluster"),
    *("DeleteBackup", "RestoreBackup", "CopyBackupToRegion", "ModifyBackupAttributes", "BackupDeletedPermanently"),
    *("PutResourcePolicy", "DeleteResourcePolicy", "TagResource", "UntagResource"),
    *("MigrationStart", "MigrationEnd", "RollbackStart", "RollbackEnd"),
)
"""The names of CloudHSM's events that are not reads."""
_IDS = re.compile(r"\b(?:cluster|hsm|backup|eni|sg|subnet|cks)-[0-9a-z]+\b|arn:[a-z-]+:kms:[\w:-]+:key/[\w-]+")


class AwsCloudTrail(Service):
    """Reads events with cloudtrail:LookupEvents, by default in the context's region."""

    def __init__(self, connection: Connection, region: str | None = None, pages: int = _MAX_PAGES) -> None:
        super().__init__(connection)
        self._region = region
        self._pages = pages

    def cloudhsm_changes(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """Return the CloudHSM events of a period that are not reads.

        A lookup takes one attribute, so "CloudHSM and not read-only" cannot be asked for. This first tries the changes
        of all services, then all events of CloudHSM. If both are too many, it looks up each event name separately.

        Raises Denied if IAM does not allow cloudtrail:LookupEvents.

        Raises Unreachable if CloudTrail did not answer.
        """
        for key, value in (("ReadOnly", "false"), ("EventSource", _CLOUDHSM)):
            lookup = self._lookup(key, value, since, until, if_few=True)
            if not lookup.cut:
                return _changes_of_cloudhsm([lookup])
        return _changes_of_cloudhsm([self._lookup("EventName", name, since, until) for name in _CHANGE_EVENT_NAMES])

    def operation_events(self, name: str, since: datetime, until: datetime) -> CloudTrailEvents:
        """Return the newest calls of one API operation, in any service that has it."""
        return self._lookup("EventName", name, since, until, if_few=True)

    def kms_events(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """Return the KMS events of a period."""
        return self._lookup("EventSource", "kms.amazonaws.com", since, until)

    def resource_events(self, name: str, since: datetime, until: datetime) -> CloudTrailEvents:
        """Return the events that name a resource, such as a network interface or a security group."""
        return self._lookup("ResourceName", name, since, until)

    def _lookup(
        self, key: str, value: str, since: datetime, until: datetime, *, if_few: bool = False
    ) -> CloudTrailEvents:
        """Read the events whose attribute `key` has this value, up to the limit of pages.

        Args:
            if_few: Whether to give up as soon as the period seems to need many pages. If the first page covers only one
                hour of 24, for example, the rest is not read, and the result is marked `cut`.
        """
        request: dict[str, Any] = {
            "LookupAttributes": [{"AttributeKey": key, "AttributeValue": value}],
            "StartTime": since,
            "EndTime": until,
        }
        events: list[CloudTrailEvent] = []
        with aws_errors("cloudtrail:LookupEvents"):
            event_pages = pages(self.aws.client("cloudtrail", self._region).lookup_events, **request)
            for count, page in enumerate(islice(event_pages, self._pages), 1):
                events += map(_parse_event, page["Events"])
                if not next_page_token(page):
                    return CloudTrailEvents(events=events)
                if if_few and events:
                    covered_span = until - events[-1].at
                    if covered_span * _FEW_PAGES <= (until - since) * count:
                        break
        return CloudTrailEvents(events=events, cut=True)


def _changes_of_cloudhsm(lookups: Sequence[CloudTrailEvents]) -> CloudTrailEvents:
    events = [
        event for lookup in lookups for event in lookup.events if event.service == "cloudhsm" and not event.read_only
    ]
    events.sort(key=lambda event: event.at, reverse=True)
    return CloudTrailEvents(events=events, cut=any(lookup.cut for lookup in lookups))


def _parse_event(raw: Mapping[str, Any]) -> CloudTrailEvent:
    """Convert a LookupEvents event; its record is JSON text in which almost every field is optional."""
    record = _parse_record(raw)
    identity = record.get("userIdentity") or {}
    by_service = record.get("eventType") == "AwsServiceEvent"
    caller = identity.get("arn") or raw.get("Username") or identity.get("invokedBy") or ""
    if by_service and not caller:
        caller = "AWS"
    error = record.get("errorCode") or ""
    if error and record.get("errorMessage"):
        error += f": {record['errorMessage']}"
    return CloudTrailEvent(
        event_id=raw.get("EventId", ""),
        at=raw["EventTime"].astimezone(UTC),
        name=raw.get("EventName", ""),
        service=raw.get("EventSource", "").partition(".")[0],
        who=caller,
        by_service=by_service,
        invoked_by=identity.get("invokedBy") or "",
        address=record.get("sourceIPAddress") or "",
        agent=record.get("userAgent") or "",
        error=error,
        read_only=raw.get("ReadOnly") == "true",
        mentions=frozenset(_IDS.findall(raw.get("CloudTrailEvent", ""))) | _resource_names(raw),
    )


def _parse_record(raw: Mapping[str, Any]) -> dict[str, Any]:
    try:
        record = json.loads(raw.get("CloudTrailEvent", "{}"))
    except ValueError:
        return {}
    return record if isinstance(record, dict) else {}


def _resource_names(raw: Mapping[str, Any]) -> frozenset[str]:
    return frozenset(resource["ResourceName"] for resource in raw.get("Resources", ()) if resource.get("ResourceName"))
