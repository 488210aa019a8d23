"""Gives commands the roster of a cluster, which knows the HSMs that AWS has put in the place of others."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, NotFound
from hsmctl.cluster.rules.hsm_steps import find_hsm
from hsmctl.connection import Service
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.roster import Roster


class Successors(Service):
    """Reads rosters."""

    def own_roster(self, cluster: Cluster) -> Roster:
        """Return what this machine has seen, which costs no request."""
        return self.connection.rosters.of(cluster)

    def roster(self, cluster: Cluster) -> Roster:
        """Return what this machine and the team's checks have seen."""
        memory = recall_if_readable(self.connection.history, cluster.cluster_id, self.clock.now())
        return self.own_roster(cluster).with_notes(memory.observations)

    def find_hsm(self, cluster: Cluster, name: str) -> Hsm:
        """Return the HSM that the operator wants to change; raise Conflict if it is gone, or AWS is replacing it."""
        status = Command("status", cluster=cluster.cluster_id)
        try:
            hsm = find_hsm(cluster, name)
        except NotFound as error:
            if successor := self.roster(cluster).successor_of(name, cluster):
                raise NotFound(error.what, f"AWS has put {successor.hsm_id} in its place", status) from error
            raise
        if successor := self.own_roster(cluster).successor_of(hsm.hsm_id, cluster):
            wait = Command("hsm wait", cluster=cluster.cluster_id)
            raise Conflict(f"AWS is replacing {hsm.hsm_id}", f"{successor.hsm_id} takes its place", wait)
        return hsm
