"""Where a key or a `:` line leads from a screen: up, to a screen by name, to an HSM, or to a problem."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hsmctl.screens.state.command_list import CLUSTER, FLEET, HSM, OPERATION, OVERVIEW
from hsmctl.screens.views.data_screen import DataScreen, screen_of_problem

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.status.rules.problem import Problem


class Navigation:
    """The ways out of one screen. The app keeps the stack of screens."""

    def __init__(self, screen: DataScreen) -> None:
        self._screen = screen
        self._postponed: tuple[str, str] | None = None
        """Screen and cluster to open once the clusters are known."""

    @property
    def leaves_later(self) -> bool:
        """Whether another screen was asked for, which opens once the clusters are known."""
        return self._postponed is not None

    def go(self, noun: str, name: str = "") -> None:
        """Open a screen, for the named or the current cluster. If the clusters are not known yet, open it later."""
        screen = self._screen
        cluster = self._cluster(name)
        needs_cluster = name or any(command.name == noun and command.takes for command in screen.commands)
        if cluster is None and needs_cluster and self._clusters_pending:
            self._postponed = (noun, name)
            screen.notify(f"{noun} opens when AWS has listed the clusters", markup=False)
        elif noun == HSM.name:
            self._go_to_hsm(name or screen.hsm_id)
        elif cluster or not name:
            screen.hsmctl_app.go(noun, cluster)
        elif namesakes := screen.hsmctl_app.sessions.fleet.called(name):
            cluster_ids = ", ".join(namesake.cluster_id for namesake in namesakes)
            screen.warn(f"several clusters are called {name}: {cluster_ids}")
        else:
            screen.warn(f"there is no cluster {name}")

    def go_if_postponed(self) -> None:
        """Open the screen that has waited for the clusters, unless another one was opened meanwhile."""
        if self._postponed is None or self._clusters_pending:
            return
        noun, name = self._postponed
        self._postponed = None
        if self._screen.on_top:
            self.go(noun, name)

    def go_up(self) -> None:
        """Go from an HSM to all, from a tab to the overview, and from there to all clusters."""
        screen = self._screen
        app = screen.hsmctl_app
        if screen.noun == HSM.name:
            app.go(CLUSTER.name, screen.cluster, screen.hsm_id)
        elif screen.noun != OVERVIEW.name and app.last_cluster:
            app.go(OVERVIEW.name, app.last_cluster)
        else:
            app.go(FLEET.name, None)

    def open_problem(self, problem: Problem) -> None:
        """Open the screen that shows a problem best, at its row."""
        app = self._screen.hsmctl_app
        noun = screen_of_problem(problem)
        if problem.cluster is None and noun == OPERATION.name:
            app.go(noun, None, problem.about)
        elif problem.cluster is None or noun == self._screen.noun:
            self._screen.action_describe()
        elif noun == HSM.name:
            app.go(noun, problem.cluster, problem.hsms[0])
        else:
            app.go(noun, problem.cluster)

    @property
    def _clusters_pending(self) -> bool:
        """Whether AWS has neither listed the clusters nor failed to."""
        fleet = self._screen.fleet
        return fleet.clusters is None and fleet.error is None

    def _cluster(self, name: str) -> Cluster | None:
        """Return the cluster of this name, first of the screen's own context; without a name, the current one."""
        screen = self._screen
        if name:
            return screen.session.fleet.cluster(name) or screen.hsmctl_app.sessions.fleet.cluster(name)
        return screen.cluster or screen.hsmctl_app.last_cluster

    def _go_to_hsm(self, name: str) -> None:
        """Open the HSM whose id ends like this; without a name, the cluster's worst."""
        from hsmctl.screens.state.cluster_problems import worst_hsms_first

        screen = self._screen
        fleet = screen.hsmctl_app.sessions.fleet
        clusters: list[Cluster] = []
        if name:
            clusters += fleet.clusters or ()
        elif screen.cluster:
            clusters.append(screen.cluster)
        matches = [
            (cluster, hsm)
            for cluster in clusters
            for hsm in worst_hsms_first(cluster, fleet)
            if hsm.hsm_id.endswith(name)
        ]
        if len(matches) == 1 or (matches and not name):
            cluster, hsm = matches[0]
            screen.hsmctl_app.go(HSM.name, cluster, hsm.hsm_id)
        elif name and not matches:
            screen.warn(f"there is no HSM {name}")
        else:
            screen.warn("which HSM? :hsm ID")
