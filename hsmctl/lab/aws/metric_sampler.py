"""Decides when the lab's HSMs are measured for CloudWatch, and when the values arrive there.

An idle lab is measured whenever CloudWatch is queried. A lab that runs sample applications ("busy"), or has an injected
fault of its metrics, is measured once a minute as on AWS: the lab's daemon calls `sample_due` in a loop.
`cloudwatch.py` collects the measurements with `take_arrived`.
"""

import threading
import zlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from hsmctl.aws.cluster import HsmState
from hsmctl.lab.aws.ec2_mirror import Clusters

_MINUTE = 60
_PARALLEL_MEASUREMENTS = 8
_GAP_ONE_IN = 5
"""Under the fault `metrics-gaps`, one minute in this many has no values."""

type Counts = Callable[[str], Mapping[str, Any] | None]
"""Takes an HSM's id and returns its number of `objects`, `session_keys` and `sessions`, and its `users`; None if the
HSM does not answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Distortion:
    """How the injected faults change the metrics of an HSM."""

    late_seconds: float = 0.0
    """How long a value takes to reach CloudWatch."""
    is_skewed: bool = False
    """Whether each HSM is measured at a different second of the minute."""
    has_gaps: bool = False
    """Whether some minutes have no values."""
    is_mute: bool = False
    """Whether none has."""


class _ClusterHsm(NamedTuple):
    cluster_id: str
    hsm_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MinuteSample:
    """The values of one HSM for one minute."""

    cluster_id: str
    hsm_id: str
    minute: float
    """The start of the minute, in seconds since the epoch."""
    counts: Mapping[str, Any] | None
    """The HSM's counts (see `Counts`); None if it did not answer."""
    taken: float
    """When the HSM was measured, in seconds since the epoch."""
    is_repeated: bool = False
    """Whether this measurement replaces an earlier one of the same minute."""


class MetricSampler:
    """Measures the HSMs, and holds each measurement until it is due to arrive in CloudWatch."""

    def __init__(
        self,
        clusters: Clusters,
        counts: Counts,
        distortion: Callable[[str | None], Distortion],
        clock: Callable[[], float],
        *,
        is_busy: Callable[[], bool] = lambda: False,
        has_history: bool = False,
    ) -> None:
        """Create a sampler without measurements.

        Args:
            distortion: Returns the faults' effect on the HSM with this id or, for None, the worst effect on any HSM.
            is_busy: Returns whether the lab's sample applications are running.
            has_history: Whether the lab has a generated day of past metrics (`--demo`).
        """
        self._clusters = clusters
        self._counts = counts
        self._distortion = distortion
        self._clock = clock
        self._is_busy = is_busy
        self._has_history = has_history
        self._lock = threading.Lock()
        self._in_transit: list[MinuteSample] = []
        self._last_minutes: dict[str, float] = {}
        """The last minute in which each HSM was due."""

    @property
    def is_regular(self) -> bool:
        """Whether the HSMs are measured once a minute: the lab is busy, or a fault distorts some HSM's metrics."""
        return self._is_busy() or self._distortion(None) != Distortion()

    def measure_all(self, minute: float) -> list[MinuteSample]:
        """Measure every HSM now, and label the measurements with `minute`."""
        return self._measure(self._measurable_hsms(), minute)

    def sample_due(self) -> None:
        """Measure the HSMs that are due in this minute, if the lab is measured once a minute."""
        if self.is_regular:
            self.sample_before_skip()

    def sample_before_skip(self) -> None:
        """Measure the HSMs that are due in this minute, even in an idle lab.

        This is called before the clock is moved forward, because the skipped minutes would otherwise have no values.
        """
        now = self._clock()
        minute = now // _MINUTE * _MINUTE
        due = self._due_hsms(minute, now - minute)
        self._last_minutes.update({member.hsm_id: minute for member in due})
        measurements = self._measure([member for member in due if not self._has_gap(member.hsm_id, minute)], minute)
        with self._lock:
            self._in_transit += measurements

    def measure_again(self) -> None:
        """Replace this minute's values in a busy lab, so that a new fault shows at once, as in an idle lab.

        Does nothing while a fault distorts the metrics. It also does nothing in a lab without past metrics: an extra
        measurement can catch a key in the middle of its replication, and such a lab may have no other values.
        """
        if not (self._has_history and self._is_busy()) or self._distortion(None) != Distortion():
            return
        minute = self._clock() // _MINUTE * _MINUTE
        members = self._measurable_hsms()
        self._last_minutes.update({member.hsm_id: minute for member in members})
        repeated = [replace(measurement, is_repeated=True) for measurement in self._measure(members, minute)]
        with self._lock:
            self._in_transit = [earlier for earlier in self._in_transit if earlier.minute != minute] + repeated

    def take_arrived(self) -> list[MinuteSample]:
        """Remove and return the measurements that have reached CloudWatch since the last call."""
        now = self._clock()
        with self._lock:
            measurements = self._in_transit
            self._in_transit = [measurement for measurement in measurements if self._arrival_time(measurement) > now]
            return [measurement for measurement in measurements if measurement not in self._in_transit]

    def _due_hsms(self, minute: float, second: float) -> list[_ClusterHsm]:
        """Return the HSMs to measure at this second of this minute.

        Normally all HSMs are measured together, at the first call in a minute. Under the fault `metrics-skewed`, each
        is measured once it has reached a second of its own, which is derived from its id.
        """
        if self._distortion(None).is_skewed:
            waiting = [member for member in self._measurable_hsms() if self._last_minutes.get(member.hsm_id) != minute]
            return [member for member in waiting if second >= _stable_hash(member.hsm_id) % (_MINUTE - 1)]
        if minute in self._last_minutes.values():
            return []  # an HSM that has joined since waits for the next minute
        return self._measurable_hsms()

    def _has_gap(self, hsm_id: str, minute: float) -> bool:
        distortion = self._distortion(hsm_id)
        return distortion.is_mute or (distortion.has_gaps and _stable_hash(f"{hsm_id} {minute}") % _GAP_ONE_IN == 0)

    def _arrival_time(self, measurement: MinuteSample) -> float:
        return measurement.taken + self._distortion(measurement.hsm_id).late_seconds

    def _measurable_hsms(self) -> list[_ClusterHsm]:
        return [
            _ClusterHsm(cluster.cluster_id, hsm.hsm_id)
            for cluster in self._clusters()
            for hsm in cluster.hsms.values()
            if hsm.state in (HsmState.ACTIVE, HsmState.DEGRADED) and hsm.measured_from <= self._clock()
        ]

    def _measure(self, members: Sequence[_ClusterHsm], minute: float) -> list[MinuteSample]:
        with ThreadPoolExecutor(_PARALLEL_MEASUREMENTS) as pool:
            all_counts = list(pool.map(self._counts, (member.hsm_id for member in members)))
        now = self._clock()
        return [
            MinuteSample(cluster_id=member.cluster_id, hsm_id=member.hsm_id, minute=minute, counts=counts, taken=now)
            for member, counts in zip(members, all_counts, strict=True)
        ]


def _stable_hash(text: str) -> int:
    """Return a number that looks random but is the same in every run."""
    return zlib.crc32(text.encode())
