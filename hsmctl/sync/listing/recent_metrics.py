"""Caches the recent CloudWatch values of the HSMs of some clusters.

Several parts of one check need the same metric, often from different threads. Each metric is read only once, for all
HSMs together. The values are returned as `Samples`: a time series for each HSM id.
"""

from collections.abc import Sequence
from datetime import timedelta
from threading import Lock

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Samples
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import FanOut
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.connection import Connection
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

_SPAN = timedelta(minutes=15)
"""The period that is read. HSMs report one value a minute, some minutes late."""
_LONG_SPAN = timedelta(hours=1)
"""Key counts are read further back, to show when they began to differ, and so is what is plotted."""


class RecentMetrics:
    """Reads a metric for every ACTIVE HSM when it is first needed, and keeps the values or the error.

    The cache never expires, so an instance serves one check.
    """

    def __init__(self, connection: Connection, clusters: Sequence[Cluster], plotted: Sequence[str] = ()) -> None:
        self._long_metrics = {KEY_METRIC, *plotted}
        self._connection = connection
        self._hsms = {hsm.hsm_id: cluster.cluster_id for cluster in clusters for hsm in cluster.active_hsms}
        self._locks: dict[str, Lock] = {}
        self._answers: dict[str, Samples | HsmctlError] = {}

    def read_ahead(self, metrics: Sequence[str]) -> None:
        """Start to read these metrics in the background, in parallel."""
        FanOut(metrics, self._read_once, self._connection.clock)

    def samples(self, metric: str, hsm_ids: Sequence[str]) -> Samples:
        """The values of a metric of these HSMs, oldest first.

        Raises:
            Denied: IAM does not allow cloudwatch:GetMetricData.
            Unreachable: CloudWatch did not answer.
        """
        answer = self._read_once(metric)
        if isinstance(answer, HsmctlError):
            raise answer
        return {name: answer[name] for name in hsm_ids if name in answer}

    def _read_once(self, metric: str) -> Samples | HsmctlError:
        with self._locks.setdefault(metric, Lock()):
            if metric not in self._answers:
                span = _LONG_SPAN if metric in self._long_metrics else _SPAN
                try:
                    self._answers[metric] = self._connection.use(AwsMetrics).samples_across(self._hsms, metric, span)
                except HsmctlError as error:
                    self._answers[metric] = error
            return self._answers[metric]
