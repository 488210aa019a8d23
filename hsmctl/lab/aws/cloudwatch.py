"""Copies the metrics and audit logs of the lab's HSMs into CloudWatch and CloudWatch Logs.

The library moto emulates both CloudWatch services for the lab, but knows nothing of the HSMs. So `MotoService` calls a
"mirror" before each request, which writes the latest data straight into moto's backend.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from hsmctl.lab.aws.cloudhsm_request import LabVpc
from hsmctl.lab.aws.metric_sampler import MetricSampler, MinuteSample
from hsmctl.lab.hsm.audit_log import AuditTrail

NAMESPACE = "AWS/CloudHSM"
USERS_MAX = 1_024
"""The maximum number of users of an hsm2m.medium (user guide, limits)."""

_METRIC_RETENTION = timedelta(hours=3)
_LONGEST_PERIOD = 300
"""In seconds; CloudWatch has values at least that often."""


class MetricMirror:
    """Writes the metrics to moto before each CloudWatch request: one value for each metric and minute.

    The metrics are those of an hsm2m.medium (user guide, hsm-metrics-cw). An HSM that does not answer has only
    HsmUnhealthy; its other metrics are missing, not zero.
    """

    def __init__(self, vpc: LabVpc, sampler: MetricSampler, clock: Callable[[], float]) -> None:
        self._vpc = vpc
        self._sampler = sampler
        self._clock = clock
        self._last_idle_measurements: Sequence[MinuteSample] = ()

    def __call__(self, region: str) -> None:
        """Add the measurements that have reached CloudWatch since the last request, and drop old ones.

        The sampler holds each measurement back until its delivery is due, and `take_arrived` hands it over once. There
        are two modes.

        While the lab's sample applications run, or an injected fault distorts the metrics, the sampler measures once a
        minute by itself (`is_regular`). Its measurements are added to the stored ones. A second measurement of the same
        minute (`is_repeated`) replaces that minute's stored values instead.

        An idle lab is not measured in the background. So it is measured now, and the result is stored under the last
        full minute. It replaces the values of that minute, so that repeated requests leave only one.
        """
        if region != self._vpc.region:
            return
        from moto.cloudwatch.models import cloudwatch_backends

        backend = cloudwatch_backends[self._vpc.account_id][region]
        last_minute = _last_full_minute(self._clock())
        measurements = self._sampler.take_arrived()
        if not self._sampler.is_regular:
            minute = last_minute.replace(tzinfo=UTC).timestamp()
            measurements = [earlier for earlier in measurements if earlier.minute < minute]
            current = self._with_departed(self._sampler.measure_all(minute), minute)
            measurements += _unobserved(self._last_idle_measurements, current)
            before_failure = self._before_failure(current)
            if not before_failure:
                self._last_idle_measurements = current
            measurements += before_failure
            measurements += current
        replaces_all = not self._sampler.is_regular
        replaced_minutes = {_to_naive_utc(newer.minute) for newer in measurements if replaces_all or newer.is_repeated}
        backend.metric_data[:] = [
            datum
            for datum in backend.metric_data
            if datum.namespace != NAMESPACE
            or (datum.timestamp > last_minute - _METRIC_RETENTION and datum.timestamp not in replaced_minutes)
        ]
        backend.put_metric_data(
            NAMESPACE, [datum for measurement in measurements for datum in self._metric_data(measurement)]
        )

    def _with_departed(self, current: Sequence[MinuteSample], minute: float) -> list[MinuteSample]:
        """Add this minute's values of the HSMs that have left since, because CloudWatch keeps those."""
        present_ids = {sample.hsm_id for sample in current}
        earlier = (sample for sample in self._last_idle_measurements if sample.minute == minute)
        return [*current, *(sample for sample in earlier if sample.hsm_id not in present_ids)]

    def _before_failure(self, current: Sequence[MinuteSample]) -> list[MinuteSample]:
        """Return this minute's last measurements before an HSM failed, moved to the minute before; empty if none did.

        Otherwise that HSM would lose its last counts, and older ones could bring back a gap that has closed.
        """
        previous = self._last_idle_measurements
        silent = {(sample.hsm_id, sample.minute) for sample in current if sample.counts is None}
        if not any(sample.counts and (sample.hsm_id, sample.minute) in silent for sample in previous):
            return []
        return [replace(sample, minute=sample.minute - 60) for sample in previous]

    def _metric_data(self, measurement: MinuteSample) -> list[dict[str, Any]]:
        """Return the data points of one measurement: each metric under each set of dimensions."""
        minute = _to_naive_utc(measurement.minute)
        return [
            {"MetricName": name, "Dimensions": dimensions, "Timestamp": minute, "Value": value, "Unit": "Count"}
            for name, value in metric_values(measurement.counts).items()
            for dimensions in _dimension_sets(self._vpc.region, measurement.cluster_id, measurement.hsm_id)
        ]


def _unobserved(earlier: Sequence[MinuteSample], current: Sequence[MinuteSample]) -> list[MinuteSample]:
    """Repeat the earlier measurements for the time in which nobody asked.

    Nothing is made up if an HSM was faulty before or after, because nobody knows when that began or ended.
    """
    if not (_are_equal(earlier) and _are_equal(current)):
        return []
    ends = {sample.hsm_id: int(sample.minute) for sample in current}
    repeated = []
    for sample in earlier:
        end = ends.get(sample.hsm_id, 0)
        start = max(int(sample.minute), end - int(_METRIC_RETENTION.total_seconds()))
        repeated += [replace(sample, minute=minute) for minute in range(start + _LONGEST_PERIOD, end, _LONGEST_PERIOD)]
    return repeated


def _are_equal(samples: Sequence[MinuteSample]) -> bool:
    """Return whether all HSMs answer, and those of each cluster have the same numbers of keys and users."""
    numbers = set()
    for sample in samples:
        if sample.counts is None:
            return False
        numbers.add((sample.cluster_id, sample.counts["objects"], len(sample.counts["users"])))
    return len(numbers) == len({sample.cluster_id for sample in samples})


def metric_values(counts: Mapping[str, Any] | None) -> Mapping[str, float]:
    """Return an HSM's CloudWatch metrics by name.

    Args:
        counts: The HSM's numbers of stored `objects`, `session_keys` and `sessions`, and its list of `users`. None for
            an HSM that does not answer.
    """
    if counts is None:
        return {"HsmUnhealthy": 1.0}
    return {
        "HsmUnhealthy": 0.0,
        "HsmKeysTokenOccupied": float(counts["objects"]),
        "HsmKeysSessionOccupied": float(counts.get("session_keys", 0)),
        "HsmSessionCount": float(counts["sessions"]),
        "HsmUsersAvailable": float(USERS_MAX - len(counts["users"])),
    }


def _dimension_sets(region: str, cluster_id: str, hsm_id: str) -> list[list[dict[str, str]]]:
    """Return the sets of dimensions under which each value is published: HSM, cluster and region."""
    cluster = {"Name": "ClusterId", "Value": cluster_id}
    return [[cluster, {"Name": "HsmId", "Value": hsm_id}], [cluster], [{"Name": "Region", "Value": region}]]


def _last_full_minute(now: float) -> datetime:
    """Return the start of the last full minute, so that a query sent up to a minute ago still includes it."""
    return _to_naive_utc(now // 60 * 60 - 60)


def _to_naive_utc(moment: float) -> datetime:
    """Convert seconds since the epoch to the naive UTC time that moto uses."""
    return datetime.fromtimestamp(moment, UTC).replace(tzinfo=None)


class AuditMirror:
    """Writes the audit logs to moto before each CloudWatch Logs request.

    The log group is `/aws/cloudhsm/CLUSTER`, with one stream for each HSM, and one for its certificates.
    """

    def __init__(self, vpc: LabVpc, trail: AuditTrail) -> None:
        self._vpc = vpc
        self._trail = trail
        self._delivered_counts: dict[str, int] = {}

    def __call__(self, region: str) -> None:
        """Copy new log entries to moto. `region` is that of the request, or empty while moto is being set up."""
        from moto.logs.models import logs_backends

        if region not in ("", self._vpc.region):
            return
        backend = logs_backends[self._vpc.account_id][self._vpc.region]
        for cluster_id, hsm_id in self._trail.streams():
            group_name = f"/aws/cloudhsm/{cluster_id}"
            backend.ensure_log_group(group_name)
            group = backend.groups[group_name]
            if hsm_id not in group.streams:
                group.create_log_stream(hsm_id)
                self._delivered_counts[hsm_id] = 0
            new_entries = self._trail.entries(cluster_id, hsm_id)[self._delivered_counts[hsm_id] :]
            if new_entries:
                events = [{"timestamp": entry.milliseconds, "message": entry.text} for entry in new_entries]
                group.put_log_events(hsm_id, events)
                self._delivered_counts[hsm_id] += len(new_entries)
