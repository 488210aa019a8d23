"""Answers Prometheus's probes and its discovery from what the collectors of the regions have read."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from threading import Semaphore

from hsmctl.base.clock import Clock
from hsmctl.base.errors import UsageError
from hsmctl.status.region_collector import LISTING, Collected, Pacing, RegionCollector
from hsmctl.status.rules.metrics import MetricFamily, MetricsCollection, RegionMetrics, families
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
    exporters: Sequence[str]
    """The addresses of all exporters that share the clusters; empty if this is the only one."""
    _places: Semaphore = field(default_factory=lambda: Semaphore(WAITING))

    def probe(self, asked: Mapping[str, str], seconds: float) -> tuple[MetricFamily, ...]:
        """The metrics of a cluster, or of all clusters of a region; a first reading is waited for this long.

        Raises:
            UsageError: a parameter is wrong, or names a place that this exporter was not started for.
        """
        region, cluster = self._region(asked), asked.get("cluster", "")
        if cluster and not re.fullmatch(r"cluster-[0-9A-Za-z]{11,16}", cluster):
            raise UsageError("cluster", "not the id of a cluster", _EXAMPLE)
        with self._waiting(seconds) as until:
            listing = [] if cluster else region.results([LISTING], self._left(until))
            found = region.results([cluster] if cluster else region.listed or (), self._left(until))
        return self._families(region.labels, listing, found)

    def targets(self, own_address: str, seconds: float, *, again: bool = False) -> tuple[TargetGroup, ...]:
        """The targets of all regions; a region that fails keeps those of its last listing.

        A caller that asks `again` gets no target for a region whose first listing is still under way: that target would
        make one exporter read the whole region.
        """
        for region in self.regions:
            region.results([LISTING], 0)
        with self._waiting(seconds) as until:
            regions = [
                each
                for each in self.regions
                if each.results([LISTING], self._left(until))[0] or each.listed or not again
            ]
        exporters = self.exporters or (own_address,)
        places = ((each.labels["context"], each.labels["region"], each.listed) for each in regions)
        return tuple(target for place in places for target in region_targets(*place, exporters))

    def families(self) -> tuple[MetricFamily, ...]:
        """The metrics about this exporter."""
        sizes = tuple((region.labels, region.size()) for region in self.regions)
        own = MetricFamily("hsmctl_probed_clusters", "Clusters that this exporter reads for probes.", sizes)
        return own, *self.pacing.families()

    def close(self) -> None:
        """Stop reading."""
        for region in self.regions:
            region.stop()

    def _region(self, asked: Mapping[str, str]) -> RegionCollector:
        """The region that is asked for; context and region can be left out where there is only one."""
        if asked.keys() - {"context", "region", "cluster"}:
            raise UsageError("unknown parameter", "there are context, region and cluster", _EXAMPLE)
        found = self.regions
        for name in ("context", "region"):
            found = [each for each in found if asked.get(name, "") in ("", each.labels[name])]
            if not found:
                raise UsageError(name, "this exporter was not started for it", f"hsmctl metrics serve --{name}s")
        if found[1:]:
            raise UsageError("context or region is missing", "this exporter has several", _EXAMPLE)
        return found[0]

    def _families(
        self, labels: Mapping[str, str], listing: Sequence[Collected | None], found: Sequence[Collected | None]
    ) -> tuple[MetricFamily, ...]:
        statuses = [each.status for each in found if each and each.status]
        success = len(statuses) == len(found) and all(each and each.read for each in listing)
        own = MetricFamily("hsmctl_probe_success", "Whether the target was found and read.", ((labels, success),))
        done = [each for each in found or listing if each]
        if not done:
            return (own,)
        oldest = min(done, key=lambda each: each.at)
        place = RegionMetrics(labels=labels, statuses=statuses, read=all(each.read for each in done))
        collection = MetricsCollection(places=(place,), at=oldest.at, took=oldest.took)
        return own, *(each for each in families(collection, self.clock.now()) if not each.counts)

    @contextmanager
    def _waiting(self, seconds: float) -> Iterator[float]:
        """The monotonic time until which a request may wait."""
        may_wait = self._places.acquire(blocking=False)
        try:
            yield self.clock.monotonic() + (seconds if may_wait else 0)
        finally:
            if may_wait:
                self._places.release()

    def _left(self, until: float) -> float:
        return max(0.0, until - self.clock.monotonic())
