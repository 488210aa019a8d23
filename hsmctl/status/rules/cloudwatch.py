"""Defines the three metrics that hsmctl publishes to CloudWatch for each cluster, and the alarms on them.

`Level` is the worst problem as a Nagios state (0 ok, 1 warning, 2 critical, 3 unknown). `DifferingKeys` counts the
problems with keys that differ between HSMs. `KeyCheckAge` is the time since all keys were last listed. `metrics serve`
and `metrics write` send the values, and `metrics rules --sns-topic` prints the alarms. Missing data raises an alarm, so
an exporter that has stopped is noticed.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from hsmctl.aws.metrics import OWN_NAMESPACE
from hsmctl.base.command import Command
from hsmctl.base.scale import NagiosState
from hsmctl.status.rules.key_check import difference_problems, is_unchecked, key_check_age, needs_key_check
from hsmctl.status.rules.problem import StatusTopic
from hsmctl.status.rules.status import ClusterStatus

PERIOD_SECONDS = 300
MOST_CLUSTERS = 500 // 3
"""The most clusters in a template: CloudFormation allows 500 resources, and each cluster has three alarms."""
LARGEST_DIRECT_TEMPLATE = 51_200
"""In bytes; CloudFormation takes a larger template only from S3."""
_LEVEL = "Level"
_DIFFERING = "DifferingKeys"
_AGE = "KeyCheckAge"


@dataclass(frozen=True, slots=True)
class _Alarm:
    metric: str
    says: str
    threshold: float
    periods: int
    """For how many periods every value must reach the threshold, or be missing."""


def metric_data(status: ClusterStatus) -> Iterator[dict[str, Any]]:
    """Yield a cluster's values as PutMetricData takes them. An unknown age is left out, which raises its alarm.

    `status.problems` are sorted worst first. A cluster needs no key check if it has no keys, has fewer than two ACTIVE
    HSMs, or is the temporary one of a restore test. That its keys or users could not be checked then does not count.
    """
    problems = status.problems
    if not needs_key_check(status.cluster):
        problems = tuple(problem for problem in problems if not is_unchecked(problem))
    level = problems[0].severity.level if problems else NagiosState.OK
    differing = sum(problem.topic is StatusTopic.KEYS for problem in difference_problems(status))
    values = [(_LEVEL, int(level), "None"), (_DIFFERING, differing, "Count")]
    if (age := key_check_age(status)) is not None:
        values.append((_AGE, round(age.total_seconds()), "Seconds"))
    for name, value, unit in values:
        yield {"MetricName": name, "Dimensions": _dimensions(status.cluster.cluster_id), "Value": value, "Unit": unit}


def alarm_template(cluster_ids: Sequence[str], topic_arn: str, sync_max_age: float, runbook: str) -> dict[str, Any]:
    """Return a CloudFormation template with the alarms of these clusters.

    Args:
        sync_max_age: The seconds without a listing of all keys after which that raises an alarm.
        runbook: The URL or command that each alarm's description refers to.
    """
    alarms = (
        _Alarm(_LEVEL, "A problem is critical, or something cannot be checked", int(NagiosState.CRITICAL), 3),
        _Alarm(_DIFFERING, "Keys differ between HSMs", 1, 2),
        _Alarm(_AGE, "No recent check has listed all keys", round(sync_max_age), 3),
    )
    resources = {}
    for cluster_id in cluster_ids:
        for alarm in alarms:
            advice = (
                "Run " + Command("status", cluster=cluster_id) + ". If data is missing, hsmctl has stopped publishing."
            )
            resources[cluster_id.replace("-", "") + alarm.metric] = {
                "Type": "AWS::CloudWatch::Alarm",
                "Properties": {
                    "AlarmDescription": f"{alarm.says}. " + advice + f" Runbook: {runbook}",
                    "Namespace": OWN_NAMESPACE,
                    "MetricName": alarm.metric,
                    "Dimensions": _dimensions(cluster_id),
                    "Statistic": "Minimum",
                    "Period": PERIOD_SECONDS,
                    "EvaluationPeriods": alarm.periods,
                    "ComparisonOperator": "GreaterThanOrEqualToThreshold",
                    "Threshold": alarm.threshold,
                    "TreatMissingData": "breaching",
                    "AlarmActions": [topic_arn],
                    "OKActions": [topic_arn],
                },
            }
    return {
        "Description": "CloudHSM alarms of hsmctl",
        "AWSTemplateFormatVersion": "2010-09-09",
        "Resources": resources,
    }


def _dimensions(cluster_id: str) -> list[dict[str, str]]:
    return [{"Name": "ClusterId", "Value": cluster_id}]
