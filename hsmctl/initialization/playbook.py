"""How to run the plans of the noun `cluster`, whose steps can initialize and activate it."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from hsmctl.access.client_updates import ClientUpdates
from hsmctl.change.operations import Playbook
from hsmctl.cluster.playbook import ClusterSteps
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.takeover import risk_after
from hsmctl.connection import Service
from hsmctl.initialization.activation import Activations
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.leftovers import Leftovers
from hsmctl.sync.removal_check import RemovalCheck


class AllClusterSteps(Service):
    """The steps of this area, and those for clusters and HSMs with the key check and the updates of client hosts."""

    def playbook(self) -> Playbook:
        """How to run them."""
        cluster_playbook = self.use(RemovalCheck).added_to(self.use(ClusterSteps).playbook())
        cluster_playbook = self.use(ClientUpdates).added_to(cluster_playbook)
        own_runners = {**self.use(Initializations).runners(), **self.use(Activations).runners()}
        wait = cluster_playbook.runners[ClusterAction.WAIT_DELETED]
        own_runners[ClusterAction.WAIT_DELETED] = replace(wait, run=partial(self.use(Leftovers).after, wait.run))
        return replace(cluster_playbook, runners={**cluster_playbook.runners, **own_runners}, risk=risk_after)
