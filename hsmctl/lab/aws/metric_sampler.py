"""When the HSMs are measured for CloudWatch, and when their values arrive there.

An idle lab is measured whenever CloudWatch is asked. One with applications, or with a fault of its metrics, is measured
once a minute, as on AWS.
"""

from __future__ import annotations

import threading
import zlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from hsmctl.aws.cluster import HsmState
from hsmctl.lab.aws.ec2_mirror import Clusters

_MINUTE = 60
_ASKED_AT_ONCE = 8
_GAP_ONE_IN = 5

Counts = Callable[[str], Mapping[str, Any] | None]
"""The HSM's number of `objects`, `session_keys` and `sessions`, and its `users`; None if it does not answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Distortion:
    """What faults do to the values of an HSM."""

    late_seconds: float = 0.0
    is_skewed: bool = False
    has_gaps: bool = False


class _Member(NamedTuple):
    cluster_id: str
    hsm_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """The values of one HSM for one minute."""

    cluster_id: str
    hsm_id: str
    minute: float
    """Its start, in seconds since the epoch."""
    counts: Mapping[str, Any] | None
    taken: float
    is_repeated: bool = False
    """Whether it replaces an earlier one of its minute."""


class MetricSampler:
    """Measures the HSMs, and keeps their values until they arrive."""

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
        """`distortion` gives that of an HSM or, for None, the worst of all."""
        self._clusters = clusters
        self._counts = counts
        self._distortion = distortion
        self._clock = clock
        self._is_busy = is_busy
        self._has_history = has_history
        self._lock = threading.Lock()
        self._under_way: list[Measurement] = []
        self._last_minutes: dict[str, float] = {}
        """The last minute in which each HSM was due."""

    @property
    def is_regular(self) -> bool:
        """Whether the HSMs are measured once a minute."""
        return self._is_busy() or self._distortion(None) != Distortion()

    def measure_all(self, minute: float) -> list[Measurement]:
        """Measure every HSM now, for this minute."""
        return self._measure(self._members(), minute)

    def sample_due(self) -> None:
        """Measure the HSMs whose second of this minute has come."""
        if self.is_regular:
            self.sample_before_skip()

    def sample_before_skip(self) -> None:
        """The same also in an idle lab, whose skipped minutes would else have no values."""
        now = self._clock()
        minute = now // _MINUTE * _MINUTE
        due = self._due(minute, now - minute)
        self._last_minutes.update({member.hsm_id: minute for member in due})
        measurements = self._measure([member for member in due if not self._has_gap(member.hsm_id, minute)], minute)
        with self._lock:
            self._under_way += measurements

    def measure_again(self) -> None:
        """Replace this minute's values of a busy lab, so that a fault shows at once, as it does in an idle one.

        Not without a history: values that were taken while a key is being copied would then be all there are.
        """
        if not (self._has_history and self._is_busy()) or self._distortion(None) != Distortion():
            return
        minute = self._clock() // _MINUTE * _MINUTE
        members = self._members()
        self._last_minutes.update({member.hsm_id: minute for member in members})
        repeated = [replace(measurement, is_repeated=True) for measurement in self._measure(members, minute)]
        with self._lock:
            self._under_way = [earlier for earlier in self._under_way if earlier.minute != minute] + repeated

    def take_arrived(self) -> list[Measurement]:
        """The values that have arrived since the last call."""
        now = self._clock()
        with self._lock:
            measurements = self._under_way
            self._under_way = [measurement for measurement in measurements if self._arrival(measurement) > now]
            return [measurement for measurement in measurements if measurement not in self._under_way]

    def _due(self, minute: float, second: float) -> list[_Member]:
        if self._distortion(None).is_skewed:
            waiting = [member for member in self._members() if self._last_minutes.get(member.hsm_id) != minute]
            return [member for member in waiting if second >= _scatter(member.hsm_id) % (_MINUTE - 1)]
        if minute in self._last_minutes.values():
            return []  # an HSM that has joined since waits for the next minute
        return self._members()

    def _has_gap(self, hsm_id: str, minute: float) -> bool:
        return self._distortion(hsm_id).has_gaps and _scatter(f"{hsm_id} {minute}") % _GAP_ONE_IN == 0

    def _arrival(self, measurement: Measurement) -> float:
        return measurement.taken + self._distortion(measurement.hsm_id).late_seconds

    def _members(self) -> list[_Member]:
        return [
            _Member(cluster.cluster_id, hsm.hsm_id)
            for cluster in self._clusters()
            for hsm in cluster.hsms.values()
            if hsm.state in (HsmState.ACTIVE, HsmState.DEGRADED)
        ]

    def _measure(self, members: Sequence[_Member], minute: float) -> list[Measurement]:
        with ThreadPoolExecutor(_ASKED_AT_ONCE) as pool:
            all_counts = list(pool.map(self._counts, (member.hsm_id for member in members)))
        now = self._clock()
        return [
            Measurement(cluster_id=member.cluster_id, hsm_id=member.hsm_id, minute=minute, counts=counts, taken=now)
            for member, counts in zip(members, all_counts, strict=True)
        ]


def _scatter(text: str) -> int:
    """A number that looks random and is the same in every run."""
    return zlib.crc32(text.encode())
