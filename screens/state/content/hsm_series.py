"""Reads the time series for the plots of HSMs.

Five come from CloudWatch: keys, users, sessions, health and temperature. The sixth comes from the stored sync checks,
with 1 for a failed check and 0 for a passed one.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from functools import partial
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.safety_checks import UNHEALTHY
from hsmctl.connection import Connection
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.token.rules.hsm_limits import limits
from hsmctl.token.rules.hsm_types import type_named

USUAL_SPAN = timedelta(hours=1)
_METRICS = {
    "keys": KEY_METRIC,
    "users": USER_METRIC,
    "sessions": "HsmSessionCount",
    "unhealthy": UNHEALTHY,
    "temperature": "HsmTemperature",
}
_CHECKS = "sync check"
"""The name of the series if the checks have read single HSMs."""
_CLUSTER_CHECKS = "cluster sync"
"""The name of the series if the last check judged only the cluster as a whole."""


class HsmSeries(NamedTuple):
    """The samples of one metric, oldest first; among those of the same time, the highest is last."""

    name: str
    samples: Sequence[Sample]
    error: HsmctlError | None = None
    absent: str = ""
    """The text to show if there are no samples."""

    @property
    def alarm(self) -> bool:
        """Whether a value above 0 is a problem."""
        return self.name in ("unhealthy", _CHECKS, _CLUSTER_CHECKS)


class HsmHistory(NamedTuple):
    """All series of one period."""

    since: datetime
    until: datetime
    series: tuple[HsmSeries, ...]


def read_history(connection: Connection, cluster: Cluster, hsm_ids: Sequence[str], since: datetime) -> HsmHistory:
    """Read all series in parallel; one that fails carries its error. This blocks, so call it on a thread."""
    names = (*_METRICS, _CHECKS)
    clock = connection.clock
    read = partial(_read_series, connection, cluster, hsm_ids, since)
    series = {}
    for name, outcome in fan_out(names, read, clock=clock):
        if isinstance(outcome, Failed):
            series[name] = HsmSeries(name, (), outcome.error)
        else:
            series[name] = outcome.value
    return HsmHistory(since, clock.now(), tuple(series[name] for name in names))


def _read_series(
    connection: Connection, cluster: Cluster, hsm_ids: Sequence[str], since: datetime, name: str
) -> HsmSeries:
    if name == _CHECKS:
        checks = connection.history.checks(cluster.cluster_id, since)
        if checks and not checks[-1].replicas:
            name = _CLUSTER_CHECKS
        return HsmSeries(name, tuple(_failure_samples(checks, hsm_ids)), absent="no check in this period")
    span = connection.clock.now() - since
    samples_by_hsm = connection.use(AwsMetrics).samples(cluster.cluster_id, hsm_ids, _METRICS[name], span)
    samples = [sample for hsm_samples in samples_by_hsm.values() for sample in hsm_samples]
    if name == "users":  # CloudWatch counts the users that can still be created
        samples = [Sample(sample.at, limits(cluster.hsm_type).users - sample.value) for sample in samples]
    samples.sort(key=lambda sample: (sample.at, sample.value))
    unpublished = name == "temperature" and not type_named(cluster.hsm_type).reports_temperature
    absent = "not published" if unpublished else "no value in this period"
    return HsmSeries(name, samples, absent=absent)


def _failure_samples(checks: Sequence[PastCheck], hsm_ids: Sequence[str]) -> Iterator[Sample]:
    """Yield 1 for each failed check, else 0. Where HSMs cannot be asked one by one, the cluster's result counts.

    A check's `replicas` are the HSMs that it read one by one. It has failed for `hsm_ids` if one of them could not be
    read (`keys` is None) or had differing keys (`wrong`). A check that read only other HSMs gives no sample.
    """
    for check in checks:
        own_replicas = [replica for replica in check.replicas if replica.name in hsm_ids]
        if own_replicas:
            yield Sample(check.at, float(any(replica.keys is None or replica.wrong for replica in own_replicas)))
        elif not check.replicas:
            yield Sample(check.at, float(check.is_alarm))
