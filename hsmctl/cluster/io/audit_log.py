"""The audit logs of HSMs in CloudWatch Logs (user guide, get-hsm-audit-logs-using-cloudwatch)."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from hsmctl.aws.errors import translated
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import each
from hsmctl.cluster.rules.audit_log import AuditEntry, entry
from hsmctl.connection import Connection, Service

_logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditLogEntries:
    """Entries of a log stream in a period."""

    entries: Sequence[AuditEntry]
    unreadable: int = 0
    """Number of events that are not audit entries."""


_MAX_ENTRIES = 250_000
"""Most entries to read of one HSM's audit log."""


_STREAM_TIME_DELAY = timedelta(hours=2)
"""CloudWatch Logs may report a stream's last event time this late (API reference: usually within an hour)."""


class AwsAuditLog(Service):
    """Reads the audit logs of a cluster's HSMs from CloudWatch Logs."""

    def streams(self, cluster_id: str, since: datetime) -> tuple[str, ...]:
        """Return the HSMs with log entries since then, and the cluster if its certificate storage has some.

        Raises:
            Conflict: there is no log group.
            Denied: IAM does not allow logs:DescribeLogStreams.
            Unreachable: CloudWatch Logs did not answer.
        """
        oldest = (since - _STREAM_TIME_DELAY).timestamp() * 1000
        request: dict[str, Any] = {"logGroupName": _group(cluster_id)}
        hsm_ids: list[str] = []
        with translated("logs:DescribeLogStreams"):
            try:
                while True:
                    page = self.aws.client("logs").describe_log_streams(**request)
                    hsm_ids += [
                        stream["logStreamName"]
                        for stream in page["logStreams"]
                        if stream.get("lastEventTimestamp", oldest) >= oldest
                    ]
                    if not page.get("nextToken"):
                        return tuple(hsm_ids)
                    request["nextToken"] = page["nextToken"]
            except self.aws.client("logs").exceptions.ResourceNotFoundException as error:
                raise Conflict(
                    f"no log group {_group(cluster_id)}",
                    "CloudHSM has not delivered audit logs for this cluster",
                    "check that the role AWSServiceRoleForCloudHSM exists and may create log groups",
                ) from error

    def entries(self, cluster_id: str, hsm_id: str, since: datetime, until: datetime) -> AuditLogEntries:
        """Return the entries of one stream.

        Raises:
            Denied: IAM does not allow logs:FilterLogEvents.
            Unreachable: CloudWatch Logs did not answer.
        """
        request: dict[str, Any] = {
            "logGroupName": _group(cluster_id),
            "logStreamNames": [hsm_id],
            "startTime": int(since.timestamp() * 1000),
            "endTime": int(until.timestamp() * 1000),
        }
        parsed_events: list[AuditEntry | None] = []
        with translated("logs:FilterLogEvents"):
            while True:
                page = self.aws.client("logs").filter_log_events(**request)
                parsed_events += [_entry(event["message"]) for event in page["events"]]
                if len(parsed_events) > _MAX_ENTRIES:
                    why = f"more than {_MAX_ENTRIES:,} entries in this period"
                    raise Unreachable(f"audit log of {hsm_id}", why, "choose a shorter period with --since")
                if not page.get("nextToken"):
                    break
                request["nextToken"] = page["nextToken"]
        entries = [event for event in parsed_events if event is not None]
        return AuditLogEntries(entries=entries, unreadable=len(parsed_events) - len(entries))


def readable_logs(
    connection: Connection, cluster_id: str, hsm_ids: Sequence[str], since: datetime, until: datetime, deadline: float
) -> Mapping[str, Sequence[AuditEntry]]:
    """Return the entries of those HSMs whose logs can be read by the deadline, a monotonic time."""
    audit = connection.use(AwsAuditLog)

    def read(hsm_id: str) -> Sequence[AuditEntry]:
        return audit.entries(cluster_id, hsm_id, since, until).entries

    logs = {}
    for hsm_id, outcome in each(hsm_ids, read, clock=connection.clock, deadline=deadline):
        if isinstance(outcome, Ok):
            logs[hsm_id] = outcome.value
        else:
            _logger.info("the audit log of %s was not read: %s", hsm_id, outcome.error)
    return dict(sorted(logs.items()))


def _group(cluster_id: str) -> str:
    return f"/aws/cloudhsm/{cluster_id}"


def _entry(text: str) -> AuditEntry | None:
    """Return the audit entry, or None if the text is not one."""
    try:
        return entry(text)
    except ValueError:
        return None
