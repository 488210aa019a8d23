"""Converts the status of clusters to Prometheus metrics: each finding as a level, and the numbers behind it.

`metrics serve` and `metrics write` pass in a *collection*, the result of reading all regions once; `io/prometheus.py`
formats what is returned. Each private generator yields the series of one metric.

Levels are 0 ok, 1 warning, 2 critical and 3 unknown. A number that is unknown has no series, so that it cannot be
mistaken for zero.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from operator import attrgetter

from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import printable
from hsmctl.net.rules.links import Link, LinkState
from hsmctl.state.rules.observation import RECENT
from hsmctl.status.rules.certificate_findings import known_certificates, unread_kinds
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.key_check import keys_listed_at
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.problem_words import ExporterHome, what_is_at_stake, what_is_wrong, what_to_do
from hsmctl.status.rules.sources import source_of
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.unfinished import UnfinishedWork, WorkState, blind_spots_of_work
from hsmctl.sync.rules.evidence.cluster_verdict import HsmCounts

_SCALE = "0 ok, 1 warning, 2 critical, 3 unknown"
_VALUE_METRICS: Mapping[StatusTopic, tuple[str, str]] = {
    StatusTopic.BACKUP: ("hsmctl_newest_backup_age_seconds", "Age of the newest READY backup."),
    StatusTopic.CAPACITY: ("hsmctl_limit_used_ratio", "Used part of a limit that cannot be raised."),
    StatusTopic.CERTIFICATE: ("hsmctl_certificate_left_seconds", "Time until the first certificate expires."),
    StatusTopic.KEYS: ("hsmctl_token_keys", "Token keys on each HSM, if all report the same."),
    StatusTopic.USERS: ("hsmctl_users", "Users on each HSM, if all report the same."),
}
"""By topic, the name and help text of the metric for the measured value of a finding."""
_TIMESTAMP_METRICS: Mapping[StatusTopic, tuple[str, str]] = {
    StatusTopic.BACKUP: ("hsmctl_newest_backup_time_seconds", "Time of the newest READY backup, in Unix time."),
    StatusTopic.CERTIFICATE: (
        "hsmctl_certificate_expiry_time_seconds",
        "When the first certificate expires, in Unix time.",
    ),
    StatusTopic.KEYS: ("hsmctl_last_sync_check_time_seconds", "Time of the last sync check made on this machine."),
}
"""By topic, the name and help text of the metric for the timestamp of a finding. Alerts should use these. An age in a
file stands still when nothing writes the file any more, but `time() - timestamp` keeps growing."""


@dataclass(frozen=True, slots=True)
class MetricFamily:
    """One metric with all its series."""

    name: str
    says: str
    """The metric's help text."""
    samples: tuple[tuple[Mapping[str, str], float], ...]
    """The labels and the value of each series."""
    counts: bool = False
    """Whether it is a counter; otherwise it is a gauge."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionMetrics:
    """Results of one region of a context."""

    labels: Mapping[str, str]
    """context, region and environment."""
    statuses: Sequence[ClusterStatus] = ()
    read: bool = True
    """Whether its clusters could be listed."""
    is_collected: bool | None = None
    """Whether a collection got its answer; None for a probe."""
    unfinished: Sequence[UnfinishedWork] = ()
    """The unfinished work that none of these clusters shows."""
    home: ExporterHome = field(default_factory=ExporterHome)


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsCollection:
    """Results of the last collection, and counters about collecting."""

    places: tuple[RegionMetrics, ...] = ()
    """The results of each region of each context."""
    at: datetime | None = None
    """When the last collection ended; None before the first one has ended."""
    took: timedelta = timedelta()
    collections: int = 0
    failures: int = 0
    """Collections in which no region could be read."""


type Series = tuple[Mapping[str, str], float]
"""Labels and value."""


def families(collection: MetricsCollection, now: datetime) -> tuple[MetricFamily, ...]:
    """Return all metrics that have a series, including the age of the collection at `now`."""
    regions = collection.places
    metrics = [
        *_collection_families(collection, now),
        _family("hsmctl_place_read", "Whether the clusters of a region could be listed.", _region_read_series(regions)),
        _family(
            "hsmctl_cluster_level", f"The worst finding about a cluster: {_SCALE}.", _cluster_level_series(regions)
        ),
        _family("hsmctl_cluster_hsms", "HSMs of a cluster by state.", _hsm_state_series(regions)),
        _family("hsmctl_hsm_level", f"The health of an HSM: {_SCALE}.", _hsm_level_series(regions)),
        *finding_families(regions),
        _family(
            "hsmctl_problem_level",
            f"A problem with its cause, for each HSM that it names: {_SCALE}.",
            _problem_level_series(regions),
        ),
        _family("hsmctl_hsm_token_keys", "Token keys on an HSM.", _hsm_count_series(regions, attrgetter("keys"))),
        _family("hsmctl_hsm_users", "Users on an HSM.", _hsm_count_series(regions, attrgetter("users"))),
        _family("hsmctl_not_asked", "A subject that no client host reported; always 1.", _not_asked_series(regions)),
        _family("hsmctl_note_info", "What hsmctl cannot see of a path, in words; always 1.", _note_series(regions)),
        _family("hsmctl_finding_cause", "The code for the cause of a finding; always 1.", _cause_code_series(regions)),
        _family(
            "hsmctl_last_key_check_time_seconds",
            "When every crypto user's keys were last listed, in Unix time.",
            _key_check_series(regions),
        ),
        _family(
            "hsmctl_count_only",
            "A cluster whose keys are meant to be only counted; always 1.",
            _count_only_series(regions),
        ),
        _family(
            "hsmctl_certificate_end_time_seconds",
            "When each certificate in use expires, in Unix time.",
            _certificate_expiry_series(regions),
        ),
        _family(
            "hsmctl_certificates_unread",
            "A kind of certificates that was never read; always 1.",
            _unread_certificate_series(regions),
        ),
        *_link_families(regions),
    ]
    metrics += [_family(name, says, _value_series(regions, topic)) for topic, (name, says) in _VALUE_METRICS.items()]
    metrics += [
        _family(name, says, _timestamp_series(regions, topic)) for topic, (name, says) in _TIMESTAMP_METRICS.items()
    ]
    return tuple(metric for metric in metrics if metric.samples)


def finding_families(regions: Sequence[RegionMetrics]) -> tuple[MetricFamily, ...]:
    """Return the metrics for findings and unfinished work: their levels, their words, and what could not be seen.

    Unfinished work that is on no listed cluster has an empty label `cluster`.
    """
    says = f"A finding about a cluster or an operation: {_SCALE}."
    levels = _family("hsmctl_finding_level", says, _finding_level_series(regions))
    says = "An interrupted operation or the remains of a restore test, with the command that ends it; always 1."
    unfinished = _family("hsmctl_unfinished_work", says, _unfinished_series(regions))
    says = "A problem in words, with its next step and the source from which it is known; always 1."
    words = _family("hsmctl_problem_info", says, _problem_info_series(regions))
    says = "A source or a subject that could not be seen, so that its problems have not ended; always 1."
    spots = _family("hsmctl_blind_spot", says, _blind_spot_series(regions))
    says = "Whether the last collection got an answer about a region."
    answers = [(region.labels, float(region.is_collected)) for region in regions if region.is_collected is not None]
    collected = _family("hsmctl_region_collected", says, answers)
    return tuple(metric for metric in (levels, unfinished, words, spots, collected) if metric.samples)


def add_file_label(
    metrics: Sequence[MetricFamily], file: str, other_regions: Sequence[Mapping[str, str]]
) -> list[MetricFamily]:
    """Add the label `file` to the series that another metrics file in the same folder could have too.

    The node exporter rejects duplicate series. The label goes on the series about collecting, which have no other
    labels, and on those of a region that another file has too.

    Args:
        file: The name of the file that is being written.
        other_regions: The labels of each region in the other files.
    """
    regions = [{name: value for name, value in labels.items() if name != "file"} for labels in other_regions]

    def with_file_label(series: Series) -> Series:
        labels, value = series
        if not labels or any(region.items() <= labels.items() for region in regions):
            return {**labels, "file": printable(file)}, value
        return series

    return [replace(metric, samples=tuple(map(with_file_label, metric.samples))) for metric in metrics]


def _collection_families(collection: MetricsCollection, now: datetime) -> Iterator[MetricFamily]:
    """Yield the metrics about the collections themselves: their number, time, age and duration."""
    yield MetricFamily("hsmctl_collections", "Collections started.", (({}, collection.collections),), counts=True)
    says = "Collections in which no region could be read."
    yield MetricFamily("hsmctl_collection_failures", says, (({}, collection.failures),), counts=True)
    if collection.at is None:
        return
    ended = collection.at.timestamp()
    age = (now - collection.at).total_seconds()
    took = collection.took.total_seconds()
    yield MetricFamily("hsmctl_collection_time_seconds", "End of the last collection, in Unix time.", (({}, ended),))
    yield MetricFamily("hsmctl_collection_age_seconds", "Age of all other metrics.", (({}, age),))
    yield MetricFamily("hsmctl_collection_duration_seconds", "Duration of the last collection.", (({}, took),))


def _family(name: str, says: str, samples: Iterable[Series]) -> MetricFamily:
    """Build a metric. Of series with equal labels the first is kept, which is the worst, as findings are sorted."""
    values_by_labels: dict[tuple[tuple[str, str], ...], float] = {}
    for labels, value in samples:
        values_by_labels.setdefault(tuple(labels.items()), value)
    return MetricFamily(name, says, tuple((dict(labels), value) for labels, value in values_by_labels.items()))


def _labelled_clusters(regions: Iterable[RegionMetrics]) -> Iterator[tuple[dict[str, str], ClusterStatus]]:
    """Yield each cluster with its labels."""
    for region in regions:
        for status in region.statuses:
            cluster = status.cluster
            yield {**region.labels, "cluster": cluster.cluster_id, "name": printable(cluster.name)}, status


def _labelled_findings(regions: Iterable[RegionMetrics]) -> Iterator[tuple[dict[str, str], Problem]]:
    """Yield each finding with the labels of its cluster."""
    for labels, status in _labelled_clusters(regions):
        for finding in status.findings:
            yield labels, finding


def _region_read_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for region in regions:
        yield region.labels, float(region.read)


def _cluster_level_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        yield labels, int(status.severity.level)


def _key_check_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        if listed_at := keys_listed_at(status):
            yield labels, listed_at.timestamp()


def _count_only_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        if status.facts and status.facts.is_only_counted:
            yield labels, 1


def _not_asked_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        checked_topics = _recently_checked_topics(status.facts) if status.facts else set()
        for subject in status.not_asked:
            if subject not in checked_topics:
                yield {**labels, "subject": subject}, 1


def _recently_checked_topics(facts: Facts) -> set[str]:
    checks = (check for check in facts.observations if check.verdict and facts.at - check.at <= RECENT)
    return {subject.topic for check in checks for subject in check.scope.subjects}


def _certificate_expiry_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        for certificate in known_certificates(status.facts) if status.facts else ():
            if certificate.is_in_use:
                yield (
                    {**labels, "kind": str(certificate.kind), "about": certificate.about},
                    certificate.expires.timestamp(),
                )


def _unread_certificate_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        for kind in unread_kinds(status.facts) if status.facts else ():
            yield {**labels, "kind": str(kind)}, 1


def _hsm_state_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        states = [str(hsm.state) for hsm in status.cluster.hsms]
        for state in sorted({"active", *states}):
            yield {**labels, "state": state}, states.count(state)


def _hsm_level_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        for hsm in status.cluster.hsms:
            hsm_labels = {"hsm": hsm.hsm_id, "zone": hsm.zone, "state": str(hsm.state)}
            yield {**labels, **hsm_labels}, int(_hsm_severity(status, hsm.hsm_id).level)


def _hsm_severity(status: ClusterStatus, hsm_id: str) -> StatusSeverity:
    """Return how healthy an HSM is. That is unknown while it joins or leaves, and during a restore test."""
    for problem in status.problems:
        if problem.cause is Cause.RESTORE_TEST or (problem.topic is StatusTopic.HSM and problem.concerns(hsm_id)):
            return StatusSeverity.UNKNOWN if problem.severity is StatusSeverity.PENDING else problem.severity
    return StatusSeverity.OK


def _labels_without_cluster(region: RegionMetrics) -> dict[str, str]:
    return {**region.labels, "cluster": "", "name": ""}


def _findings_and_work(regions: Sequence[RegionMetrics]) -> Iterator[tuple[dict[str, str], Problem]]:
    """Yield each finding with the labels of its cluster, and then the unfinished work that has no cluster."""
    yield from _labelled_findings(regions)
    for region in regions:
        yield from ((_labels_without_cluster(region), work.problem) for work in region.unfinished)


def _problem_info_series(regions: Sequence[RegionMetrics]) -> Iterator[Series]:
    for region in regions:
        for labels, problem in _findings_and_work((region,)):
            if problem.severity in (StatusSeverity.OK, StatusSeverity.PENDING):
                continue
            problem_labels = {
                "topic": str(problem.topic),
                "about": problem.about,
                "cause": str(problem.cause),
                "level": str(problem.severity),
                "source": source_of(problem),
                "what": what_is_at_stake(problem),
                "next": what_to_do(problem, labels, region.home),
            }
            yield {**labels, **problem_labels}, 1


def _blind_spot_series(regions: Sequence[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        yield from (({**labels, **spot._asdict()}, 1) for spot in status.blind_spots)
    for region in regions:
        for spot in blind_spots_of_work(region.unfinished):
            yield {**_labels_without_cluster(region), **spot._asdict()}, 1


def _finding_level_series(regions: Sequence[RegionMetrics]) -> Iterator[Series]:
    for labels, finding in _findings_and_work(regions):
        finding_labels = {"topic": str(finding.topic), "about": finding.about, "grade": str(finding.grade or "")}
        yield {**labels, **finding_labels}, int(finding.severity.level)


def _problem_level_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        for problem in status.problems:
            if problem.topic is StatusTopic.OPERATION:
                continue  # unfinished work has its own metric
            problem_labels = {"topic": str(problem.topic), "about": problem.about, "cause": str(problem.cause)}
            for hsm_id in problem.hsms or ("",):
                yield {**labels, **problem_labels, "hsm": hsm_id}, int(problem.severity.level)


def _hsm_count_series(
    regions: Iterable[RegionMetrics], count_of: Callable[[HsmCounts], int | None]
) -> Iterator[Series]:
    for labels, status in _labelled_clusters(regions):
        for counts in status.hsm_counts:
            if (count := count_of(counts)) is not None:
                yield {**labels, "hsm": counts.hsm_id, "zone": counts.zone}, count


def _unfinished_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    """Yield a series for each interrupted operation and each leftover of a restore test.

    Every problem of a cluster is wrapped as `UnfinishedWork`. Its state is UNKNOWN unless it has one of these two
    causes, which filters out all others.
    """
    for region in regions:
        on_clusters = [UnfinishedWork(problem=problem) for status in region.statuses for problem in status.problems]
        for work in (*region.unfinished, *on_clusters):
            if work.state is not WorkState.UNKNOWN:
                work_labels = {
                    "about": work.problem.about,
                    "state": str(work.state),
                    "command": str(work.problem.remedy.fix),
                }
                yield {**region.labels, **work_labels}, 1


def _note_series(regions: Sequence[RegionMetrics]) -> Iterator[Series]:
    for labels, finding in _labelled_findings(regions):
        if finding.is_note:
            yield {**labels, "topic": str(finding.topic), "about": finding.about, "what": what_is_wrong(finding)}, 1
    for labels, status in _labelled_clusters(regions):
        for client in status.facts.unchecked_clients if status.facts else ():
            what = f"The network path of {client} is not checked, because it has no source"
            yield {**labels, "topic": str(StatusTopic.REACH), "about": client, "what": what}, 1


def _cause_code_series(regions: Iterable[RegionMetrics]) -> Iterator[Series]:
    for labels, finding in _labelled_findings(regions):
        if finding.path.code:
            yield {**labels, "topic": str(finding.topic), "about": finding.about, "cause": str(finding.path.code)}, 1


def _link_families(regions: Iterable[RegionMetrics]) -> Iterator[MetricFamily]:
    links = [(labels, link) for labels, link in _labelled_links(regions) if link.state is not LinkState.UNKNOWN]
    states = [(labels, float(link.state is LinkState.UP)) for labels, link in links]
    yield _family("hsmctl_link_up", "Whether a peering, VPN tunnel or Direct Connect interface is up.", states)
    uses = [(labels, float(link.in_use)) for labels, link in links]
    yield _family("hsmctl_link_in_use", "Whether a link carries the client's traffic.", uses)
    backups = [(labels, len(link.takes_over)) for labels, link in links]
    yield _family("hsmctl_link_backups", "Links that carry the client's traffic without this one.", backups)
    times = [(labels, link.since.timestamp()) for labels, link in links if link.since]
    yield _family("hsmctl_link_change_time_seconds", "When a VPN tunnel went up or down, in Unix time.", times)


def _labelled_links(regions: Iterable[RegionMetrics]) -> Iterator[tuple[dict[str, str], Link]]:
    """Yield each link of each client, with its labels."""
    for labels, status in _labelled_clusters(regions):
        if status.facts is None or not isinstance(status.facts.reach, Ok):
            continue
        for client, links in status.facts.reach.value.link_states.items():
            for link in links:
                yield {**labels, "client": client, "link": link.name, "kind": str(link.kind)}, link


def _value_series(regions: Iterable[RegionMetrics], topic: StatusTopic) -> Iterator[Series]:
    for labels, finding in _labelled_findings(regions):
        if finding.topic is topic and finding.measurement.value is not None:
            if topic is StatusTopic.CAPACITY:
                yield {**labels, "limit": finding.about}, finding.measurement.value
            else:
                yield labels, finding.measurement.value


def _timestamp_series(regions: Iterable[RegionMetrics], topic: StatusTopic) -> Iterator[Series]:
    for labels, finding in _labelled_findings(regions):
        if finding.topic is topic and finding.measurement.timestamp is not None:
            yield labels, finding.measurement.timestamp.timestamp()
