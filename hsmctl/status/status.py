"""Status of the clusters of a region: all sources are read at once, and one that fails hides no other.

It changes nothing, uses no key, does not log in and does not connect to an HSM.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, TypeVar

from hsmctl.aws.cluster import Backup, Cluster, ClusterState, called, is_id
from hsmctl.base.clock import Clock
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.fanout import each, within
from hsmctl.base.pem import read_certificates
from hsmctl.change.rules.operation import Operation
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.key_stores import AwsKeyStores
from hsmctl.cluster.rules.past_drills import PastDrill
from hsmctl.cluster.safety_checks import UNHEALTHY
from hsmctl.connection import Service
from hsmctl.state.rules.past_check import KnownProblem
from hsmctl.status.client_reach import reach
from hsmctl.status.rules.facts import CertificateExpiry, Facts, LastCheck
from hsmctl.status.rules.status import OLDEST_BACKUP, ClusterStatus, cluster_status, worst_first
from hsmctl.status.rules.unfinished import UnfinishedWork, beside, named_by, of_unread_work, once_each
from hsmctl.status.unfinished import UnfinishedWorkFinder
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.known_problems import remember
from hsmctl.sync.recent_metrics import RecentMetrics
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.known_problems import RECENT, seen_in

T = TypeVar("T")

_SESSIONS = "HsmSessionCount"
_JUDGING_SECONDS = 0.5
"""How long before the time limit the evidence about keys and users ends, so that what has arrived is used."""
_CERTIFICATES = ("cluster", "hsm", "aws_hardware", "manufacturer_hardware")


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusOptions:
    """What to check."""

    ids: Sequence[str] = ()
    """Ids of clusters; empty for those of the context."""
    oldest_backup: timedelta = OLDEST_BACKUP
    host: bool = False
    """Whether to read users and policies through a client host too."""
    reach: bool = True
    """Whether to read the network configuration, if the context has clients."""
    seconds: float = 20.0
    """Time limit; what is missing then is unknown."""


_SOURCES = {
    "stores": "KMS",
    "backups": "CloudHSM",
    "unhealthy": "CloudWatch",
    "sessions": "CloudWatch",
    "coverage": "CloudWatch or the client host",
    "reach": "EC2",
}
"""Who is asked for a fact; a timeout names it."""


@dataclass(frozen=True, slots=True)
class _FactQuery:
    """One query about one cluster."""

    cluster_id: str
    field: str
    """The name of the fact that it returns."""
    ask: Callable[[], Any]

    def __str__(self) -> str:
        return _SOURCES.get(self.field) or (f"{self.field} of {self.cluster_id}" if self.cluster_id else self.field)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredFacts:
    """The facts that change whenever a check or a probe ends."""

    known_problems: Outcome[Sequence[KnownProblem]]
    last_check: Outcome[LastCheck | None]


class StatusChecks(Service):
    """The clusters of one region of a context."""

    def look(self, options: StatusOptions) -> tuple[ClusterStatus, ...]:
        """The status of every cluster, worst first.

        Raises:
            Denied: IAM does not allow cloudhsm:DescribeClusters, or the account is not the context's.
            Unreachable: CloudHSM did not answer in time.
            Conflict: a named cluster does not exist.
        """
        deadline = self.clock.monotonic() + options.seconds
        clusters = within(lambda: self._clusters(options.ids), "CloudHSM", clock=self.clock, deadline=deadline)
        return self.judge(clusters, options, deadline, self.plane.backups)

    def judge(
        self,
        clusters: Sequence[Cluster],
        options: StatusOptions,
        deadline: float,
        backups: Callable[[str], Sequence[Backup]],
    ) -> tuple[ClusterStatus, ...]:
        """The status of these clusters, worst first, from what can be read until a monotonic time."""
        now = self.clock.now()
        told: dict[str, dict[str, Any]] = {cluster.cluster_id: {} for cluster in clusters}
        metrics, until = RecentMetrics(self.connection, clusters), deadline - _JUDGING_SECONDS
        asks = [
            *(ask for cluster in clusters for ask in self._queries(cluster, options, metrics, until)),
            _FactQuery("", "stores", self.use(AwsKeyStores).all),
            _FactQuery("", "operations", self.use(UnfinishedWorkFinder).interrupted),
            _FactQuery("", "drills", self.use(Backups).drills),
            _FactQuery("", "journal_losses", self.connection.operations.lost),
            *(_FactQuery(name, "backups", partial(backups, name)) for name in told),
        ]
        everywhere: dict[str, Any] = {}
        for ask, outcome in each(asks, lambda ask: ask.ask(), clock=self.clock, deadline=deadline):
            told.get(ask.cluster_id, everywhere)[ask.field] = outcome
        interrupted, drills = everywhere.pop("operations"), everywhere.pop("drills")
        for name, facts in told.items():
            facts["open_operations"] = _operations_of(name, interrupted)
            facts["drills"] = _drills_of(name, drills)
        statuses: list[ClusterStatus] = []
        for cluster in clusters:
            clients = frozenset(entry.name for entry in self.connection.context_of(cluster).clients)
            judged = Facts(cluster=cluster, at=now, clients=clients, **everywhere, **told[cluster.cluster_id])
            statuses.append(cluster_status(judged, options.oldest_backup))
        return worst_first(statuses)

    def stored(self, cluster_id: str) -> StoredFacts:
        """What earlier commands stored about a cluster; AWS's other services are not asked."""
        return StoredFacts(
            known_problems=_outcome(partial(self.connection.history.problems, cluster_id)),
            last_check=_outcome(partial(self._last_check, cluster_id)),
        )

    def _clusters(self, ids: Sequence[str]) -> list[Cluster]:
        account, by_name = self.account, not all(map(is_id, ids))
        asked = () if by_name else tuple(ids or self.context.clusters)
        account.ahead(("status", *asked), partial(account.described, asked))
        account.caller()  # fails if the account is not the context's
        found = list(account.described(asked))
        if by_name:
            named = {called(each, found).cluster_id for each in ids}
            return [each for each in found if each.cluster_id in named]
        found = [each for each in found if each.state is not ClusterState.DELETED or ids]
        missing = set(asked) - {each.cluster_id for each in found}
        if missing:
            region = self.plane.region
            raise Conflict(f"{', '.join(sorted(missing))} not found", f"not in {region}", "hsmctl cluster list")
        return found

    def _queries(
        self, cluster: Cluster, options: StatusOptions, metrics: RecentMetrics, until: float
    ) -> Iterator[_FactQuery]:
        name = cluster.cluster_id
        active = [hsm.hsm_id for hsm in cluster.active_hsms]
        yield _FactQuery(name, "expiries", lambda: tuple(self._certificates(cluster)))
        yield _FactQuery(name, "hold", lambda: self.connection.holds.of(name))
        yield _FactQuery(name, "known_problems", lambda: self.connection.history.problems(name))
        yield _FactQuery(name, "last_check", lambda: self._last_check(name))
        if not active:
            yield _FactQuery(name, "operations", self.connection.operations.all)
        if active:
            yield _FactQuery(name, "unhealthy", lambda: metrics.samples(UNHEALTHY, active))
        if active and cluster.state.in_service:
            levels = frozenset({EvidenceLevel.CONTROL, *([EvidenceLevel.HOST] if options.host else [])})
            yield _FactQuery(name, "coverage", lambda: self._coverage(cluster, levels, metrics, until))
            yield _FactQuery(name, "sessions", lambda: metrics.samples(_SESSIONS, active))
        if (
            options.reach
            and any(entry.source for entry in self.connection.context_of(cluster).clients)
            and cluster.hsms
        ):
            yield _FactQuery(name, "reach", lambda: reach(self.connection, cluster))

    def _certificates(self, cluster: Cluster) -> Iterator[CertificateExpiry]:
        """Each certificate of the cluster, and the customer CA's."""
        texts = {name.replace("_", " "): getattr(cluster.certificates, name) for name in _CERTIFICATES}
        texts["customer CA"] = self._customer_ca(cluster) if cluster.certificates.cluster else None
        for what, text in texts.items():
            if text:
                yield CertificateExpiry(what=what, expires=self.use(CertificateChecker).describe(text).expires)

    def _coverage(
        self, cluster: Cluster, levels: frozenset[EvidenceLevel], metrics: RecentMetrics, until: float
    ) -> CoverageReport:
        report = self.use(EvidenceChecks).check(cluster, levels, deadline=until, metrics=metrics)
        remember(self.connection.history, cluster.cluster_id, seen_in(report), self.clock.now())
        return report

    def _last_check(self, cluster_id: str) -> LastCheck | None:
        checks = self.connection.history.checks(cluster_id, self.clock.now() - RECENT)
        if not checks:
            return None
        last = checks[-1]
        return LastCheck(
            at=last.at,
            verdict=last.verdict,
            says=last.says,
            well=last.well,
            listed_keys=bool(last.keys or last.replicas),
        )

    def _customer_ca(self, cluster: Cluster) -> str | None:
        """The customer CA's certificate; None where the context names none.

        Raises:
            Unreachable: it cannot be read.
        """
        path = self.connection.context_of(cluster).customer_ca
        if path is None:
            return None
        try:
            return read_certificates(path)
        except OSError as error:
            raise Unreachable(str(path), error.strerror or str(error), "hsmctl config check") from error


def _outcome(read: Callable[[], T]) -> Outcome[T]:
    try:
        return Ok(read())
    except HsmctlError as error:
        return Failed(error)


def _operations_of(cluster_id: str, read: Outcome[Sequence[Operation]]) -> Outcome[Sequence[str]]:
    """The ids of the operations on one cluster."""
    return Ok([each.operation_id for each in read.value if each.target == cluster_id]) if isinstance(read, Ok) else read


def _drills_of(cluster_id: str, read: Outcome[Sequence[PastDrill]]) -> Outcome[Sequence[PastDrill]]:
    return Ok([each for each in read.value if each.cluster_id == cluster_id]) if isinstance(read, Ok) else read


@dataclass(frozen=True, slots=True)
class RegionReader:
    """A region of a context, and how to read the status of its clusters."""

    context: str
    name: str
    look: Callable[[], tuple[ClusterStatus, ...]]
    unfinished: Callable[[], tuple[UnfinishedWork, ...]] = tuple
    flags: str = ""
    """The options that a command needs to work there, if it is not the current context and region."""

    def __str__(self) -> str:
        return f"{self.context}/{self.name}" if self.context else self.name


@dataclass(frozen=True, slots=True)
class RegionStatus:
    """The result for one region."""

    region: RegionReader
    outcome: Outcome[tuple[ClusterStatus, ...]]
    unfinished: tuple[UnfinishedWork, ...] = ()
    """The unfinished work that no cluster and no earlier region shows."""

    @property
    def error(self) -> HsmctlError | None:
        """Why the region could not be read."""
        return self.outcome.error if isinstance(self.outcome, Failed) else None


def read_regions(regions: Sequence[RegionReader], clock: Clock, seconds: float) -> tuple[RegionStatus, ...]:
    """The results of all regions, in the order given; a silent region does not hide the others."""
    deadline = clock.monotonic() + seconds
    asks = [
        _FactQuery(str(region), field, ask)
        for region in regions
        for field, ask in (("clusters", region.look), ("operations", region.unfinished))
    ]
    told = {id(ask): outcome for ask, outcome in each(asks, lambda ask: ask.ask(), clock=clock, deadline=deadline)}
    listed, work = [told[id(ask)] for ask in asks[::2]], [told[id(ask)] for ask in asks[1::2]]
    statuses = [outcome.value if isinstance(outcome, Ok) else () for outcome in listed]
    seen = named_by(one for found in statuses for one in found)
    return tuple(
        RegionStatus(region, outcome, _to_run_in(region, once_each(beside(found, _work(read)), seen)))
        for region, outcome, found, read in zip(regions, listed, statuses, work, strict=True)
    )


def _work(read: Outcome[tuple[UnfinishedWork, ...]]) -> tuple[UnfinishedWork, ...]:
    return read.value if isinstance(read, Ok) else (of_unread_work("operations", read.error),)


def _to_run_in(region: RegionReader, work: Sequence[UnfinishedWork]) -> tuple[UnfinishedWork, ...]:
    return tuple(item.in_context(region.flags) for item in work)
