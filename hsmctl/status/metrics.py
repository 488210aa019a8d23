"""Collects the status of all selected regions, and keeps the latest result for scrapes.

`metrics serve` calls `collect` at an interval, while the HTTP server's threads call `families`. A scrape therefore
never waits for AWS; it gets the last collection and its age. `metrics write` collects once. The metrics themselves are
defined in `rules/metrics.py`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta

from hsmctl.base.clock import Clock
from hsmctl.base.evidence import value_or
from hsmctl.status.problem_log import ProblemLog, ProblemLogs
from hsmctl.status.rules.metrics import MetricFamily, MetricsCollection, RegionMetrics, families, finding_families
from hsmctl.status.rules.problem_words import UNNAMED_CONTEXT, ExporterHome
from hsmctl.status.status import RegionReader, RegionStatus, read_regions


def context_label(context_name: str) -> str:
    """Return the value of the label `context`, which is never empty."""
    return context_name or UNNAMED_CONTEXT


@dataclass(kw_only=True)
class MetricsCollector:
    """Runs collections and keeps the last. Each replaces the previous one as a whole, so any thread may read it."""

    clock: Clock
    regions: Sequence[RegionReader]
    """A reader for each region of each selected context."""
    environment: str
    """The value of the label `environment`: `aws`, or `lab` for hsmctl's emulator."""
    context: str = ""
    """The name of the current context, for the readers in `regions` that name none."""
    seconds: float
    """Time limit of a collection."""
    home: ExporterHome = field(default_factory=ExporterHome)
    logs: ProblemLogs | None = None
    """Where an exporter reports what has changed since the last collection."""
    reads_clusters: bool = True
    """False if `regions` read only unfinished work, because the clusters are left to probes."""
    unread: tuple[str, ...] = ()
    """The regions that the last collection could not read, each with the reason."""
    _last: MetricsCollection = field(default_factory=MetricsCollection)

    def collect(self) -> MetricsCollection:
        """Read every region now; one that does not answer is marked as not read.

        The result has each region's statuses and labels in `places`. Its `failures` counts the collections in which no
        region could be read.
        """
        began = self.clock.monotonic()
        results = read_regions(self.regions, self.clock, self.seconds)
        all_failed = all(result.error for result in results)
        self.unread = tuple(f"{result.region} could not be read: {result.error}" for result in results if result.error)
        places = tuple(map(self._region_metrics, results))
        last = self._last
        self._last = replace(
            last,
            places=places,
            at=self.clock.now(),
            took=timedelta(seconds=self.clock.monotonic() - began),
            collections=last.collections + 1,
            failures=last.failures + all_failed,
        )
        if self.logs:
            for result, place in zip(results, places, strict=True):
                self._report(result, self.logs.of(place.labels))
        return self._last

    def families(self) -> tuple[MetricFamily, ...]:
        """Return all metrics of the last collection, with its present age."""
        return families(self._last, self.clock.now())

    def unfinished_families(self) -> tuple[MetricFamily, ...]:
        """Return only the metrics about unfinished work: interrupted operations and leftovers of restore tests.

        This is for `metrics serve --probe-only`, where Prometheus asks for each cluster separately at `/probe`. A
        collection then reads no clusters, so the findings that `finding_families` turns into metrics are only those
        about unfinished work.
        """
        return finding_families(self._last.places)

    def _report(self, result: RegionStatus, log: ProblemLog) -> None:
        log.note_work(result.unfinished)
        if result.error:
            log.note_failure(result.error)
        elif self.reads_clusters:
            log.note_clusters(value_or(result.outcome, ()))

    def _region_metrics(self, result: RegionStatus) -> RegionMetrics:
        """Return a region's labels with its clusters' statuses, or mark it as not read if that failed.

        `unfinished` is the unfinished work that none of those statuses shows. It is passed on in both cases.
        """
        region = result.region
        context = context_label(region.context or self.context)
        labels = {"environment": self.environment, "context": context, "region": region.name}
        return RegionMetrics(
            labels=labels,
            statuses=value_or(result.outcome, ()),
            read=result.error is None,
            is_collected=result.error is None,
            unfinished=result.unfinished,
            home=self.home,
        )
