"""Collect the status of clusters in the background, so that a scrape never waits for AWS."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.status.rules.metrics import MetricFamily, MetricsCollection, RegionMetrics, families, finding_families
from hsmctl.status.status import RegionReader, RegionStatus, read_regions


def context_label(context_name: str) -> str:
    """The label `context`. Prometheus drops an empty label, and a dashboard then has nothing to choose."""
    return context_name or "default"


@dataclass(kw_only=True)
class MetricsCollector:
    """The last collection, replaced as a whole by the next one; any thread may read it."""

    clock: Clock
    regions: Sequence[RegionReader]
    environment: str
    """aws or lab."""
    context: str = ""
    """The name of the context whose regions name none."""
    seconds: float
    """Time limit of a collection."""
    unread: tuple[str, ...] = ()
    """The regions that the last collection could not read, each with the reason."""
    _last: MetricsCollection = field(default_factory=MetricsCollection)

    def collect(self) -> MetricsCollection:
        """Read every region now; one that does not answer is marked as not read."""
        began = self.clock.monotonic()
        results = read_regions(self.regions, self.clock, self.seconds)
        all_failed = all(result.error for result in results)
        self.unread = tuple(f"{result.region} could not be read: {result.error}" for result in results if result.error)
        last = self._last
        self._last = replace(
            last,
            places=tuple(map(self._region_metrics, results)),
            at=self.clock.now(),
            took=timedelta(seconds=self.clock.monotonic() - began),
            collections=last.collections + 1,
            failures=last.failures + all_failed,
        )
        return self._last

    def errors(self) -> tuple[HsmctlError, ...]:
        """Why facts of the last collection are unknown, each once."""
        errors = (error for place in self._last.places for status in place.statuses for error in status.errors)
        return tuple({str(error): error for error in errors}.values())

    def families(self) -> tuple[MetricFamily, ...]:
        """All metrics, with their current age."""
        return families(self._last, self.clock.now())

    def unfinished_families(self) -> tuple[MetricFamily, ...]:
        """Only the metrics about unfinished work, for an exporter whose probes show the clusters."""
        return finding_families(self._last.places)

    def _region_metrics(self, result: RegionStatus) -> RegionMetrics:
        region = result.region
        context = context_label(region.context or self.context)
        labels = {"environment": self.environment, "context": context, "region": region.name}
        if isinstance(result.outcome, Ok):
            return RegionMetrics(labels=labels, statuses=result.outcome.value, unfinished=result.unfinished)
        return RegionMetrics(labels=labels, read=False, unfinished=result.unfinished)
