"""Status of clusters as Prometheus metrics: each finding as a level, and the numbers behind it.

Levels are 0 ok, 1 warning, 2 critical, 3 unknown. An unknown number has no series: a missing series is not zero.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import printable
from hsmctl.status.rules.fact_findings import UNFINISHED
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.unfinished import UnfinishedWork, WorkState

LEVELS: Mapping[StatusSeverity, int] = {
    StatusSeverity.OK: 0,
    StatusSeverity.PENDING: 0,
    StatusSeverity.WARNING: 1,
    StatusSeverity.CRITICAL: 2,
    StatusSeverity.UNKNOWN: 3,
}
_SCALE = "0 ok, 1 warning, 2 critical, 3 unknown"
_FIGURES: Mapping[StatusTopic, tuple[str, str]] = {
    StatusTopic.BACKUP: ("hsmctl_newest_backup_age_seconds", "Age of the newest READY backup."),
    StatusTopic.CAPACITY: ("hsmctl_limit_used_ratio", "Used part of a limit that cannot be raised."),
    StatusTopic.CERTIFICATE: ("hsmctl_certificate_left_seconds", "Time until the first certificate expires."),
    StatusTopic.KEYS: ("hsmctl_token_keys", "Token keys on each HSM, if all report the same."),
    StatusTopic.USERS: ("hsmctl_users", "Users on each HSM, if all report the same."),
}
_TIMES: Mapping[StatusTopic, tuple[str, str]] = {
    StatusTopic.BACKUP: ("hsmctl_newest_backup_time_seconds", "Time of the newest READY backup, in Unix time."),
    StatusTopic.CERTIFICATE: (
        "hsmctl_certificate_expiry_time_seconds",
        "When the first certificate expires, in Unix time.",
    ),
    StatusTopic.KEYS: ("hsmctl_last_sync_check_time_seconds", "Time of the last sync check made on this machine."),
}
"""An age in a file stands still when nothing writes the file any more; a time does not."""


@dataclass(frozen=True, slots=True)
class MetricFamily:
    """One metric with all its series."""

    name: str
    says: str
    samples: tuple[tuple[Mapping[str, str], float], ...]
    """Labels and value."""
    counts: bool = False
    """Whether it is a counter."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionMetrics:
    """Results of one region of a context."""

    labels: Mapping[str, str]
    """context, region and environment."""
    statuses: Sequence[ClusterStatus] = ()
    read: bool = True
    """Whether its clusters could be listed."""
    unfinished: Sequence[UnfinishedWork] = ()
    """The unfinished work that none of these clusters shows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsCollection:
    """Results of the last collection, and counters about collecting."""

    places: tuple[RegionMetrics, ...] = ()
    at: datetime | None = None
    """When the last collection ended; None before the first one has ended."""
    took: timedelta = timedelta()
    collections: int = 0
    failures: int = 0
    """Collections in which no region could be read."""


def families(collected: MetricsCollection, now: datetime) -> tuple[MetricFamily, ...]:
    """All metrics, including the age of the data."""
    own = (
        *_collecting(collected, now),
        _family("hsmctl_place_read", "Whether the clusters of a region could be listed.", _read(collected.places)),
        _family("hsmctl_cluster_level", f"The worst finding about a cluster: {_SCALE}.", _levels(collected.places)),
        _family("hsmctl_cluster_hsms", "HSMs of a cluster by state.", _hsms(collected.places)),
        *finding_families(collected.places),
        _family("hsmctl_not_asked", "A subject that no client host reported; always 1.", _not_asked(collected.places)),
        _family("hsmctl_finding_cause", "The code for the cause of a finding; always 1.", _causes(collected.places)),
    )
    figures = (_family(name, says, _figures(collected.places, topic)) for topic, (name, says) in _FIGURES.items())
    times = (_family(name, says, _times(collected.places, topic)) for topic, (name, says) in _TIMES.items())
    return tuple(each for each in (*own, *figures, *times) if each.samples)


def finding_families(places: Sequence[RegionMetrics]) -> tuple[MetricFamily, ...]:
    """The findings, among which unfinished work has an empty `cluster`, and the commands that end such work."""
    levels = _family("hsmctl_finding_level", f"A finding about a cluster or an operation: {_SCALE}.", _findings(places))
    says = "An interrupted operation or the remains of a drill, with the command that ends it; always 1."
    return tuple(
        each for each in (levels, _family("hsmctl_unfinished_work", says, _unfinished(places))) if each.samples
    )


def apart_from(own: Sequence[MetricFamily], file: str, others: Sequence[Mapping[str, str]]) -> list[MetricFamily]:
    """The metrics of a file beside others, which have the regions with these labels.

    The label `file` is added to the series about collecting, and to those of a region that another file has too.
    """
    regions = [{name: value for name, value in each.items() if name != "file"} for each in others]

    def labelled(labels: Mapping[str, str]) -> Mapping[str, str]:
        shared = not labels or any(region.items() <= labels.items() for region in regions)
        return {**labels, "file": printable(file)} if shared else labels

    return [replace(each, samples=tuple((labelled(labels), value) for labels, value in each.samples)) for each in own]


def _collecting(collected: MetricsCollection, now: datetime) -> Iterator[MetricFamily]:
    yield MetricFamily("hsmctl_collections", "Collections started.", (({}, collected.collections),), counts=True)
    says = "Collections in which no region could be read."
    yield MetricFamily("hsmctl_collection_failures", says, (({}, collected.failures),), counts=True)
    if collected.at is not None:
        ended = collected.at.timestamp()
        yield MetricFamily(
            "hsmctl_collection_time_seconds", "End of the last collection, in Unix time.", (({}, ended),)
        )
        age, took = (now - collected.at).total_seconds(), collected.took.total_seconds()
        yield MetricFamily("hsmctl_collection_age_seconds", "Age of all other metrics.", (({}, age),))
        yield MetricFamily("hsmctl_collection_duration_seconds", "Duration of the last collection.", (({}, took),))


def _family(name: str, says: str, samples: Iterable[tuple[Mapping[str, str], float]]) -> MetricFamily:
    """Make a metric. Of two series with the same labels the first counts: findings are sorted, worst first."""
    known: dict[tuple[tuple[str, str], ...], float] = {}
    for labels, value in samples:
        known.setdefault(tuple(labels.items()), value)
    return MetricFamily(name, says, tuple((dict(labels), value) for labels, value in known.items()))


def _clusters(places: Iterable[RegionMetrics]) -> Iterator[tuple[dict[str, str], ClusterStatus]]:
    """Each cluster with its labels."""
    for place in places:
        for status in place.statuses:
            name = printable(status.cluster.tags.get("Name", ""))
            yield {**place.labels, "cluster": status.cluster.cluster_id, "name": name}, status


def _read(places: Iterable[RegionMetrics]) -> Iterator[tuple[Mapping[str, str], float]]:
    for place in places:
        yield place.labels, float(place.read)


def _levels(places: Iterable[RegionMetrics]) -> Iterator[tuple[Mapping[str, str], float]]:
    for labels, status in _clusters(places):
        yield labels, LEVELS[status.severity]


def _not_asked(places: Iterable[RegionMetrics]) -> Iterator[tuple[Mapping[str, str], float]]:
    for labels, status in _clusters(places):
        for subject in status.not_asked:
            yield {**labels, "subject": subject}, 1


def _hsms(places: Iterable[RegionMetrics]) -> Iterator[tuple[Mapping[str, str], float]]:
    for labels, status in _clusters(places):
        states = [str(hsm.state) for hsm in status.cluster.hsms]
        for state in sorted({"active", *states}):
            yield {**labels, "state": state}, states.count(state)


def _findings(places: Sequence[RegionMetrics]) -> Iterator[tuple[Mapping[str, str], float]]:
    for labels, status in _clusters(places):
        for each in status.findings:
            about = {"topic": str(each.topic), "about": each.about, "grade": str(each.grade or "")}
            yield {**labels, **about}, LEVELS[each.severity]
    for place in places:
        for work in place.unfinished:
            grade = "" if work.state is WorkState.UNKNOWN else str(Grade.REPORTED)
            about = {"topic": str(StatusTopic.OPERATION), "about": work.about, "grade": grade}
            yield {**place.labels, "cluster": "", "name": "", **about}, LEVELS[work.severity]


def _unfinished(places: Iterable[RegionMetrics]) -> Iterator[tuple[Mapping[str, str], float]]:
    for place in places:
        for work in place.unfinished:
            if work.state is not WorkState.UNKNOWN:
                yield {**place.labels, "about": work.about, "state": str(work.state), "command": work.fix}, 1
        for each in (finding for status in place.statuses for finding in status.findings):
            if each.topic is StatusTopic.OPERATION and each.brief == UNFINISHED:
                state = str(WorkState.INTERRUPTED)
                yield {**place.labels, "about": each.about, "state": state, "command": each.fix}, 1


def _causes(places: Iterable[RegionMetrics]) -> Iterator[tuple[Mapping[str, str], float]]:
    for labels, status in _clusters(places):
        for each in status.findings:
            if each.cause:
                yield {**labels, "topic": str(each.topic), "about": each.about, "cause": str(each.cause)}, 1


def _figures(places: Iterable[RegionMetrics], topic: StatusTopic) -> Iterator[tuple[Mapping[str, str], float]]:
    for labels, status in _clusters(places):
        for each in status.findings:
            if each.topic is topic and each.figure is not None:
                yield {**labels, **_about(each)}, each.figure


def _times(places: Iterable[RegionMetrics], topic: StatusTopic) -> Iterator[tuple[Mapping[str, str], float]]:
    for labels, status in _clusters(places):
        for each in status.findings:
            if each.topic is topic and each.time is not None:
                yield labels, each.time.timestamp()


def _about(each: StatusFinding) -> dict[str, str]:
    """Labels that tell several numbers of one topic apart."""
    return {"limit": each.about} if each.topic is StatusTopic.CAPACITY else {}
