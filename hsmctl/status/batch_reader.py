"""Reads the status of many clusters again and again with few requests. The findings are those of `status`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from threading import Lock
from typing import TypeVar

from hsmctl.aws.cluster import Backup, Cluster, ClusterState
from hsmctl.aws.metrics import Metrics, Samples
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import within
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.status import StatusChecks, StatusOptions

T = TypeVar("T")

SLOW_SECONDS = 600.0
"""How long the account and a cluster's backups are remembered; CloudHSM makes one backup a day."""


class BatchReader:
    """One region of a context."""

    def __init__(self, service: StatusChecks, options: StatusOptions) -> None:
        self._service = service
        self._options = options
        self._clock = service.clock
        self._backups: dict[str, tuple[float, Sequence[Backup]]] = {}
        self._account_until = float("-inf")
        self.account = ""
        """Empty until AWS has named it."""

    def cluster_ids(self) -> list[str]:
        """The ids of the context's clusters in this region."""
        return sorted(
            cluster.cluster_id for cluster in self._in_time(lambda: self._clusters(self._service.context.clusters))
        )

    def read(self, ids: Sequence[str]) -> dict[str, ClusterStatus]:
        """The status of those of the clusters that exist and belong to the context."""
        service, now = self._service, self._clock.monotonic()
        self._backups = {name: kept for name, kept in self._backups.copy().items() if kept[0] > now}
        clusters = self._in_time(lambda: self._clusters(ids))
        metrics = BatchMetrics(service.metrics, clusters)
        batch = StatusChecks(service.connection, metrics)
        found = batch.judge(clusters, self._options, self._clock.monotonic() + self._options.seconds, self._backups_of)
        return {each.cluster.cluster_id: replace(each, facts=None) for each in found}

    def _clusters(self, ids: Sequence[str]) -> list[Cluster]:
        service, now = self._service, self._clock.monotonic()
        if now >= self._account_until:
            self.account, self._account_until = service.account.caller().account, now + SLOW_SECONDS
        existing = (each for each in service.plane.clusters(ids) if each.state is not ClusterState.DELETED)
        return [
            each for each in existing if not service.context.clusters or each.cluster_id in service.context.clusters
        ]

    def _backups_of(self, cluster_id: str) -> Sequence[Backup]:
        if (kept := self._backups.get(cluster_id)) is None:
            kept = self._clock.monotonic() + SLOW_SECONDS, self._service.plane.backups(cluster_id)
            self._backups[cluster_id] = kept
        return kept[1]

    def _in_time(self, read: Callable[[], T]) -> T:
        return within(read, "CloudHSM", clock=self._clock, deadline=self._clock.monotonic() + self._options.seconds)


class BatchMetrics:
    """Implements Metrics for some clusters: the first question about a metric reads it for all of their HSMs."""

    def __init__(self, source: Metrics, clusters: Sequence[Cluster]) -> None:
        self._source = source
        self._hsms = {hsm.hsm_id: cluster.cluster_id for cluster in clusters for hsm in cluster.active_hsms}
        self._lock = Lock()
        self._read: dict[tuple[str, timedelta], Samples | HsmctlError] = {}

    def samples(self, cluster_id: str, hsm_ids: Sequence[str], metric: str, span: timedelta) -> Samples:
        """The values of a metric of these HSMs during the last `span`, oldest first."""
        return self.samples_across(dict.fromkeys(hsm_ids, cluster_id), metric, span)

    def samples_across(self, hsms: Mapping[str, str], metric: str, span: timedelta) -> Samples:
        """The same for HSMs of several clusters."""
        with self._lock:
            if (metric, span) not in self._read:
                self._read[metric, span] = self._ask(metric, span)
        if isinstance(found := self._read[metric, span], HsmctlError):
            raise found
        return {name: found[name] for name in hsms if name in found}

    def _ask(self, metric: str, span: timedelta) -> Samples | HsmctlError:
        try:
            return self._source.samples_across(self._hsms, metric, span)
        except HsmctlError as error:
            return error
