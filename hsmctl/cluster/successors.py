"""Gives commands the roster of a cluster, which knows the HSMs that AWS has put in the place of others."""

from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, NotFound
from hsmctl.cluster.rules.hsm_steps import find_hsm
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Service
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.noted_rosters import with_noted_rosters
from hsmctl.state.rules.roster import Roster


@dataclass(frozen=True, slots=True)
class HsmHandover:
    """What AWS's replacement of HSMs has kept a check from reaching."""

    left_ids: frozenset[str] = frozenset()
    """The HSMs that were ACTIVE when the check began, and have made way for a successor since."""
    leaves_one_hsm: bool = False
    """Whether a single HSM serves until the successor does."""
    says: str = "AWS is replacing an HSM"


class Successors(Service):
    """Reads rosters."""

    def own_roster(self, cluster: Cluster) -> Roster:
        """Return what this machine has seen, which costs no request."""
        return self.connection.rosters.of(cluster)

    def roster(self, cluster: Cluster) -> Roster:
        """Return what this machine and the team's checks have seen."""
        memory = recall_if_readable(self.connection.history, cluster.cluster_id, self.clock.now())
        return with_noted_rosters(self.own_roster(cluster), memory.observations)

    def handover(self, cluster: Cluster, *, has_missed_hsm: bool = True) -> HsmHandover:
        """Return how far AWS explains what a check has found. If a host has missed an HSM, read the cluster again."""
        present = cluster
        if has_missed_hsm:
            try:
                (present,) = self.plane.clusters([cluster.cluster_id]) or (cluster,)
            except HsmctlError:
                return HsmHandover()
        now = self.clock.now()
        roster = self.own_roster(cluster).after(present, now)
        gone_ids = {hsm.hsm_id for hsm in cluster.active_hsms} - {hsm.hsm_id for hsm in existing_hsms(present)}
        left_ids = frozenset(hsm_id for hsm_id in gone_ids if roster.successor_of(hsm_id, present))
        is_under_way = bool(left_ids or roster.awaited_successors(cluster, now))
        return HsmHandover(left_ids, is_under_way and len(cluster.active_hsms) - len(left_ids) == 1)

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
