"""The base classes of the screens that show one cluster or one PKCS#11 token.

The Keys and Sync screens can show either, and derive from `ClusterOrTokenScreen`; its `subject` is that cluster or
token. Screens that always have a cluster derive from `ClusterBaseScreen`. Both look their cluster up in
`session.fleet`, the latest data about all clusters of the context, so its state and HSMs stay current.
"""

from collections.abc import Sequence
from typing import Any

from hsmctl.aws.cluster import Cluster
from hsmctl.screens.frame import hold
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import BACKUPS, FLEET, OVERVIEW, TABS, TOKENS
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.table import Table
from hsmctl.sync.rules.advice.repair_checklist import FinishedRepair


class ClusterOrTokenScreen(BaseScreen):
    """A screen with a summary, a table and details of one cluster or one token."""

    has_verdict = True

    def __init__(self, session: ContextSession, subject: Cluster | ShownToken, table: Table[Any]) -> None:
        self._subject = subject
        super().__init__(session, table)

    @property
    def cluster(self) -> Cluster | None:
        """Return the cluster as last seen; for a token, the one that it belongs to."""
        if isinstance(self._subject, ShownToken):
            return self._subject.cluster
        return self.session.fleet.cluster(self._subject.cluster_id) or self._subject

    @property
    def token(self) -> ShownToken | None:
        """Return the token that the screen was opened for."""
        if isinstance(self._subject, ShownToken):
            return self._subject
        return None

    @property
    def check(self) -> SyncCheck:
        """The last sync check of the cluster; without a cluster, that of the context's tokens."""
        return self.session.fleet.check(self.cluster)

    @property
    def finished_repair(self) -> FinishedRepair | None:
        """Return the cluster's repair that has just ended."""
        if self.cluster:
            return self.fleet.finished_repairs.get(self.cluster.cluster_id)
        return None

    @property
    def crumbs(self) -> Sequence[tuple[str, UiCommand]]:
        """The header's breadcrumbs: the cluster or token, then the screen's title unless a tab shows it.

        Each is a text and the command that opens its screen. `opened_by` is that command for this screen. A narrow
        terminal shows only the tabs before Backups.
        """
        crumbs = []
        if self.cluster:
            crumbs.append((cluster_name(self.cluster), OVERVIEW))
        if self.token:
            crumbs.append((self.token.name, TOKENS))
        visible_tabs: Sequence[UiCommand] = TABS
        if self.has_class("-narrow"):
            visible_tabs = TABS[: TABS.index(BACKUPS)]
        if self.opened_by in visible_tabs:
            return crumbs
        return (*crumbs, *super().crumbs)

    def tick(self) -> None:
        """Also leave a cluster that AWS lists no more, as soon as no window is open and the user is not typing."""
        super().tick()
        subject = self._subject
        fleet = self.session.fleet
        if not isinstance(subject, Cluster) or subject.cluster_id not in fleet.unlisted:
            return
        types_filter = any(line.has_focus_within for line in self.query("FilterLine"))
        if self.app.screen is self and not self.query("CommandLine") and not types_filter:
            if subject.cluster_id in fleet.deleted_ids:
                self.warn(f"the cluster {cluster_name(subject)} has been deleted")
            else:
                self.warn(f"the credentials are now for another account than that of {cluster_name(subject)}")
            self.hsmctl_app.go(FLEET.name, None)

    async def action_hold(self, reason: str = "") -> None:
        """Hold the cluster: refuse to delete anything from it."""
        await hold.hold(self, reason)

    async def action_release(self, reason: str = "") -> None:
        """Release the hold."""
        await hold.release(self, reason)


class ClusterBaseScreen(ClusterOrTokenScreen):
    """A screen that always shows a cluster, never a token."""

    def __init__(self, session: ContextSession, cluster: Cluster, table: Table[Any]) -> None:
        self._cluster = cluster
        super().__init__(session, cluster, table)

    @property
    def cluster(self) -> Cluster:
        """Return the cluster as last seen."""
        return super().cluster or self._cluster
