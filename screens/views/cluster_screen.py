"""The base of all screens about one cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.short_names import cluster_name
from hsmctl.screens.views import hold
from hsmctl.screens.views.base_screen import BaseScreen
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.table import Table
from textual.app import ComposeResult

from hsmctl.aws.cluster import Cluster


class ClusterBaseScreen(BaseScreen):
    """A screen with a summary, a table and details of one cluster."""

    def __init__(self, session: ContextSession, cluster: Cluster, name: Sequence[str], table: Table[Any]) -> None:
        """`name` follows the cluster in the header."""
        self._cluster = cluster
        self.verdict = Detail(id="verdict")
        super().__init__(session, ("fleet", cluster_name(cluster), *name), table)

    @property
    def cluster(self) -> Cluster:
        """The cluster as last seen."""
        return self.session.fleet.cluster(self._cluster.cluster_id) or self._cluster

    def is_same(self, other: object) -> bool:
        """Return whether it is the same screen of the same cluster; two clusters may have one name."""
        same = isinstance(other, ClusterBaseScreen) and other.cluster.cluster_id == self.cluster.cluster_id
        return same and super().is_same(other)

    def body(self) -> ComposeResult:
        """The summary, the table, and the details."""
        yield self.verdict
        yield self.table
        yield self.detail

    def tick(self) -> None:
        """Update the ages in the summary too."""
        super().tick()
        if self.on_top:
            self.verdict.update()

    async def action_hold(self, reason: str = "") -> None:
        """Hold the cluster: refuse to delete anything from it."""
        await hold.hold(self, reason)

    async def action_release(self, reason: str = "") -> None:
        """Release the hold."""
        await hold.release(self, reason)
