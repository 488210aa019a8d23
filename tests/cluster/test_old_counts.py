"""Old counts are asked for in the periods that CloudWatch keeps, and a failed query is not taken for no values."""

from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.world import CLUSTER, HSMS, NOW, with_clients

from hsmctl.base.errors import Unreachable
from hsmctl.cluster.io.metrics import AwsMetrics

METRIC = "HsmKeysTokenOccupied"


def metrics_with(value_of, status="Complete"):
    def get_metric_data(**asked):
        query = asked["MetricDataQueries"][0]
        values = {"Timestamps": [asked["StartTime"]], "Values": [value_of(query["MetricStat"])]}
        return {"MetricDataResults": [{"Id": query["Id"], "StatusCode": status, **values}]}

    return AwsMetrics(with_clients(lambda *_: SimpleNamespace(get_metric_data=get_metric_data)))


@pytest.mark.parametrize(("days", "period"), [(14, 60), (14.95, 300), (62, 300), (62.95, 3600), (450, 3600)])
def test_the_period_is_one_that_cloudwatch_still_has(days, period):
    metrics = metrics_with(lambda query: query["Period"])
    (sample,) = metrics.samples_of_day(CLUSTER, HSMS, METRIC, NOW - timedelta(days=days))[HSMS[0]]
    assert sample.value == period


@pytest.mark.parametrize(("days", "lowest", "is_merged"), [(13, 4, False), (14, 4, True), (70, 5, False)])
def test_only_a_longer_period_with_different_values_hides_a_change(days, lowest, is_merged):
    metrics = metrics_with(lambda query: {"Minimum": lowest, "Maximum": 5}[query["Stat"]])
    assert metrics.has_merged_changes(CLUSTER, HSMS, METRIC, NOW - timedelta(days=days)) == is_merged


@pytest.mark.parametrize("status", ["InternalError", "Forbidden"])
def test_a_query_that_fails_inside_an_answer_is_an_error(status):
    with pytest.raises(Unreachable):
        metrics_with(lambda _: 5, status).samples_of_day(CLUSTER, HSMS, METRIC, NOW)


@pytest.mark.parametrize(
    ("lowest", "highest", "changed"),
    [
        ([5, 5, 5], [5, 5, 5], []),
        ([5, 4, 5], [5, 5, 5], [1]),
        ([5, 4, 4], [5, 5, 4], [1]),
        ([5, 5, 6], [5, 5, 6], [2]),
        ([4, 5, 5], [5, 5, 5], [0]),
    ],
    ids=["steady", "back again", "fall", "between two days", "first day"],
)
def test_the_days_on_which_a_count_changed(lowest, highest, changed):
    days = [NOW - timedelta(days=age) for age in (3, 2, 1)]

    def get_metric_data(**asked):
        query = asked["MetricDataQueries"][0]
        values = {"Minimum": lowest, "Maximum": highest}[query["MetricStat"]["Stat"]]
        return {"MetricDataResults": [{"Id": query["Id"], "Timestamps": days, "Values": values}]}

    metrics = AwsMetrics(with_clients(lambda *_: SimpleNamespace(get_metric_data=get_metric_data)))
    assert metrics.days_of_change(CLUSTER, HSMS, METRIC, days[0])[HSMS[0]] == [days[index] for index in changed]
