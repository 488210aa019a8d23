"""Lists clusters and backups, plans new clusters and HSMs, and waits for them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta

from hsmctl.aws.cluster import Backup, Cluster, ClusterState, HsmState
from hsmctl.aws.ports import CallerIdentity, ControlPlane
from hsmctl.base.errors import Conflict
from hsmctl.base.polling import Wait, until
from hsmctl.base.ports import Clock
from hsmctl.base.text_format import counted
from hsmctl.change.operations import Operations, Playbook
from hsmctl.change.plan_builder import PlanBuilder
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.cluster_runners import ClusterRunners


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterService:
    """The clusters of one region."""

    clock: Clock
    plane: ControlPlane
    identity: CallerIdentity
    operations: Operations
    lifecycle: ClusterRunners
    playbook: Callable[[], Playbook]
    """Returns the playbook for plans about clusters and HSMs; called only when a plan runs."""
    wanted: Sequence[str] = ()
    """The context's clusters; empty means all."""

    def list(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        """These clusters, or the context's; deleted ones are left out."""
        return tuple(
            cluster for cluster in self.plane.clusters(ids or self.wanted) if cluster.state is not ClusterState.DELETED
        )

    def show(self, cluster_id: str) -> Cluster:
        """The cluster with this id.

        Raises:
            Conflict: this region and account have no such cluster.
        """
        return self.lifecycle.cluster(cluster_id)

    def backups(self, cluster_id: str) -> tuple[Backup, ...]:
        """The cluster's backups, newest first."""
        backups = self.plane.backups(cluster_id)
        return tuple(sorted(backups, key=lambda backup: str(backup.created), reverse=True))

    def only(self, cluster_id: str | None) -> Cluster:
        """The cluster with this id, or the only cluster if no id is given.

        Raises:
            Conflict: no id is given, and there is no cluster or more than one.
        """
        if cluster_id is not None:
            return self.show(cluster_id)
        clusters = self.list()
        if len(clusters) != 1:
            if not clusters:
                raise Conflict(f"no cluster in {self.plane.region}", "", "hsmctl cluster create, or another --region")
            found = ", ".join(cluster.cluster_id for cluster in clusters)
            raise Conflict(f"{len(clusters)} clusters in {self.plane.region}", found, "give the cluster's id or name")
        return clusters[0]

    def plan_create(self, subnets: Sequence[str], *, hsm_type: str, mode: str, tags: Mapping[str, str]) -> Plan:
        """Create a cluster without HSMs."""
        from hsmctl.cluster.rules.cluster_steps import NewCluster, create_cluster_step, wait_cluster_step

        new = NewCluster(subnets=tuple(subnets), hsm_type=hsm_type, mode=mode, tags=tags)
        steps = create_cluster_step(new), wait_cluster_step("uninitialized")
        return self._plans.plan(f"create a cluster in {self.plane.region}", None, steps)

    def plan_add_hsms(self, cluster: Cluster, zones: Sequence[str], *, together: bool = False) -> Plan:
        """Add one HSM in each of `zones`; a zone can be repeated. For `together` see `add_steps`.

        Raises:
            Conflict: the cluster's state or subnets do not allow it.
        """
        from hsmctl.cluster.rules.hsm_steps import add_steps, check_may_add

        check_may_add(cluster, zones)
        title = f"add {counted(len(zones), 'HSM')} to {cluster.cluster_id}"
        return self._plans.plan(title, cluster, add_steps(cluster, zones, together=together))

    def waiting(self, cluster_id: str, done: Callable[[Cluster], bool], seconds: float) -> Wait[Cluster]:
        """Check a cluster until `done` is true, for at most this many seconds.

        Raises:
            Unreachable: the time is over.
            Conflict: the cluster does not exist any more, or AWS could not create one of its HSMs.
        """
        from hsmctl.cluster.rules.hsm_steps import check_created

        def look() -> Cluster:
            cluster = self.show(cluster_id)
            if not done(cluster):
                check_created(cluster)
            return cluster

        return until(
            look,
            done,
            _words,
            clock=self.clock,
            every=self.lifecycle.every,
            limit=timedelta(seconds=seconds),
        )

    def apply(self, plan: Plan) -> Iterator[Event]:
        """Run a plan of this service; for errors see `Operations.apply`."""
        return self.operations.apply(plan, self.playbook())

    @property
    def _plans(self) -> PlanBuilder:
        return PlanBuilder(clock=self.clock, plane=self.plane, identity=self.identity)


def all_active(cluster: Cluster) -> bool:
    """Whether all HSMs are ACTIVE; AWS can list deleted ones for a while."""
    return all(hsm.state in (HsmState.ACTIVE, HsmState.DELETED) for hsm in cluster.hsms)


def _words(cluster: Cluster) -> str:
    """The state of a cluster and of its HSMs that are not ACTIVE."""
    moving = [f"{hsm.hsm_id} is {hsm.state}" for hsm in cluster.hsms if hsm.state is not HsmState.ACTIVE]
    return ", ".join((f"{cluster.cluster_id} is {cluster.state}", *moving))
