"""Reads the status of many clusters again and again with few requests. The findings are those of `status`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TypeVar

from hsmctl.aws.cluster import Backup, Cluster, ClusterState
from hsmctl.base.fanout import within
from hsmctl.connection import Connection
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.status import StatusChecks, StatusOptions

T = TypeVar("T")

SLOW_SECONDS = 600.0
"""How long the account and a cluster's backups are remembered; CloudHSM makes one backup a day."""


class BatchReader:
    """One region of a context."""

    def __init__(self, connection: Connection, options: StatusOptions) -> None:
        self._connection = connection
        self._options = options
        self._clock = connection.clock
        self._backups: dict[str, tuple[float, Sequence[Backup]]] = {}
        self._account_until = float("-inf")
        self.account = ""
        """Empty until AWS has named it."""

    def cluster_ids(self) -> list[str]:
        """The ids of the context's clusters in this region."""
        clusters = self._in_time(lambda: self._clusters(self._connection.context.clusters))
        return sorted(cluster.cluster_id for cluster in clusters)

    def read(self, ids: Sequence[str]) -> dict[str, ClusterStatus]:
        """The status of those of the clusters that exist and belong to the context."""
        now = self._clock.monotonic()
        self._backups = {name: kept for name, kept in self._backups.copy().items() if kept[0] > now}
        clusters = self._in_time(lambda: self._clusters(ids))
        deadline = self._clock.monotonic() + self._options.seconds
        found = self._connection.use(StatusChecks).judge(clusters, self._options, deadline, self._backups_of)
        return {each.cluster.cluster_id: replace(each, facts=None) for each in found}

    def _clusters(self, ids: Sequence[str]) -> list[Cluster]:
        account, wanted, now = self._connection.account, self._connection.context.clusters, self._clock.monotonic()
        if now >= self._account_until:
            self.account, self._account_until = account.caller().account, now + SLOW_SECONDS
        existing = (each for each in account.described(ids) if each.state is not ClusterState.DELETED)
        return [each for each in existing if not wanted or each.cluster_id in wanted]

    def _backups_of(self, cluster_id: str) -> Sequence[Backup]:
        if (kept := self._backups.get(cluster_id)) is None:
            kept = self._clock.monotonic() + SLOW_SECONDS, self._connection.aws.plane.backups(cluster_id)
            self._backups[cluster_id] = kept
        return kept[1]

    def _in_time(self, read: Callable[[], T]) -> T:
        return within(read, "CloudHSM", clock=self._clock, deadline=self._clock.monotonic() + self._options.seconds)
