"""Answers the requests to `/probe` and `/targets` of the Prometheus exporter.

A *probe* asks for the metrics of one cluster, or of one region, so that several exporters can share a large fleet.
`/targets` tells Prometheus which probes to make. Both are answered from the latest *readings* that each region's
`RegionCollector` makes in the background; a request waits only for a cluster that was never read. The *listing* is the
reading of a region's list of clusters.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from threading import Semaphore

from hsmctl.base.clock import Clock
from hsmctl.base.errors import UsageError
from hsmctl.status.region_collector import LISTING, Collected, Pacing, RegionCollector
from hsmctl.status.rules.metrics import MetricFamily, MetricsCollection, RegionMetrics, families
from hsmctl.status.rules.problem_words import ExporterHome
from hsmctl.status.rules.targets import TargetGroup, region_targets

WAITING = 128
"""Requests that may wait at the same time; the server has as many further connections."""
_EXAMPLE = "/probe?context=NAME&region=REGION&cluster=ID"


@dataclass(frozen=True, slots=True, kw_only=True)
class Probes:
    """The regions that one exporter may be asked about."""

    clock: Clock
    regions: Sequence[RegionCollector]
    pacing: Pacing
    """The limiter of the rate of requests to AWS, used here only for its own metrics."""
    exporters: Sequence[str]
    """The addresses of all exporters that share the clusters; empty if this is the only one."""
    home: ExporterHome = field(default_factory=ExporterHome)
    _free_waits: Semaphore = field(default_factory=lambda: Semaphore(WAITING))

    def probe(self, parameters: Mapping[str, str], seconds: float) -> tuple[MetricFamily, ...]:
        """Return the metrics of the cluster that the query parameters name, or of all clusters of a region.

        Raises UsageError if a parameter is wrong, or names a context or region that this exporter was not started for.

        Args:
            seconds: How long to wait for a first reading.
        """
        region = self._find_region(parameters)
        cluster = parameters.get("cluster", "")
        if cluster and not re.fullmatch(r"cluster-[0-9A-Za-z]{11,16}", cluster):
            raise UsageError("cluster", "not the id of a cluster", _EXAMPLE)
        with self._reserve_wait(seconds) as until:
            if cluster:
                listing = []
                readings = region.results([cluster], self._seconds_left(until))
            else:
                listing = region.results([LISTING], self._seconds_left(until))
                readings = region.results(region.listed or (), self._seconds_left(until))
        return self._probe_families(region.labels, listing, readings)

    def targets(self, own_address: str, seconds: float, *, again: bool = False) -> tuple[TargetGroup, ...]:
        """Return the targets of all regions; a region that fails keeps those of its last listing.

        Args:
            own_address: The exporter to name in the targets if no others are configured.
            again: Whether the caller will ask again, as HTTP discovery does. It then gets no target for a region whose
                first listing is still under way, because that target would make one exporter read the whole region.
        """
        exporters = self.exporters or (own_address,)
        targets: list[TargetGroup] = []
        with self._reserve_wait(seconds) as until:
            for region in self.regions:
                region.results([LISTING], 0)  # starts all listings before any is waited for
            for region in self.regions:
                (listing,) = region.results([LISTING], self._seconds_left(until))
                is_first_listing = listing is None and not region.listed
                if again and is_first_listing:
                    continue
                targets += region_targets(region.labels["context"], region.labels["region"], region.listed, exporters)
        return tuple(targets)

    def families(self) -> tuple[MetricFamily, ...]:
        """Return the metrics about this exporter itself."""
        sizes = tuple((region.labels, region.size()) for region in self.regions)
        size_family = MetricFamily("hsmctl_probed_clusters", "Clusters that this exporter reads for probes.", sizes)
        return size_family, *self.pacing.families()

    def close(self) -> None:
        """Stop the background readings of all regions."""
        for region in self.regions:
            region.stop()

    def _find_region(self, parameters: Mapping[str, str]) -> RegionCollector:
        """Return the collector that the parameters name; context and region may be omitted if they are unambiguous."""
        if parameters.keys() - {"context", "region", "cluster"}:
            raise UsageError("unknown parameter", "there are context, region and cluster", _EXAMPLE)
        candidates = self.regions
        for name in ("context", "region"):
            candidates = [region for region in candidates if parameters.get(name, "") in ("", region.labels[name])]
            if not candidates:
                raise UsageError(name, "this exporter was not started for it", f"start it with --{name}s")
        if len(candidates) > 1:
            raise UsageError("context or region is missing", "this exporter has several", _EXAMPLE)
        return candidates[0]

    def _probe_families(
        self, labels: Mapping[str, str], listing: Sequence[Collected | None], readings: Sequence[Collected | None]
    ) -> tuple[MetricFamily, ...]:
        """Return the metrics that answer a probe: `hsmctl_probe_success`, and the gauges of the clusters.

        None in place of a reading means that the first one has not ended. The probe succeeds if every cluster has a
        status, and the listing, if one was asked for, was read.

        The reported age is that of the oldest reading of a cluster, or of the listing if there are no clusters.
        Counters (`family.counts`) are left out: they count an exporter's collections, which a probe does not track.

        Args:
            labels: The Prometheus labels of the region.
            listing: The reading of the region's list of clusters; empty for a probe of one cluster.
            readings: One entry for each cluster that the probe covers.
        """
        statuses = [reading.status for reading in readings if reading and reading.status]
        succeeded = len(statuses) == len(readings) and all(reading and reading.read for reading in listing)
        success = MetricFamily("hsmctl_probe_success", "Whether the target was found and read.", ((labels, succeeded),))
        ended_readings = [reading for reading in readings or listing if reading]
        if not ended_readings:
            return (success,)
        oldest = min(ended_readings, key=lambda reading: reading.at)
        is_read = all(reading and reading.read for reading in readings or listing)  # else the others would seem gone
        region = RegionMetrics(labels=labels, statuses=statuses, read=is_read, home=self.home)
        collection = MetricsCollection(places=(region,), at=oldest.at, took=oldest.took)
        gauges = [family for family in families(collection, self.clock.now()) if not family.counts]
        return success, *gauges

    @contextmanager
    def _reserve_wait(self, seconds: float) -> Iterator[float]:
        """Yield the monotonic time until which a request may wait; that is now if too many are waiting."""
        if not self._free_waits.acquire(blocking=False):
            yield self.clock.monotonic()
            return
        try:
            yield self.clock.monotonic() + seconds
        finally:
            self._free_waits.release()

    def _seconds_left(self, until: float) -> float:
        return max(0.0, until - self.clock.monotonic())
