"""A lab with a history answers with the past values of its own cluster, before those that were measured."""

import json
from dataclasses import asdict
from types import SimpleNamespace

import pytest

from hsmctl.lab.aws.past_metrics import PastCounts, PastMetrics
from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse

pytestmark = pytest.mark.extended

PAST = PastCounts(cluster_id="cluster-1", hsm_ids=["hsm-a"], since=0, until=250, keys=7, users=4, jobs=[(60, 120, 3)])


@pytest.mark.parametrize(
    ("cluster_id", "hsm_id", "missing_seconds", "values"),
    [
        ("cluster-1", "hsm-a", None, [7, 10, 7, 7, 6]),
        ("cluster-1", "hsm-a", 150, [7, 10, 6, 6, 6]),
        ("cluster-1", "hsm-a", 900, [6] * 5),
        ("cluster-1", "hsm-new", None, [6]),
        ("cluster-2", "hsm-a", 150, [6]),
    ],
)
def test_the_past_comes_before_the_present(tmp_path, cluster_id, hsm_id, missing_seconds, values):
    backdated = [(255, missing_seconds)] if missing_seconds else []
    (path := tmp_path / "history.json").write_text(json.dumps(asdict(PAST)))
    measured = {"MetricDataResults": [{"Id": "m", "Timestamps": [240], "Values": [6]}]}
    moto = SimpleNamespace(answer=lambda _: AwsResponse(body=json.dumps(measured).encode(), content_type="text"))
    dimensions = [{"Name": "ClusterId", "Value": cluster_id}, {"Name": "HsmId", "Value": hsm_id}]
    metric = {"Namespace": "AWS/CloudHSM", "MetricName": "HsmKeysTokenOccupied", "Dimensions": dimensions}
    query = {"Id": "m", "MetricStat": {"Metric": metric, "Period": 60, "Stat": "Maximum"}}
    request = {"MetricDataQueries": [query], "StartTime": 0, "EndTime": 600, "ScanBy": "TimestampAscending"}
    headers = {"x-amz-target": "Granite.GetMetricData"}
    call = AwsRequest(
        access_key_id="", region="r", service="monitoring", headers=headers, body=json.dumps(request).encode()
    )
    assert (
        json.loads(PastMetrics(path, "r", moto, backdated.copy)(call).body)["MetricDataResults"][0]["Values"] == values
    )
