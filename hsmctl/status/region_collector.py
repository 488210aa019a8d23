"""Keeps the status of one region's clusters fresh for as long as Prometheus probes them.

A *probe* is a scrape for one cluster. The first probe registers the cluster here. A background thread then reads it at
every interval, in batches with others, and later probes get the latest result at once. A cluster that is no longer
probed is forgotten, so each of several exporters reads only its share of a fleet.

Each region has a thread of its own, so a region that hangs delays no other. `Pacing` limits the rate of their requests
to AWS.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextvars import copy_context
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property, partial
from threading import Condition, Lock, Thread

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.status.batch_reader import BatchReader
from hsmctl.status.io.known_clusters import KnownClusters
from hsmctl.status.problem_log import ProblemLog
from hsmctl.status.rules.metrics import MetricFamily
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.targets import BATCH, RequestQuota

LISTING = ""
"""A name that is requested like a cluster id, and stands for the list of the region's clusters."""
FORGET_SECONDS = 600.0
"""A cluster that was not probed for this long, and for two intervals, is no longer read."""
_LISTING_SECONDS = 300.0
_MOST_CLUSTERS = 10_000
_MOST_WAITING = 8
"""Requests that may wait for a first result; further ones are answered at once."""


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
    """Reads the probed clusters of one region of a context in the background. It is thread-safe."""

    def __init__(
        self,
        labels: Mapping[str, str],
        reader: Callable[[], BatchReader],
        clock: Clock,
        every: float,
        batch: int = BATCH,
        *,
        log: ProblemLog,
        known: KnownClusters | None = None,
    ) -> None:
        """Create the collector; its thread starts with the first request.

        Args:
            reader: Creates the `BatchReader` when it is first needed.
            every: The seconds between two readings of a cluster.
            batch: The most clusters to read at a time.
            known: Where the last listing is kept for the next process.
        """
        self.labels = labels
        self.listed = known.read() if known else None
        """The clusters of the last listing that succeeded."""
        self._log = log
        self._known = known
        self._new_reader = reader
        self._clock = clock
        self._context = copy_context()  # with the time limit; requests for probes come on other threads
        self._every = every
        self._batch = batch
        self._changed = Condition()
        self._requested_at: dict[str, float] = {}
        self._results: dict[str, Collected] = {}
        self._waiting = 0
        self._running = False

    def results(self, names: Sequence[str], seconds: float) -> list[Collected | None]:
        """Register these clusters for reading, and return the last reading of each; None if it has none yet.

        Raises UsageError if too many clusters are registered.

        Args:
            seconds: How long to wait for clusters that were never read.
        """
        with self._changed:
            self._register(names)
            if self._waiting < _MOST_WAITING:
                self._waiting += 1
                self._changed.wait_for(partial(self._has_results, names), seconds)
                self._waiting -= 1
            return [self._results.get(name) for name in names]

    def probed_cluster_ids(self) -> set[str]:
        """Return the ids of the clusters that are being kept fresh."""
        with self._changed:
            return self._requested_at.keys() - {LISTING}

    def size(self) -> int:
        """Return the number of clusters that are being kept fresh."""
        return len(self.probed_cluster_ids())

    def stop(self) -> None:
        """Forget all clusters, which ends the thread."""
        with self._changed:
            self._requested_at.clear()
            self._changed.notify_all()

    def _has_results(self, names: Sequence[str]) -> bool:
        return all(name in self._results for name in names)

    def _register(self, names: Sequence[str]) -> None:
        """Note that these names were just requested, and wake or start the thread. The caller holds the lock."""
        new_names = [name for name in names if name not in self._requested_at]
        if len(self._requested_at) + len(new_names) > _MOST_CLUSTERS:
            raise UsageError("too many clusters", f"at most {_MOST_CLUSTERS:,} in a region", "add exporters")
        self._requested_at |= dict.fromkeys(names, self._clock.monotonic())
        if new_names or any(self._seconds_until_due(name) <= 0 for name in names):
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
        """Read batches until nothing is requested. It ends with the lock held, so that no new request is missed."""
        with self._changed:
            try:
                while names := self._next_batch():
                    self._changed.release()
                    try:
                        self._collect(names)
                    finally:
                        self._changed.acquire()
            finally:
                self._running = False
                self._results.clear()

    def _next_batch(self) -> list[str]:
        """Wait until a reading is due, and return the names to read; empty if nothing is requested any more."""
        with self._changed:
            while names := sorted(self._prune_requests(), key=self._seconds_until_due):
                pause = self._seconds_until_due(names[0])
                if pause <= 0:
                    return self._choose_batch(names)
                self._changed.wait(pause)
            return []

    def _choose_batch(self, names: Sequence[str]) -> list[str]:
        """Choose a batch from names sorted by due time. Clusters due within half an interval fill it up."""
        if names[0] == LISTING:
            return [LISTING]
        due_soon = [name for name in names if name != LISTING and self._seconds_until_due(name) <= self._every / 2]
        return due_soon[: self._batch]

    def _prune_requests(self) -> list[str]:
        """Forget the names that were not requested lately, and return the others."""
        oldest = self._clock.monotonic() - max(FORGET_SECONDS, 2 * self._every)
        self._requested_at = {
            name: requested_at for name, requested_at in self._requested_at.items() if requested_at > oldest
        }
        self._results = {name: reading for name, reading in self._results.items() if name in self._requested_at}
        return list(self._requested_at)

    def _seconds_until_due(self, name: str) -> float:
        """Return the seconds until a reading is due; negative if it is overdue.

        A first reading counts as one interval late. So new clusters come first, but cannot starve those that are later
        than that.
        """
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
            self._log.note_failure(error)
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
            cluster_ids = self._reader.cluster_ids()
            if self._known and cluster_ids != self.listed:
                self._known.write(cluster_ids)
            self.listed = cluster_ids
            self._log.note_clusters((), expected_ids=())
            return {}
        statuses = self._reader.read(names)
        known_as_gone = {name for name, reading in self._results.items() if reading.read and not reading.status}
        self._log.note_clusters([*statuses.values()], {*names} - known_as_gone)
        return statuses

    @cached_property
    def _reader(self) -> BatchReader:
        return self._new_reader()


class Pacing:
    """A rate limiter that lets `rate` requests a second pass for each quota. It is thread-safe."""

    def __init__(self, clock: Clock, rate: float) -> None:
        self._clock = clock
        self._gap = 1 / rate
        self._lock = Lock()
        self._free_at: dict[RequestQuota, float] = {}
        self._sent: Counter[RequestQuota] = Counter()
        self._waited: dict[RequestQuota, float] = defaultdict(float)

    def count(self, quota: RequestQuota) -> None:
        """Count a request that is not paced."""
        with self._lock:
            self._sent[quota] += 1

    def wait(self, quota: RequestQuota) -> None:
        """Sleep until the next request may be sent. S3 allows thousands a second, so its requests are only counted."""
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
        """Return counters of the requests so far, and of the time that they waited."""
        with self._lock:
            sent = tuple((quota._asdict(), number) for quota, number in self._sent.items())
            waited = tuple((quota._asdict(), seconds) for quota, seconds in self._waited.items())
        return (
            MetricFamily(
                "hsmctl_aws_requests", "Requests to AWS for collections, probes and discovery.", sent, counts=True
            ),
            MetricFamily("hsmctl_aws_pacing_seconds", "Time that requests waited for --rate.", waited, counts=True),
        )
