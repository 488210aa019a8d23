"""Reads trails, alarms, event rules and log groups from AWS, for the posture rules about logs and alarms (LG).

A recipient is an action of an alarm or a target of an event rule; for an SNS topic, this module also finds out whether
a notification would reach anybody. A watch is an EventBridge rule or a metric filter that matches deletions in
CloudHSM. If a detail cannot be read, the reason goes into the field `unread` of its object, and the rest is still
returned.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache, cached_property
from typing import Any

from hsmctl.aws.control_plane import pages, rows
from hsmctl.aws.errors import IamDenial, aws_errors, step_after
from hsmctl.base.errors import Denied, HsmctlError, NotFound, UsageError
from hsmctl.cluster.io.metrics import NAMESPACE
from hsmctl.connection import Service
from hsmctl.posture.io.batches import read_in_batches
from hsmctl.posture.rules.alarm_rules import fires
from hsmctl.posture.rules.event_pattern import deletions_matched_by_filter, deletions_matched_by_rule
from hsmctl.posture.rules.log_rules import SERVICE_ROLE
from hsmctl.posture.rules.records import (
    AUDITOR_POLICY,
    AuditLogGroup,
    EventWatch,
    MetricAlarm,
    Recipient,
    Trail,
    TrailBucket,
)

_LOG_GROUP_PREFIX = "/aws/cloudhsm/"
_SILENT_SERVICES = ("automate", "autoscaling", "ec2", "firehose", "logs", "swf")
"""The services whose alarm actions and event targets act or store, and notify nobody."""
type _Row = Mapping[str, Any]


class AwsAccountRecords(Service):
    """Reads CloudTrail, CloudWatch, CloudWatch Logs, EventBridge and SNS in one region."""

    def trails(self) -> tuple[Trail, ...]:
        """Return the trails that cover the region, including those of other regions and of the organization."""
        with aws_errors("cloudtrail:DescribeTrails"):
            all_trails = self.aws.client("cloudtrail").describe_trails(includeShadowTrails=True)["trailList"]
        covering_trails = [
            raw for raw in all_trails if raw.get("IsMultiRegionTrail") or f":{self.account.region}:" in raw["TrailARN"]
        ]
        return tuple(read_in_batches(self.connection, covering_trails, self._read_trail))

    def _read_trail(self, raw: _Row) -> Trail:
        """Add the status, selectors and bucket to a row of DescribeTrails."""
        client = self.aws.client("cloudtrail")
        name = raw["TrailARN"]
        home_region, owner = name.split(":")[3:5]
        trail = Trail(
            name=raw["Name"],
            owner=owner,
            home_region=raw.get("HomeRegion", home_region),
            bucket=self._read_bucket(raw.get("S3BucketName", "")),
            is_validated=bool(raw.get("LogFileValidationEnabled")),
            of_organization=bool(raw.get("IsOrganizationTrail")),
            prefix=raw.get("S3KeyPrefix", "").strip("/"),
            kms_key=raw.get("KmsKeyId", ""),
        )
        try:
            with aws_errors("cloudtrail:GetTrailStatus"):
                status = client.get_trail_status(Name=name)
            with aws_errors("cloudtrail:GetEventSelectors"):
                selectors = client.get_event_selectors(TrailName=name)
        except Denied as error:
            return replace(trail, unread=str(error))
        log_group = raw.get("CloudWatchLogsLogGroupArn", "")
        if status.get("LatestCloudWatchLogsDeliveryError"):
            log_group = ""
        return replace(
            trail,
            is_logging=bool(status.get("IsLogging")),
            selectors=selectors,
            log_group=log_group,
            delivery_error=status.get("LatestDeliveryError", ""),
            digest_error=status.get("LatestDigestDeliveryError", ""),
            active_at=max(filter(None, map(status.get, ("LatestDeliveryTime", "StartLoggingTime"))), default=None),
        )

    def _read_bucket(self, name: str) -> TrailBucket:
        try:
            with aws_errors("s3:GetLifecycleConfiguration"):
                rules = self.aws.client("s3").get_bucket_lifecycle_configuration(Bucket=name)["Rules"]
        except Denied as error:
            return TrailBucket(name=name, unread=str(error), is_foreign=self._is_foreign(name))
        except HsmctlError as error:
            return TrailBucket(name=name, unread="" if "NoSuchLifecycleConfiguration" in str(error) else str(error))
        return TrailBucket(name=name, life_cycle=rules)

    def _is_foreign(self, bucket: str) -> bool:
        """Return whether the bucket is known to belong to another account."""
        try:
            with aws_errors("s3:ListAllMyBuckets"):
                bucket_pages = pages(self.aws.client("s3").list_buckets, Prefix=bucket)
                return all(row["Name"] != bucket for page in bucket_pages for row in page.get("Buckets", ()))
        except HsmctlError:
            return False

    def alarms(self) -> tuple[MetricAlarm, ...]:
        """Return the alarms on metrics of CloudHSM, including those that compute with several metrics."""
        return self._read_alarms(lambda namespace, _: namespace == NAMESPACE)

    def _read_alarms(self, is_wanted: Callable[[str, str], bool]) -> tuple[MetricAlarm, ...]:
        """Return each alarm once for every metric that it uses and that `is_wanted` accepts by namespace and name."""
        with aws_errors("cloudwatch:DescribeAlarms"):
            kinds = ["MetricAlarm", "CompositeAlarm"]
            alarm_pages = list(pages(self.aws.client("cloudwatch").describe_alarms, AlarmTypes=kinds))
        plain = [raw for page in alarm_pages for raw in page.get("MetricAlarms", ())]
        composite = [raw for page in alarm_pages for raw in page.get("CompositeAlarms", ())]
        read_recipient = cache(self._read_recipient)
        return tuple(
            replace(alarm, recipients=tuple(_recipients(raw, composite, read_recipient, cache(self._is_muted))))
            for raw in plain
            for namespace, alarm in _alarms_by_metric(raw)
            if is_wanted(namespace, alarm.metric)
        )

    def _is_muted(self, alarm_name: str) -> bool:
        """Return whether a mute rule suppresses the alarm's actions now. A role of an earlier release cannot tell."""
        with suppress(IamDenial, UsageError), aws_errors("cloudwatch:ListAlarmMuteRules"):
            list_rules = self.aws.client("cloudwatch").list_alarm_mute_rules
            return bool(list_rules(AlarmName=alarm_name, Statuses=["ACTIVE"]).get("AlarmMuteRuleSummaries"))
        return False

    def _read_recipient(self, arn: str) -> Recipient:
        """Find out whether a notification to this ARN would reach anybody.

        The result has a `problem` if it would not, the `owner` if the SNS topic is in another account and cannot be
        examined, and `unread` if reading the topic failed. With none of these, the recipient works; that is assumed for
        services other than SNS that can notify, such as Lambda.
        """
        padded_parts = arn.split(":") + [""] * 4
        service, region, account = padded_parts[2:5]
        if service in _SILENT_SERVICES:
            return Recipient(arn=arn, problem="sends no notification")
        if service != "sns":
            return Recipient(arn=arn)
        if account != self.account.caller().account:
            return Recipient(arn=arn, owner=account)
        try:
            return Recipient(arn=arn, problem=self._topic_problem(arn, region))
        except HsmctlError as error:
            return Recipient(arn=arn, unread=str(error), fix=step_after(error, AUDITOR_POLICY))

    def _topic_problem(self, arn: str, region: str) -> str:
        """Return why an SNS topic of this account notifies nobody; empty if it works."""
        if region != self.account.region:
            return "is in another region"
        sns = self.aws.client("sns")
        with aws_errors("sns:GetTopicAttributes"):
            try:
                attributes = sns.get_topic_attributes(TopicArn=arn)["Attributes"]
            except sns.exceptions.NotFoundException:
                return "does not exist"
        if attributes.get("KmsMasterKeyId", "").endswith("alias/aws/sns"):
            return "is encrypted with alias/aws/sns, which CloudWatch and EventBridge cannot use"
        with aws_errors("sns:ListSubscriptionsByTopic"):
            subscriptions = rows(sns.list_subscriptions_by_topic, "Subscriptions", TopicArn=arn)
        if any(row["SubscriptionArn"].startswith("arn:") for row in subscriptions):
            return ""
        return "has no confirmed subscription"

    def watches(self) -> tuple[EventWatch, ...]:
        """Return the enabled EventBridge rules and the metric filters that match deletions in CloudHSM."""
        account_and_region = self.account.caller().account, self.account.region
        return (*self._event_rules(*account_and_region), *self._metric_filters(*account_and_region))

    def _metric_filters(self, account: str, region: str) -> Iterator[EventWatch]:
        with aws_errors("logs:DescribeMetricFilters"):
            filter_pages = list(pages(self._logs.describe_metric_filters))
        for row in (row for page in filter_pages for row in page["metricFilters"]):
            if operations := deletions_matched_by_filter(row.get("filterPattern", ""), account, region):
                yield EventWatch(
                    name=row["filterName"],
                    operations=operations,
                    recipients=tuple(
                        _with_selection_doubt(recipient, row)
                        for transformation in row["metricTransformations"]
                        for recipient in self._filter_recipients(transformation)
                    ),
                    log_group=row["logGroupName"],
                )

    def _filter_recipients(self, transformation: _Row) -> Iterator[Recipient]:
        """Yield the recipients of the alarms that a single match of a metric filter triggers.

        Such an alarm has the filter's metric and dimensions, and needs only one data point. It must fire on the value
        of a match and not on 0, unless it counts samples. An alarm that uses an expression or a percentile has no
        `statistic` and cannot be tested, so its recipients are marked `unread`.

        Args:
            transformation: The filter's metric transformation, which names the metric and the value of a match.
        """
        value = (
            float(transformation["metricValue"]) if re.fullmatch(r"\d+(\.\d+)?", transformation["metricValue"]) else 0
        )
        for alarm in self._read_alarms(
            lambda *metric: metric == (transformation["metricNamespace"], transformation["metricName"])
        ):
            if set(alarm.dimensions) == set(transformation.get("dimensions", ())) and alarm.datapoints == 1:
                if not alarm.statistic:
                    doubt = f"review the expression of alarm {alarm.name}"
                    yield from (replace(recipient, unread=doubt) for recipient in alarm.recipients)
                elif fires(alarm, [value]) and (alarm.statistic == "SampleCount" or not fires(alarm, [0])):
                    yield from alarm.recipients

    def _event_rules(self, account: str, region: str) -> Iterator[EventWatch]:
        events = self.aws.client("events")
        with aws_errors("events:ListRules"):
            enabled_rules = [row for row in rows(events.list_rules, "Rules") if row.get("State") != "DISABLED"]
        for row in enabled_rules:
            if operations := deletions_matched_by_rule(json.loads(row.get("EventPattern") or "{}"), account, region):
                with aws_errors("events:ListTargetsByRule"):
                    targets = rows(events.list_targets_by_rule, "Targets", Rule=row["Name"])
                recipients = tuple(self._read_recipient(target["Arn"]) for target in targets)
                yield EventWatch(name=row["Name"], operations=operations, recipients=recipients)

    def audit_log(self, cluster_id: str) -> AuditLogGroup:
        """Return the log group of a cluster's audit logs. Raises NotFound if there is none."""
        name = f"{_LOG_GROUP_PREFIX}{cluster_id}"
        with aws_errors("logs:DescribeLogGroups"):
            group_pages = pages(self._logs.describe_log_groups, logGroupNamePrefix=name)
            groups = [row for page in group_pages for row in page["logGroups"]]
        if not groups or groups[0]["logGroupName"] != name:
            raise NotFound(
                f"no log group {name}",
                "CloudHSM has not delivered audit logs for this cluster",
                SERVICE_ROLE,
            )
        with aws_errors("logs:DescribeLogStreams"):
            stream_pages = pages(self._logs.describe_log_streams, logGroupName=name)
            streams = {row["logStreamName"]: row for page in stream_pages for row in page["logStreams"]}
        last_entries = {
            name: datetime.fromtimestamp(milliseconds / 1000, UTC)
            for name, stream in streams.items()
            if (milliseconds := stream.get("lastEventTimestamp"))
        }
        return AuditLogGroup(
            hsm_ids=frozenset(streams),
            kept_days=groups[0].get("retentionInDays"),
            retention_policy=groups[0].get("retentionPolicyName", ""),
            last_entries=last_entries,
        )

    @cached_property
    def _logs(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("logs")


def _with_selection_doubt(recipient: Recipient, metric_filter: _Row) -> Recipient:
    """Mark the recipient of a filter that sees only the events of some accounts or regions."""
    if metric_filter.get("fieldSelectionCriteria") and not recipient.unread:
        return replace(recipient, unread=f"review the field selection of metric filter {metric_filter['filterName']}")
    return recipient


def _alarms_by_metric(raw: _Row) -> Iterator[tuple[str, MetricAlarm]]:
    """Yield a namespace and an alarm without recipients for each metric that a row of DescribeAlarms uses.

    The `statistic` is left empty unless the threshold applies directly to one metric with a plain statistic such as
    Maximum.
    """
    # Each entry is the metric, its statistic, and the part of the row that has its period and unit.
    used = [(raw, raw.get("Statistic", ""), raw)] if "MetricName" in raw else []
    for query in raw.get("Metrics", ()):
        if stat := query.get("MetricStat"):
            is_plain = len(raw["Metrics"]) == 1 and stat["Stat"].isalpha()
            used.append((stat["Metric"], stat["Stat"] if is_plain else "", stat))
        elif NAMESPACE in query.get("Expression", ""):
            names = dict.fromkeys(re.findall(r"\bHsm(?!Id)\w+", query["Expression"]))
            used += [({"Namespace": NAMESPACE, "MetricName": name}, "", query) for name in names]
    for metric, statistic, query in used:
        alarm = MetricAlarm(
            name=raw["AlarmName"],
            metric=metric["MetricName"],
            dimensions={dimension["Name"]: dimension["Value"] for dimension in metric.get("Dimensions", ())},
            recipients=(),
            statistic=statistic,
            operator=raw.get("ComparisonOperator", ""),
            threshold=raw.get("Threshold", 0),
            period=query.get("Period", 60),
            datapoints=raw.get("DatapointsToAlarm") or raw.get("EvaluationPeriods", 1),
            unit=query.get("Unit", ""),
        )
        yield metric.get("Namespace", ""), alarm


def _recipients(
    raw: _Row, composite: Sequence[_Row], read_recipient: Callable[[str], Recipient], is_muted: Callable[[str], bool]
) -> Iterator[Recipient]:
    """Yield the recipients of the alarm's enabled actions, and those of the composite alarms that use it.

    A composite alarm with AND or NOT may stay silent when this alarm fires, so its recipients are marked `unread`.

    Args:
        composite: All composite alarms, as DescribeAlarms returns them.
    """
    if raw.get("ActionsEnabled", True):
        for recipient in map(read_recipient, raw.get("AlarmActions", ())):
            if not recipient.problem and is_muted(raw["AlarmName"]):
                yield replace(recipient, problem="gets nothing while a mute rule of the alarm is active")
            else:
                yield recipient
    reference = re.compile(rf"""ALARM\s*\(\s*["']?(arn:[^()]*:alarm:)?{re.escape(raw["AlarmName"])}["']?\s*\)""")
    for parent in (alarm for alarm in composite if reference.search(alarm["AlarmRule"])):
        recipients = _recipients(
            parent, [alarm for alarm in composite if alarm is not parent], read_recipient, is_muted
        )
        if re.search(r"\b(AND|NOT)\b", parent["AlarmRule"]):
            doubt = f"review the conditions of composite alarm {parent['AlarmName']}"
            recipients = (replace(recipient, unread=doubt) for recipient in recipients)
        yield from recipients
