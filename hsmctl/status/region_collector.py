"""Keeps the status of the clusters of one region fresh for as long as somebody probes them.

Each region has a thread of its own, so a region that hangs delays no other.
"""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextvars import copy_context
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property, partial
from threading import Condition, Lock, Thread
from typing import NamedTuple

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.status.batch_reader import BatchReader
from hsmctl.status.rules.metrics import MetricFamily
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.targets import BATCH

LISTING = ""
"""Is asked for like a cluster, and stands for the list of the region's clusters."""
FORGET_SECONDS = 600.0
"""What nobody has asked for in this time is not read any more."""
_LISTING_SECONDS = 300.0
_MOST_CLUSTERS = 10_000
_MOST_WAITING = 8
"""Requests that may wait for a first result; further ones are answered at once."""

_logger = logging.getLogger("hsmctl.metrics")


@dataclass(frozen=True, slots=True, kw_only=True)
class Collected:
    """The last reading of one cluster, or of the listing."""

    at: datetime
    took: timedelta
    read: bool
    """Whether AWS answered."""
    status: ClusterStatus | None
    due: float
    """The monotonic time of the next reading."""


class RegionCollector:
    """One region of a context; any thread may use it."""

    def __init__(
        self,
        labels: Mapping[str, str],
        reader: Callable[[], BatchReader],
        clock: Clock,
        every: float,
        batch: int = BATCH,
    ) -> None:
        """`reader` is called when the first request arrives; it reads up to `batch` clusters at a time."""
        self.labels = labels
        self.listed: Sequence[str] | None = None
        """The clusters of the last listing that succeeded."""
        self._new_reader = reader
        self._clock = clock
        self._context = copy_context()  # with the time limit; requests for probes come on other threads
        self._every = every
        self._batch = batch
        self._changed = Condition()
        self._asked_at: dict[str, float] = {}
        self._results: dict[str, Collected] = {}
        self._waiting = 0
        self._running = False

    def results(self, names: Sequence[str], seconds: float) -> list[Collected | None]:
        """The last reading of each cluster; waits this long only for those that were never read.

        Raises:
            UsageError: too many clusters are asked for.
        """
        with self._changed:
            self._ask(names)
            if self._waiting < _MOST_WAITING:
                self._waiting += 1
                self._changed.wait_for(partial(self._has_results, names), seconds)
                self._waiting -= 1
            return [self._results.get(name) for name in names]

    def asked_for(self) -> set[str]:
        """The clusters that are kept fresh."""
        with self._changed:
            return self._asked_at.keys() - {LISTING}

    def size(self) -> int:
        """Their number."""
        return len(self.asked_for())

    def stop(self) -> None:
        """Forget all clusters, which ends the thread."""
        with self._changed:
            self._asked_at.clear()
            self._changed.notify_all()

    def _has_results(self, names: Sequence[str]) -> bool:
        return all(name in self._results for name in names)

    def _ask(self, names: Sequence[str]) -> None:
        new_names = [name for name in names if name not in self._asked_at]
        if len(self._asked_at) + len(new_names) > _MOST_CLUSTERS:
            raise UsageError("too many clusters", f"at most {_MOST_CLUSTERS:,} in a region", "add exporters")
        self._asked_at |= dict.fromkeys(names, self._clock.monotonic())
        if new_names or any(self._wait_for(name) <= 0 for name in names):
            self._changed.notify_all()
        if not self._running:
            self._running = True
            Thread(
                target=self._context.copy().run,
                args=(self._run,),
                name=f"collector {self.labels['region']}",
                daemon=True,
            ).start()

    def _run(self) -> None:
        try:
            while names := self._next_batch():
                self._collect(names)
        finally:
            with self._changed:
                self._running = False
                self._results.clear()

    def _next_batch(self) -> list[str]:
        """Wait until something is due, and fill its batch with what is due next; empty when nothing is asked for."""
        with self._changed:
            while names := sorted(self._still_asked(), key=self._wait_for):
                pause = self._wait_for(names[0])
                if pause <= 0:
                    return self._batch_of(names)
                self._changed.wait(pause)
            return []

    def _batch_of(self, names: Sequence[str]) -> list[str]:
        if names[0] == LISTING:
            return [LISTING]
        due_soon = [name for name in names if name != LISTING and self._wait_for(name) <= self._every / 2]
        return due_soon[: self._batch]

    def _still_asked(self) -> list[str]:
        oldest = self._clock.monotonic() - max(FORGET_SECONDS, 2 * self._every)
        self._asked_at = {name: at for name, at in self._asked_at.items() if at > oldest}
        self._results = {name: reading for name, reading in self._results.items() if name in self._asked_at}
        return list(self._asked_at)

    def _wait_for(self, name: str) -> float:
        """Seconds until a reading is due; a first one counts as one round late, so that it displaces none for long."""
        if name not in self._results:
            return -self._every
        return self._results[name].due - self._clock.monotonic()

    def _collect(self, names: Sequence[str]) -> None:
        began = self._clock.monotonic()
        try:
            statuses = self._read(names)
            answered = True
        except HsmctlError as error:
            statuses = {}
            answered = False
            self._log(logging.WARNING, f"not read: {error}")
        ended = self._clock.now()
        took = timedelta(seconds=self._clock.monotonic() - began)
        interval = self._every
        if answered and LISTING in names:
            interval = max(_LISTING_SECONDS, interval)
        with self._changed:
            for name in names:
                status = statuses.get(name)
                self._results[name] = Collected(at=ended, took=took, read=answered, status=status, due=began + interval)
            self._changed.notify_all()

    def _read(self, names: Sequence[str]) -> dict[str, ClusterStatus]:
        if LISTING in names:
            self.listed = self._reader.cluster_ids()
            return {}
        statuses = self._reader.read(names)
        self._log(logging.INFO, f"clusters read: {len(statuses)}")
        if missing := sorted({*names} - statuses.keys()):
            self._log(logging.WARNING, f"not found: {', '.join(missing)}")
        errors_by_reason = {error.why or error.what: error for status in statuses.values() for error in status.errors}
        for error in errors_by_reason.values():
            self._log(logging.WARNING, f"unknown: {error}")
        return statuses

    @cached_property
    def _reader(self) -> BatchReader:
        return self._new_reader()

    def _log(self, level: int, text: str) -> None:
        _logger.log(level, "%s/%s: %s", self.labels["context"], self.labels["region"], text, extra=self.labels)


class RequestQuota(NamedTuple):
    """What AWS counts requests by."""

    account: str
    region: str
    service: str


class Pacing:
    """Lets `rate` requests a second pass for each quota; any thread may use it."""

    def __init__(self, clock: Clock, rate: float) -> None:
        self._clock = clock
        self._context = copy_context()  # with the time limit; requests for probes come on other threads
        self._gap = 1 / rate
        self._lock = Lock()
        self._free_at: dict[RequestQuota, float] = {}
        self._sent: Counter[RequestQuota] = Counter()
        self._waited: dict[RequestQuota, float] = defaultdict(float)

    def wait(self, quota: RequestQuota) -> None:
        """Return when the next request may be sent. S3 allows thousands a second and is only counted."""
        with self._lock:
            now = self._clock.monotonic()
            pause = 0.0
            if quota.service != "s3":
                pause = max(0.0, self._free_at.get(quota, now) - now)
            self._free_at[quota] = now + pause + self._gap
            self._sent[quota] += 1
            self._waited[quota] += pause
        self._clock.sleep(pause)

    def families(self) -> tuple[MetricFamily, ...]:
        """The requests so far, and how long they waited."""
        with self._lock:
            sent = tuple((quota._asdict(), number) for quota, number in self._sent.items())
            waited = tuple((quota._asdict(), seconds) for quota, seconds in self._waited.items())
        return (
            MetricFamily("hsmctl_aws_requests", "Requests to AWS for probes and discovery.", sent, counts=True),
            MetricFamily("hsmctl_aws_pacing_seconds", "Time that requests waited for --rate.", waited, counts=True),
        )
