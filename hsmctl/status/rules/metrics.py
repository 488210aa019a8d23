"""Status of clusters as Prometheus metrics: each finding as a level, and the numbers behind it.

Levels are 0 ok, 1 warning, 2 critical, 3 unknown. An unknown number has no series: a missing series is not zero.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from operator import attrgetter

from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import printable
from hsmctl.net.rules.links import Link, LinkState
from hsmctl.status.rules.certificate_findings import known_certificates, unread_kinds
from hsmctl.status.rules.key_check import keys_listed_at
from hsmctl.status.rules.problem import Problem, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.unfinished import UnfinishedWork, WorkState
from hsmctl.sync.rules.evidence.cluster_verdict import HsmCounts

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


Series = tuple[Mapping[str, str], float]
"""Labels and value."""


def families(collected: MetricsCollection, now: datetime) -> tuple[MetricFamily, ...]:
    """Return all metrics, including the age of the data."""
    regions = collected.places
    metrics = [
        *_collecting(collected, now),
        _family("hsmctl_place_read", "Whether the clusters of a region could be listed.", _read(regions)),
        _family("hsmctl_cluster_level", f"The worst finding about a cluster: {_SCALE}.", _levels(regions)),
        _family("hsmctl_cluster_hsms", "HSMs of a cluster by state.", _hsms(regions)),
        *finding_families(regions),
        _family(
            "hsmctl_problem_level",
            f"A problem with its cause, for each HSM that it names: {_SCALE}.",
            _problems(regions),
        ),
        _family("hsmctl_hsm_token_keys", "Token keys on an HSM.", _hsm_counts(regions, attrgetter("keys"))),
        _family("hsmctl_hsm_users", "Users on an HSM.", _hsm_counts(regions, attrgetter("users"))),
        _family("hsmctl_not_asked", "A subject that no client host reported; always 1.", _not_asked(regions)),
        _family("hsmctl_finding_cause", "The code for the cause of a finding; always 1.", _codes(regions)),
        _family(
            "hsmctl_last_key_check_time_seconds",
            "When every crypto user's keys were last listed, in Unix time.",
            _key_checks(regions),
        ),
        _family(
            "hsmctl_count_only", "A cluster whose keys are meant to be only counted; always 1.", _only_counted(regions)
        ),
        _family(
            "hsmctl_certificate_end_time_seconds",
            "When each certificate in use expires, in Unix time.",
            _certificate_ends(regions),
        ),
        _family(
            "hsmctl_certificates_unread",
            "A kind of certificates that was never read; always 1.",
            _unread_certificates(regions),
        ),
        *_link_families(regions),
    ]
    metrics += [_family(name, says, _figures(regions, topic)) for topic, (name, says) in _FIGURES.items()]
    metrics += [_family(name, says, _times(regions, topic)) for topic, (name, says) in _TIMES.items()]
    return tuple(metric for metric in metrics if metric.samples)


def finding_families(regions: Sequence[RegionMetrics]) -> tuple[MetricFamily, ...]:
    """Return the findings, among which unfinished work has an empty `cluster`, and the commands that end such work."""
    says = f"A finding about a cluster or an operation: {_SCALE}."
    levels = _family("hsmctl_finding_level", says, _finding_levels(regions))
    says = "An interrupted operation or the remains of a restore test, with the command that ends it; always 1."
    unfinished = _family("hsmctl_unfinished_work", says, _unfinished_series(regions))
    return tuple(metric for metric in (levels, unfinished) if metric.samples)


def apart_from(
    metrics: Sequence[MetricFamily], file: str, other_regions: Sequence[Mapping[str, str]]
) -> list[MetricFamily]:
    """Return the metrics of a file beside others, which have the regions with these labels.

    The label `file` is added to the series about collecting, and to those of a region that another file has too.
    """
    regions = [{name: value for name, value in labels.items() if name != "file"} for labels in other_regions]

    def labelled(series: Series) -> Series:
        labels, value = series
        if not labels or any(region.items() <= labels.items() for region in regions):
            return {**labels, "file": printable(file)}, value
        return series

    return [replace(metric, samples=tuple(map(labelled, metric.samples))) for metric in metrics]


def _collecting(collected: MetricsCollection, now: datetime) -> Iterator[MetricFamily]:
    yield MetricFamily("hsmctl_collections", "Collections started.", (({}, collected.collections),), counts=True)
    says = "Collections in which no region could be read."
    yield MetricFamily("hsmctl_collection_failures", says, (({}, collected.failures),), counts=True)
    if collected.at is None:
        return
    ended = collected.at.timestamp()
    age = (now - collected.at).total_seconds()
    took = collected.took.total_seconds()
    yield MetricFamily("hsmctl_collection_time_seconds", "End of the last collection, in Unix time.", (({}, ended),))
    yield MetricFamily("hsmctl_collection_age_seconds", "Age of all other metrics.", (({}, age),))
    yield MetricFamily("hsmctl_collection_duration_seconds", "Duration of the last collection.", (({}, took),))


def _family(name: str, says: str, samples: Iterable[Series]) -> MetricFamily:
    """Make a metric. Of two series with the same labels the first counts: findings are sorted, worst first."""
    values_by_labels: dict[tuple[tuple[str, str], ...], float] = {}
    for labels, value in samples:
        values_by_labels.setdefault(tuple(labels.items()), value)
    return MetricFamily(name, says, tuple((dict(labels), value) for labels, value in values_by_labels.items()))


def _clusters(regions: Iterable[RegionMetrics]) -> Iterator[tuple[dict[str, str], ClusterStatus]]:
    """Yield each cluster with its labels."""
    for region in regions:
        for status in region.statuses:
            cluster = status.cluster
            yield {**region.labels, "cluster": cluster.cluster_id, "name": printable(cluster.name)}, status


def _findings(regions: Iterable[RegionMetrics]) -> Iterator[tuple[dict[str, str], Problem]]:
    """Yield each finding with the labels of its cluster."""
    for labels, status in _clusters(regions):
        for finding in status.findings:
            yield labels, finding


def _read(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for region in regions:
        yield region.labels, float(region.read)


def _levels(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        yield labels, int(status.severity.level)


def _key_checks(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        if listed_at := keys_listed_at(status):
            yield labels, listed_at.timestamp()


def _only_counted(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        if status.facts and status.facts.is_only_counted:
            yield labels, 1


def _not_asked(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        for subject in status.not_asked:
            yield {**labels, "subject": subject}, 1


def _certificate_ends(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        for certificate in known_certificates(status.facts) if status.facts else ():
            if certificate.is_in_use:
                yield (
                    {**labels, "kind": str(certificate.kind), "about": certificate.about},
                    certificate.expires.timestamp(),
                )


def _unread_certificates(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        for kind in unread_kinds(status.facts) if status.facts else ():
            yield {**labels, "kind": str(kind)}, 1


def _hsms(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        states = [str(hsm.state) for hsm in status.cluster.hsms]
        for state in sorted({"active", *states}):
            yield {**labels, "state": state}, states.count(state)


def _finding_levels(regions: Sequence[RegionMetrics]) -> Iterator[Series]:
    findings = list(_findings(regions))
    for region in regions:
        findings += [({**region.labels, "cluster": "", "name": ""}, work.problem) for work in region.unfinished]
    for labels, finding in findings:
        about = {"topic": str(finding.topic), "about": finding.about, "grade": str(finding.grade or "")}
        yield {**labels, **about}, int(finding.severity.level)


def _problems(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        for problem in status.problems:
            if problem.topic is StatusTopic.OPERATION:
                continue  # unfinished work has its own metric
            about = {"topic": str(problem.topic), "about": problem.about, "cause": str(problem.cause)}
            for hsm_id in problem.hsms or ("",):
                yield {**labels, **about, "hsm": hsm_id}, int(problem.severity.level)


def _hsm_counts(regions: Iterable[RegionMetrics], count_of: Callable[[HsmCounts], int | None]) -> Iterator[Series]:
    for labels, status in _clusters(regions):
        for counts in status.hsm_counts:
            if (count := count_of(counts)) is not None:
                yield {**labels, "hsm": counts.hsm_id, "zone": counts.zone}, count


def _unfinished_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for region in regions:
        on_clusters = [UnfinishedWork(problem=problem) for status in region.statuses for problem in status.problems]
        for work in (*region.unfinished, *on_clusters):
            if work.state is not WorkState.UNKNOWN:
                about = {"about": work.problem.about, "state": str(work.state), "command": str(work.problem.remedy.fix)}
                yield {**region.labels, **about}, 1


def _codes(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, finding in _findings(regions):
        if finding.path.code:
            yield {**labels, "topic": str(finding.topic), "about": finding.about, "cause": str(finding.path.code)}, 1


def _link_families(regions: Iterable[RegionMetrics]) -> Iterator[MetricFamily]:
    links = [(labels, link) for labels, link in _links(regions) if link.state is not LinkState.UNKNOWN]
    states = [(labels, float(link.state is LinkState.UP)) for labels, link in links]
    yield _family("hsmctl_link_up", "Whether a peering, VPN tunnel or Direct Connect interface is up.", states)
    uses = [(labels, float(link.in_use)) for labels, link in links]
    yield _family("hsmctl_link_in_use", "Whether a link carries the client's traffic.", uses)
    backups = [(labels, len(link.takes_over)) for labels, link in links]
    yield _family("hsmctl_link_backups", "Links that carry the client's traffic without this one.", backups)
    times = [(labels, link.since.timestamp()) for labels, link in links if link.since]
    yield _family("hsmctl_link_change_time_seconds", "When a VPN tunnel went up or down, in Unix time.", times)


def _links(regions: Iterable[RegionMetrics]) -> Iterator[tuple[dict[str, str], Link]]:
    """Yield each link of each client, with its labels."""
    for labels, status in _clusters(regions):
        if status.facts is None or not isinstance(status.facts.reach, Ok):
            continue
        for client, links in status.facts.reach.value.link_states.items():
            for link in links:
                yield {**labels, "client": client, "link": link.name, "kind": str(link.kind)}, link


def _figures(regions: Iterable[RegionMetrics], topic: StatusTopic) -> Iterator[Series]:
    for labels, finding in _findings(regions):
        if finding.topic is topic and finding.measurement.value is not None:
            if topic is StatusTopic.CAPACITY:
                yield {**labels, "limit": finding.about}, finding.measurement.value
            else:
                yield labels, finding.measurement.value


def _times(regions: Iterable[RegionMetrics], topic: StatusTopic) -> Iterator[Series]:
    for labels, finding in _findings(regions):
        if finding.topic is topic and finding.measurement.timestamp is not None:
            yield labels, finding.measurement.timestamp.timestamp()
