"""Sends hsmctl's own metrics to CloudWatch, for `metrics serve` and `metrics write` with `--cloudwatch`.

`rules/cloudwatch.py` computes the values of each cluster, and defines the alarms on them.
"""

from collections.abc import Mapping, Sequence
from itertools import batched

from hsmctl.aws.errors import aws_errors
from hsmctl.aws.metrics import OWN_NAMESPACE
from hsmctl.connection import Service

_MOST_VALUES = 1_000
"""The limit of one PutMetricData."""


class MetricPublisher(Service):
    """Publishes in the context's account. CloudWatch dates the values, so this machine's clock does not matter."""

    def publish(self, region: str, metric_data: Sequence[Mapping[str, object]]) -> None:
        """Send the values; raises an HsmctlError if CloudWatch refuses or does not answer."""
        for batch in batched(metric_data, _MOST_VALUES):
            with aws_errors("cloudwatch:PutMetricData"):
                self.aws.client("cloudwatch", region).put_metric_data(Namespace=OWN_NAMESPACE, MetricData=batch)
