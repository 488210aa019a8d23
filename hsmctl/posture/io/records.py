"""Reads what records and reports events: CloudTrail's trails, alarms, and the log groups of HSMs."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, cached_property
from typing import Any

from hsmctl.aws.control_plane import pages, rows
from hsmctl.aws.errors import translated
from hsmctl.base.errors import Conflict, Denied, HsmctlError
from hsmctl.cluster.io.metrics import NAMESPACE
from hsmctl.connection import Service
from hsmctl.posture.io.batches import in_batches
from hsmctl.posture.rules.alarm_rules import fires
from hsmctl.posture.rules.event_pattern import matched_by_filter, matched_by_rule
from hsmctl.posture.rules.log_rules import SERVICE_ROLE
from hsmctl.posture.rules.records import AuditLogGroup, EventWatch, MetricAlarm, Recipient, Trail, TrailBucket

_PREFIX = "/aws/cloudhsm/"
_SILENT_SERVICES = ("automate", "autoscaling", "ec2", "firehose", "logs", "swf")
"""Actions and targets that act or store, and notify nobody."""
_Row = Mapping[str, Any]


class AwsAccountRecords(Service):
    """CloudTrail, CloudWatch, CloudWatch Logs, EventBridge and SNS of a region."""

    def trails(self) -> tuple[Trail, ...]:
        """The trails that cover the region, also those of other regions and of the organization."""
        with translated("cloudtrail:DescribeTrails"):
            found = self.aws.client("cloudtrail").describe_trails(includeShadowTrails=True)["trailList"]
        here = [raw for raw in found if raw.get("IsMultiRegionTrail") or f":{self.account.region}:" in raw["TrailARN"]]
        return tuple(in_batches(self.connection, here, self._trail))

    def _trail(self, raw: _Row) -> Trail:
        client = self.aws.client("cloudtrail")
        name = raw["TrailARN"]
        home_region, owner = name.split(":")[3:5]
        trail = Trail(
            name=raw["Name"],
            owner=owner,
            home_region=raw.get("HomeRegion", home_region),
            bucket=self._bucket(raw.get("S3BucketName", "")),
            is_validated=bool(raw.get("LogFileValidationEnabled")),
            of_organization=bool(raw.get("IsOrganizationTrail")),
            prefix=raw.get("S3KeyPrefix", "").strip("/"),
            kms_key=raw.get("KmsKeyId", ""),
        )
        try:
            with translated("cloudtrail:GetTrailStatus"):
                status = client.get_trail_status(Name=name)
            with translated("cloudtrail:GetEventSelectors"):
                selectors = client.get_event_selectors(TrailName=name)
        except Denied as error:
            return replace(trail, unread=str(error))
        return replace(
            trail,
            is_logging=bool(status.get("IsLogging")),
            selectors=selectors,
            log_group=""
            if status.get("LatestCloudWatchLogsDeliveryError")
            else raw.get("CloudWatchLogsLogGroupArn", ""),
            delivery_error=status.get("LatestDeliveryError", ""),
            digest_error=status.get("LatestDigestDeliveryError", ""),
            active_at=max(filter(None, map(status.get, ("LatestDeliveryTime", "StartLoggingTime"))), default=None),
        )

    def _bucket(self, name: str) -> TrailBucket:
        try:
            with translated("s3:GetLifecycleConfiguration"):
                rules = self.aws.client("s3").get_bucket_lifecycle_configuration(Bucket=name)["Rules"]
        except Denied as error:
            return TrailBucket(name=name, unread=str(error), is_foreign=self._is_foreign(name))
        except HsmctlError as error:
            return TrailBucket(name=name, unread="" if "NoSuchLifecycleConfiguration" in str(error) else str(error))
        return TrailBucket(name=name, life_cycle=rules)

    def _is_foreign(self, bucket: str) -> bool:
        """Whether the account is known not to own the bucket."""
        try:
            with translated("s3:ListAllMyBuckets"):
                found = pages(self.aws.client("s3").list_buckets, "ContinuationToken", Prefix=bucket)
                return all(row["Name"] != bucket for page in found for row in page.get("Buckets", ()))
        except HsmctlError:
            return False

    def alarms(self) -> tuple[MetricAlarm, ...]:
        """The alarms on metrics of CloudHSM, also those that compute with several metrics."""
        return self._alarms(lambda namespace, _: namespace == NAMESPACE)

    def _alarms(self, wanted: Callable[[str, str], bool]) -> tuple[MetricAlarm, ...]:
        """An alarm once for each of its metrics that is wanted, by namespace and name."""
        with translated("cloudwatch:DescribeAlarms"):
            kinds = ["MetricAlarm", "CompositeAlarm"]
            found = list(pages(self.aws.client("cloudwatch").describe_alarms, AlarmTypes=kinds))
        plain, composite = ([raw for page in found for raw in page.get(f"{kind}s", ())] for kind in kinds)
        recipient = cache(self._recipient)
        return tuple(
            replace(alarm, recipients=tuple(_recipients(raw, composite, recipient)))
            for raw in plain
            for namespace, alarm in _metrics(raw)
            if wanted(namespace, alarm.metric)
        )

    def _recipient(self, arn: str) -> Recipient:
        _, _, service, region, account, *_ = *arn.split(":"), "", "", "", ""
        if service in _SILENT_SERVICES:
            return Recipient(arn=arn, problem="sends no notification")
        if service != "sns":
            return Recipient(arn=arn)
        if account != self.account.caller().account:
            return Recipient(arn=arn, owner=account)
        try:
            return Recipient(arn=arn, problem=self._topic_problem(arn, region))
        except HsmctlError as error:
            return Recipient(arn=arn, unread=str(error))

    def _topic_problem(self, arn: str, region: str) -> str:
        if region != self.account.region:
            return "is in another region"
        sns = self.aws.client("sns")
        with translated("sns:GetTopicAttributes"):
            try:
                attributes = sns.get_topic_attributes(TopicArn=arn)["Attributes"]
            except sns.exceptions.NotFoundException:
                return "does not exist"
        if attributes.get("KmsMasterKeyId", "").endswith("alias/aws/sns"):
            return "is encrypted with alias/aws/sns, which CloudWatch and EventBridge cannot use"
        with translated("sns:ListSubscriptionsByTopic"):
            found = rows(sns.list_subscriptions_by_topic, "Subscriptions", TopicArn=arn)
        return (
            "" if any(row["SubscriptionArn"].startswith("arn:") for row in found) else "has no confirmed subscription"
        )

    def watches(self) -> tuple[EventWatch, ...]:
        """The enabled EventBridge rules and the metric filters that match deletions in CloudHSM."""
        place = self.account.caller().account, self.account.region
        return (*self._event_rules(*place), *self._metric_filters(*place))

    def _metric_filters(self, account: str, region: str) -> Iterator[EventWatch]:
        with translated("logs:DescribeMetricFilters"):
            found = list(pages(self._logs.describe_metric_filters, "nextToken"))
        for row in (row for page in found for row in page["metricFilters"]):
            if operations := matched_by_filter(row.get("filterPattern", ""), account, region):
                yield EventWatch(
                    name=row["filterName"],
                    operations=operations,
                    recipients=tuple(to for each in row["metricTransformations"] for to in self._told_of(each)),
                    log_group=row["logGroupName"],
                )

    def _told_of(self, made: _Row) -> Iterator[Recipient]:
        """The recipients of the alarms that one match of a metric filter triggers."""
        value = float(made["metricValue"]) if re.fullmatch(r"\d+(\.\d+)?", made["metricValue"]) else 0
        for alarm in self._alarms(lambda *metric: metric == (made["metricNamespace"], made["metricName"])):
            if set(alarm.dimensions) == set(made.get("dimensions", ())) and alarm.datapoints == 1:
                if not alarm.statistic:
                    doubt = f"review the expression of alarm {alarm.name}"
                    yield from (replace(to, unread=doubt) for to in alarm.recipients)
                elif fires(alarm, [value]) and (alarm.statistic == "SampleCount" or not fires(alarm, [0])):
                    yield from alarm.recipients

    def _event_rules(self, account: str, region: str) -> Iterator[EventWatch]:
        events = self.aws.client("events")
        with translated("events:ListRules"):
            found = [row for row in rows(events.list_rules, "Rules") if row.get("State") != "DISABLED"]
        for row in found:
            if operations := matched_by_rule(json.loads(row.get("EventPattern") or "{}"), account, region):
                with translated("events:ListTargetsByRule"):
                    targets = rows(events.list_targets_by_rule, "Targets", Rule=row["Name"])
                recipients = tuple(self._recipient(each["Arn"]) for each in targets)
                yield EventWatch(name=row["Name"], operations=operations, recipients=recipients)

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
                SERVICE_ROLE,
            )
        with translated("logs:DescribeLogStreams"):
            found = pages(self._logs.describe_log_streams, "nextToken", logGroupName=name)
            streams = frozenset(row["logStreamName"] for page in found for row in page["logStreams"])
        return AuditLogGroup(hsm_ids=streams, kept_days=groups[0].get("retentionInDays"))

    @cached_property
    def _logs(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("logs")


def _metrics(raw: _Row) -> Iterator[tuple[str, MetricAlarm]]:
    """The alarm for each metric that it uses, with the metric's namespace and without recipients."""
    used = [(raw, raw.get("Statistic", ""), raw)] if "MetricName" in raw else []
    for query in raw.get("Metrics", ()):
        if stat := query.get("MetricStat"):
            plain = len(raw["Metrics"]) == 1 and stat["Stat"].isalpha()
            used.append((stat["Metric"], stat["Stat"] if plain else "", stat))
        elif NAMESPACE in query.get("Expression", ""):
            names = dict.fromkeys(re.findall(r"\bHsm(?!Id)\w+", query["Expression"]))
            used += [({"Namespace": NAMESPACE, "MetricName": name}, "", query) for name in names]
    for metric, statistic, query in used:
        alarm = MetricAlarm(
            name=raw["AlarmName"],
            metric=metric["MetricName"],
            dimensions={each["Name"]: each["Value"] for each in metric.get("Dimensions", ())},
            recipients=(),
            statistic=statistic,
            operator=raw.get("ComparisonOperator", ""),
            threshold=raw.get("Threshold", 0),
            period=query.get("Period", 60),
            datapoints=raw.get("DatapointsToAlarm") or raw.get("EvaluationPeriods", 1),
            unit=query.get("Unit", ""),
        )
        yield metric.get("Namespace", ""), alarm


def _recipients(raw: _Row, composite: Sequence[_Row], read: Callable[[str], Recipient]) -> Iterator[Recipient]:
    """The alarm's enabled actions, and those of the composite alarms that use it."""
    if raw.get("ActionsEnabled", True):
        yield from map(read, raw.get("AlarmActions", ()))
    named = re.compile(rf"""ALARM\s*\(\s*["']?(arn:[^()]*:alarm:)?{re.escape(raw["AlarmName"])}["']?\s*\)""")
    for parent in (each for each in composite if named.search(each["AlarmRule"])):
        found = _recipients(parent, [each for each in composite if each is not parent], read)
        if re.search(r"\b(AND|NOT)\b", parent["AlarmRule"]):
            doubt = f"review the conditions of composite alarm {parent['AlarmName']}"
            found = (replace(to, unread=doubt) for to in found)
        yield from found
