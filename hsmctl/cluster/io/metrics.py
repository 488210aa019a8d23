"""Reads the HSMs' CloudWatch metrics (user guide, hsm-metrics-cw)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import translated
from hsmctl.aws.metrics import Sample, Samples
from hsmctl.connection import Service

NAMESPACE = "AWS/CloudHSM"
_MINUTE = 60
_DAY = 86_400
_MOST_QUERIES = 500
"""The limit of one GetMetricData."""


class AwsMetrics(Service):
    """The metrics of HSMs, from cloudwatch:GetMetricData."""

    def samples(self, cluster_id: str, hsm_ids: Sequence[str], metric: str, span: timedelta) -> Samples:
        """The values of a metric of these HSMs during the last `span`, oldest first.

        There is one value a minute, or the highest of each day if the span is more than a day.

        Raises:
            Denied: IAM does not allow cloudwatch:GetMetricData.
            Unreachable: CloudWatch did not answer.
        """
        return self.samples_across(dict.fromkeys(hsm_ids, cluster_id), metric, span)

    def samples_across(self, hsms: Mapping[str, str], metric: str, span: timedelta) -> Samples:
        """The same for HSMs of several clusters; `hsms` has the cluster of each."""
        parts = (
            dict(islice(hsms.items(), start, start + _MOST_QUERIES)) for start in range(0, len(hsms), _MOST_QUERIES)
        )
        return {name: values for part in parts for name, values in self._read(part, metric, span).items()}

    def _read(self, hsms: Mapping[str, str], metric: str, span: timedelta) -> Samples:
        hsm_ids_by_query = {f"m{index}": hsm_id for index, hsm_id in enumerate(hsms)}
        now = self.clock.now()
        period = _DAY if span.total_seconds() > _DAY else _MINUTE
        request: dict[str, Any] = {
            "MetricDataQueries": [
                _query(name, hsms[hsm], hsm, metric, period) for name, hsm in hsm_ids_by_query.items()
            ],
            "StartTime": now - span,
            "EndTime": now,
            "ScanBy": "TimestampAscending",
        }
        samples_by_hsm: dict[str, list[Sample]] = {}
        with translated("cloudwatch:GetMetricData"):
            for page in pages(self.aws.client("cloudwatch").get_metric_data, **request):
                for result in page["MetricDataResults"]:
                    samples_by_hsm.setdefault(hsm_ids_by_query[result["Id"]], []).extend(_samples(result))
        return {name: sorted(values, key=lambda sample: sample.at) for name, values in samples_by_hsm.items()}


def _query(name: str, cluster_id: str, hsm_id: str, metric: str, period: int) -> dict[str, Any]:
    dimensions = [{"Name": "ClusterId", "Value": cluster_id}, {"Name": "HsmId", "Value": hsm_id}]
    metric_fields = {"Namespace": NAMESPACE, "MetricName": metric, "Dimensions": dimensions}
    return {"Id": name, "MetricStat": {"Metric": metric_fields, "Period": period, "Stat": "Maximum"}}


def _samples(result: dict[str, Any]) -> list[Sample]:
    pairs = zip(result["Timestamps"], result["Values"], strict=True)
    return [Sample(_in_utc(moment), value) for moment, value in pairs]


def _in_utc(moment: datetime) -> datetime:
    if moment.tzinfo is None:
        return moment.replace(tzinfo=UTC)
    return moment.astimezone(UTC)
