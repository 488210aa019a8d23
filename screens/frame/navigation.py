"""Decides which screen a key or a `:` line leads to: one level up, a named screen, an HSM, or a problem.

`Navigation` resolves typed names to a cluster, token or HSM, and warns if that fails. It then calls the app, which
keeps the stack of screens.

The screens have levels. At the top, FLEET lists all clusters, and TOKENS the configured PKCS#11 tokens. Below them are
the tabs of one cluster or token, such as OVERVIEW, KEY, SYNC and CLUSTER, which lists the HSMs. The screen of one HSM
is lowest. The app remembers whose tabs were shown last, in `last_cluster` and `last_token`; FLEET clears both.
"""

from typing import TYPE_CHECKING

from hsmctl.screens.frame.data_screen import DataScreen, screen_of_problem
from hsmctl.screens.state.commands.command_list import (
    CLUSTER,
    FLEET,
    HSM,
    KEY,
    OPERATION,
    OVERVIEW,
    SYNC,
    TOKENS,
    screen_name,
)

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.state.session.context_session import ShownToken
    from hsmctl.status.rules.problem import Problem

_TOKEN_SCREENS = (KEY.name, SYNC.name)
"""The screens that can show a PKCS#11 token instead of a cluster."""


class Navigation:
    """Opens other screens from one screen."""

    def __init__(self, screen: DataScreen) -> None:
        self._screen = screen
        self._postponed: tuple[str, str] | None = None
        """Screen and cluster to open once the clusters are known."""

    @property
    def leaves_later(self) -> bool:
        """Return whether another screen was asked for, which opens once the clusters are known."""
        return self._postponed is not None

    def go(self, noun: str, name: str = "") -> None:
        """Open the screen `noun`, as for the typed line `:sync orders`.

        Args:
            name: A cluster or token, or for the HSM screen the end of an HSM's id; empty for the current one.
        """
        screen = self._screen
        cluster = self._find_cluster(name)
        needs_cluster = name or any(command.name == noun and command.takes for command in screen.commands)
        if token := self._find_token(noun, name):
            screen.hsmctl_app.go_to_token(noun, token)
        elif cluster is None and needs_cluster and self._clusters_pending:
            self._postponed = (noun, name)
            screen.notify(f"{screen_name(noun)} opens when AWS has listed the clusters", markup=False)
        elif noun == HSM.name:
            self._go_to_hsm(name or screen.hsm_id)
        elif cluster or not name:
            screen.hsmctl_app.go(noun, cluster)
        elif namesakes := screen.hsmctl_app.sessions.fleet.clusters_named(name):
            cluster_ids = ", ".join(namesake.cluster_id for namesake in namesakes)
            screen.warn(f"several clusters are called {name}: {cluster_ids}")
        elif noun in _TOKEN_SCREENS and screen.hsmctl_app.sessions.tokens:
            screen.warn(f"there is no cluster or token {name}")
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
            self._screen.hsmctl_app.forget_jumps()

    def go_up(self) -> None:
        """Return to where a jump began, or else open the screen one level above this one."""
        screen = self._screen
        app = screen.hsmctl_app
        origin = app.jump_origin
        if screen.noun == HSM.name and origin == CLUSTER.name:  # its cursor follows
            app.go(CLUSTER.name, screen.cluster, screen.hsm_id)
        elif origin and screen.noun != FLEET.name:
            app.return_from_jump()
        else:
            self._go_one_level_up()
            app.forget_jumps()

    def _go_one_level_up(self) -> None:
        screen = self._screen
        app = screen.hsmctl_app
        if screen.noun == HSM.name:
            app.go(CLUSTER.name, screen.cluster, screen.hsm_id)
        elif screen.noun in _TOKEN_SCREENS and screen.token:
            app.go(TOKENS.name, None)
        elif screen.noun not in (*_TOKEN_SCREENS, TOKENS.name) and app.last_token:
            app.go_to_token(KEY.name, app.last_token)
        elif screen.noun != OVERVIEW.name and app.last_cluster:
            app.go(OVERVIEW.name, app.last_cluster)
        else:
            app.go(FLEET.name, None)

    def open_problem(self, problem: Problem) -> None:
        """Open the screen that shows a problem best, at its row.

        Without a cluster, `problem.about` has the id of an operation, or `problem.hsms` the names of tokens.
        """
        app = self._screen.hsmctl_app
        noun = screen_of_problem(problem)
        if problem.cluster is None and noun == OPERATION.name:
            app.go(noun, None, problem.about)
        elif problem.cluster is None and noun == SYNC.name and (token := self._token_with(problem)):
            app.go_to_token(noun, token)
        elif problem.cluster is None or noun == self._screen.noun:
            self._screen.action_describe()
        elif noun == HSM.name:
            app.go(noun, problem.cluster, problem.hsms[0])
        else:
            app.go(noun, problem.cluster)
            app.show_client(problem.client)

    @property
    def _clusters_pending(self) -> bool:
        """Return whether AWS has neither listed the clusters nor failed to."""
        fleet = self._screen.fleet
        return fleet.clusters is None and fleet.error is None

    def _find_cluster(self, name: str) -> Cluster | None:
        """Return the named cluster or, without a name, the current one; None if there is none."""
        screen = self._screen
        if name:
            return screen.session.fleet.cluster(name) or screen.hsmctl_app.sessions.fleet.cluster(name)
        if cluster := screen.chosen_cluster:
            return cluster
        clusters = screen.hsmctl_app.sessions.fleet.clusters or ()
        if screen.token and len(clusters) == 1:
            return clusters[0]
        return None

    def _find_token(self, noun: str, name: str) -> ShownToken | None:
        """Return the token that the screen `noun` should show, or None if a cluster is meant.

        That is the named token, unless a cluster has the same name. Without a name it is the token shown now or last. A
        context without AWS has no clusters, so there the first token is the default.
        """
        screen = self._screen
        app = screen.hsmctl_app
        if noun not in _TOKEN_SCREENS:
            return None
        if name:
            if app.sessions.fleet.clusters_named(name):
                return None
            return next((token for token in (*screen.session.tokens, *app.sessions.tokens) if token.name == name), None)
        if token := screen.token or app.last_token:
            return token
        if screen.session.uses_aws:
            return None
        return screen.session.tokens[0]

    def _token_with(self, problem: Problem) -> ShownToken | None:
        """Return a token that a problem is about, unless its comparison is shown already."""
        if self._screen.noun == SYNC.name:
            return None
        return next((token for token in self._screen.hsmctl_app.sessions.tokens if token.name in problem.hsms), None)

    def _go_to_hsm(self, name: str) -> None:
        """Open the HSM whose id ends with `name`; without a name, the cluster's HSM with the worst state."""
        from hsmctl.screens.state.verdicts.cluster_problems import worst_hsms_first

        screen = self._screen
        fleet = screen.hsmctl_app.sessions.fleet
        clusters: list[Cluster] = []
        if name:
            clusters += fleet.clusters or ()
        elif screen.chosen_cluster:
            clusters.append(screen.chosen_cluster)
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
