"""Reads what records and reports events: CloudTrail's trails, alarms, and the log groups of HSMs."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import translated
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.cluster.io.metrics import NAMESPACE
from hsmctl.connection import Service
from hsmctl.posture.io.batches import in_batches
from hsmctl.posture.rules.account import AuditLogGroup, EventWatch, MetricAlarm, Trail
from hsmctl.posture.rules.event_pattern import matched_by_filter, matched_by_rule

_PREFIX = "/aws/cloudhsm/"


class AwsAccountRecords(Service):
    """CloudTrail, CloudWatch and CloudWatch Logs of a region."""

    def trails(self) -> tuple[Trail, ...]:
        """The trails that cover the region, also those of other regions and of the organization."""
        with translated("cloudtrail:DescribeTrails"):
            found = self._trail_client.describe_trails(includeShadowTrails=True)["trailList"]
        return tuple(in_batches(self.connection, found, self._trail))

    def _trail(self, raw: Mapping[str, Any]) -> Trail:
        name = raw["TrailARN"]
        with translated("cloudtrail:GetTrailStatus"):
            status = self._trail_client.get_trail_status(Name=name)
        with translated("cloudtrail:GetEventSelectors"):
            selectors = self._trail_client.get_event_selectors(TrailName=name)
        bucket = raw.get("S3BucketName", "")
        kept_days, unread = self._kept(bucket)
        return Trail(
            name=raw["Name"],
            is_logging=bool(status.get("IsLogging")),
            has_management_events=_records_management(selectors),
            is_validated=bool(raw.get("LogFileValidationEnabled")),
            bucket=bucket,
            kept_days=kept_days,
            unread=unread,
            kms_key=raw.get("KmsKeyId", ""),
        )

    def _kept(self, bucket: str) -> tuple[int | None, str]:
        """The days after which a bucket's files are deleted, None if never; and why that is unknown."""
        s3 = self.aws.client("s3")
        try:
            with translated("s3:GetLifecycleConfiguration"):
                rules = s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
        except HsmctlError as error:
            return (None, "") if "NoSuchLifecycleConfiguration" in str(error) else (None, str(error))
        days = [
            rule["Expiration"]["Days"]
            for rule in rules
            if rule.get("Status") == "Enabled" and rule.get("Expiration", {}).get("Days")
        ]
        return min(days, default=None), ""

    def alarms(self) -> tuple[MetricAlarm, ...]:
        """The alarms on metrics of CloudHSM, also those that compute with several metrics."""
        with translated("cloudwatch:DescribeAlarms"):
            found = pages(self.aws.client("cloudwatch").describe_alarms, AlarmTypes=["MetricAlarm"])
            return tuple(each for page in found for raw in page.get("MetricAlarms", ()) for each in _alarms(raw))

    def watches(self) -> tuple[EventWatch, ...]:
        """The EventBridge rules with a target, and the metric filters, that match deletions in CloudHSM."""
        with translated("logs:DescribeMetricFilters"):
            rows = [
                row for page in pages(self._logs.describe_metric_filters, "nextToken") for row in page["metricFilters"]
            ]
        filters = (
            EventWatch(name=row["filterName"], operations=matched_by_filter(row.get("filterPattern", "")))
            for row in rows
        )
        return (*self._event_rules(), *(each for each in filters if each.operations))

    def _event_rules(self) -> Iterator[EventWatch]:
        events = self.aws.client("events")
        with translated("events:ListRules"):
            rows = [row for page in pages(events.list_rules) for row in page["Rules"] if row.get("State") != "DISABLED"]
        for row in rows:
            operations = matched_by_rule(json.loads(row.get("EventPattern") or "{}"))
            with translated("events:ListTargetsByRule"):
                if operations and any(page["Targets"] for page in pages(events.list_targets_by_rule, Rule=row["Name"])):
                    yield EventWatch(name=row["Name"], operations=operations)

    def audit_log(self, cluster_id: str) -> AuditLogGroup:
        """The audit log of a cluster.

        Raises:
            Conflict: there is none.
        """
        name = f"{_PREFIX}{cluster_id}"
        with translated("logs:DescribeLogGroups"):
            listed = pages(self._logs.describe_log_groups, "nextToken", logGroupNamePrefix=name)
            groups = [row for page in listed for row in page["logGroups"]]
        if not groups or groups[0]["logGroupName"] != name:
            raise Conflict(
                f"no log group {name}",
                "CloudHSM has not delivered audit logs for this cluster",
                "aws iam create-service-linked-role --aws-service-name cloudhsm.amazonaws.com",
            )
        with translated("logs:DescribeLogStreams"):
            found = pages(self._logs.describe_log_streams, "nextToken", logGroupName=name)
            streams = frozenset(row["logStreamName"] for page in found for row in page["logStreams"])
        return AuditLogGroup(hsm_ids=streams, kept_days=groups[0].get("retentionInDays"))

    @cached_property
    def _logs(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("logs")

    @cached_property
    def _trail_client(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("cloudtrail")


def _records_management(selectors: Mapping[str, Any]) -> bool:
    """Whether a trail's selectors include changes made through AWS's API; without selectors it records them."""
    plain = selectors.get("EventSelectors") or ()
    if not plain and not selectors.get("AdvancedEventSelectors"):
        return True
    if any(each.get("IncludeManagementEvents", True) and each.get("ReadWriteType") != "ReadOnly" for each in plain):
        return True
    for selector in selectors.get("AdvancedEventSelectors") or ():
        equals = {field["Field"]: field.get("Equals", ()) for field in selector["FieldSelectors"]}
        if "Management" in equals.get("eventCategory", ()) and "true" not in equals.get("readOnly", ()):
            return True
    return False


def _alarms(raw: Mapping[str, Any]) -> Iterator[MetricAlarm]:
    """The alarm once for each metric of CloudHSM that it uses."""
    metrics = [raw, *(each["MetricStat"]["Metric"] for each in raw.get("Metrics", ()) if "MetricStat" in each)]
    for metric in metrics:
        if metric.get("Namespace") == NAMESPACE:
            yield MetricAlarm(
                name=raw["AlarmName"],
                metric=metric["MetricName"],
                dimensions={each["Name"]: each["Value"] for each in metric.get("Dimensions", ())},
                notifies=bool(raw.get("ActionsEnabled") and raw.get("AlarmActions")),
            )
