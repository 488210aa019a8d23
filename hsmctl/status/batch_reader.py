"""Reads the status of batches of clusters for the Prometheus exporter, with few requests to AWS.

A `RegionCollector` calls its `BatchReader` at every interval, for the clusters that Prometheus probes. The findings are
those of `hsmctl status`. What rarely changes, the caller's account and each cluster's backups, is cached for ten
minutes.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.fanout import run_within
from hsmctl.connection import Connection
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.status import StatusChecks, StatusOptions

SLOW_SECONDS = 600.0
"""How long the account and a cluster's backups are cached; CloudHSM makes about one backup a day."""


class _CachedBackups(NamedTuple):
    until: float
    """The monotonic time at which the entry expires."""
    cluster: Cluster
    """The cluster when its backups were listed. Activating it, or adding or removing an HSM, makes a backup."""
    backups: Sequence[Backup]


class BatchReader:
    """Reads the clusters of one region of a context.

    `options` says what to check. Its `seconds` is the time limit for describing the clusters, and again for reading
    their status. If the context's settings list clusters, all others are ignored.
    """

    def __init__(self, connection: Connection, options: StatusOptions) -> None:
        self._connection = connection
        self._options = options
        self._clock = connection.clock
        self._backups: dict[str, _CachedBackups] = {}
        self._account_until = float("-inf")
        self.account = ""
        """Empty until AWS has named it."""

    def cluster_ids(self) -> list[str]:
        """Return the ids of the context's clusters in this region, also of the deleted ones that its settings name."""
        clusters = self._read_with_timeout(self._watched_clusters)
        return sorted(cluster.cluster_id for cluster in clusters)

    def read(self, ids: Sequence[str]) -> dict[str, ClusterStatus]:
        """Return the status, by id, of those of the clusters that `cluster_ids` would list."""
        now = self._clock.monotonic()
        self._backups = {name: cached for name, cached in self._backups.copy().items() if cached.until > now}
        known_clusters = self._read_with_timeout(lambda: self._describe_clusters(ids))
        clusters = [cluster for cluster in known_clusters if cluster.cluster_id in ids]
        deadline = self._clock.monotonic() + self._options.seconds
        clusters_by_id = {cluster.cluster_id: cluster for cluster in clusters}
        statuses = self._connection.use(StatusChecks).judge(
            clusters,
            self._options,
            deadline,
            lambda cluster_id: self._backups_of(clusters_by_id[cluster_id]),
            known_clusters,
        )
        return {status.cluster.cluster_id: _without_time_series(status) for status in statuses}

    def _describe_clusters(self, ids: Sequence[str]) -> list[Cluster]:
        """Describe these clusters. If one is deleted, only all of the context show whether it is still watched."""
        self._check_account()
        context_ids = self._connection.context.clusters
        listed = self._connection.account.describe_clusters(ids)
        if {*ids} - {cluster.cluster_id for cluster in listed if not cluster.state.is_deleted}:
            return self._watched_clusters()
        return [cluster for cluster in listed if not context_ids or cluster.cluster_id in context_ids]

    def _watched_clusters(self) -> list[Cluster]:
        self._check_account()
        listed = self._connection.account.describe_clusters(self._connection.context.clusters)
        return self._connection.use(StatusChecks).watched(list(listed), self._options)

    def _check_account(self) -> None:
        now = self._clock.monotonic()
        if now >= self._account_until:
            self.account = self._connection.account.caller().account
            self._account_until = now + SLOW_SECONDS

    def _backups_of(self, cluster: Cluster) -> Sequence[Backup]:
        """Return a cluster's backups, from the cache unless the cluster's description has changed.

        `plane` is the control plane, that is, the cloudhsmv2 API of the region.
        """
        cluster_id = cluster.cluster_id
        cached = self._backups.get(cluster_id)
        if cached is None or cached.cluster != cluster:
            until = self._clock.monotonic() + SLOW_SECONDS
            cached = _CachedBackups(until, cluster, self._connection.aws.plane.backups(cluster_id))
            self._backups[cluster_id] = cached
        return cached.backups

    def _read_with_timeout[T](self, read: Callable[[], T]) -> T:
        return run_within(read, "CloudHSM", clock=self._clock, deadline=self._clock.monotonic() + self._options.seconds)


def _without_time_series(status: ClusterStatus) -> ClusterStatus:
    """Drop CloudWatch's data points: they take the most memory, and no exported metric is made from them later."""
    if status.facts is None:
        return status
    return replace(status, facts=replace(status.facts, unhealthy=None, sessions=None, coverage=None, failed_counts={}))
