"""The base of all screens about one cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import BACKUPS, OVERVIEW, TABS
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.short_names import cluster_name
from hsmctl.screens.views import hold
from hsmctl.screens.views.base_screen import BaseScreen
from hsmctl.screens.widgets.table import Table

from hsmctl.aws.cluster import Cluster


class ClusterBaseScreen(BaseScreen):
    """A screen with a summary, a table and details of one cluster."""

    has_verdict = True

    def __init__(self, session: ContextSession, cluster: Cluster, table: Table[Any]) -> None:
        self._cluster = cluster
        super().__init__(session, table)

    @property
    def cluster(self) -> Cluster:
        """The cluster as last seen."""
        return self.session.fleet.cluster(self._cluster.cluster_id) or self._cluster

    @property
    def crumbs(self) -> Sequence[tuple[str, UiCommand]]:
        """The cluster, and the screen if it has no tab."""
        cluster_crumb = (cluster_name(self.cluster), OVERVIEW)
        visible_tabs: Sequence[UiCommand] = TABS
        if self.has_class("-narrow"):
            visible_tabs = TABS[: TABS.index(BACKUPS)]
        if self.opened_by in visible_tabs:
            return (cluster_crumb,)
        return (cluster_crumb, *super().crumbs)

    async def action_hold(self, reason: str = "") -> None:
        """Hold the cluster: refuse to delete anything from it."""
        await hold.hold(self, reason)

    async def action_release(self, reason: str = "") -> None:
        """Release the hold."""
        await hold.release(self, reason)
