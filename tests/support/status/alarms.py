"""Evaluates the alarms of a CloudFormation template as CloudWatch's user guide describes."""

import operator

_STATISTICS = {"Minimum": min, "Maximum": max}
_COMPARISONS = {"GreaterThanOrEqualToThreshold": operator.ge, "GreaterThanThreshold": operator.gt}


def firing(template, values_of):
    """The metrics in alarm, if every evaluated period has the values that `values_of` gives for an alarm."""
    names = set()
    for resource in template["Resources"].values():
        alarm = resource["Properties"]
        fires = alarm.get("TreatMissingData") == "breaching"
        if values := values_of(alarm):
            statistic = _STATISTICS[alarm["Statistic"]](values)
            fires = _COMPARISONS[alarm["ComparisonOperator"]](statistic, alarm["Threshold"])
        if fires and alarm["AlarmActions"]:
            names.add(alarm["MetricName"])
    return names
