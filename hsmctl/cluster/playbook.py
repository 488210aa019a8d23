"""Lists clusters and backups, plans new clusters and HSMs, and waits for them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import timedelta

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.polling import Wait, until
from hsmctl.base.text_format import counted
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.clusters import ClusterRunners
from hsmctl.cluster.hsms import HsmRunners
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service


class ClusterSteps(Service):
    """The clusters of one region."""

    def plan_create(self, subnets: Sequence[str], *, hsm_type: str, mode: str, tags: Mapping[str, str]) -> Plan:
        """Create a cluster without HSMs."""
        from hsmctl.cluster.rules.cluster_steps import NewCluster, create_cluster_step, wait_cluster_step

        new = NewCluster(subnets=tuple(subnets), hsm_type=hsm_type, mode=mode, tags=tags)
        steps = create_cluster_step(new), wait_cluster_step("uninitialized")
        return self.connection.plan("cluster", f"create a cluster in {self.plane.region}", None, steps)

    def plan_add_hsms(self, cluster: Cluster, zones: Sequence[str], *, together: bool = False) -> Plan:
        """Add one HSM in each of `zones`; a zone can be repeated. For `together` see `add_steps`.

        Raises:
            Conflict: the cluster's state or subnets do not allow it.
        """
        from hsmctl.cluster.rules.hsm_steps import add_steps, check_may_add

        check_may_add(cluster, zones)
        title = f"add {counted(len(zones), 'HSM')} to {cluster.cluster_id}"
        return self.connection.plan("cluster", title, cluster, add_steps(cluster, zones, together=together))

    def waiting(self, cluster_id: str, done: Callable[[Cluster], bool], seconds: float) -> Wait[Cluster]:
        """Check a cluster until `done` is true, for at most this many seconds.

        Raises:
            Unreachable: the time is over.
            Conflict: the cluster does not exist any more, or AWS could not create one of its HSMs.
        """
        from hsmctl.cluster.rules.hsm_steps import check_created

        self.account.forget_answers()

        def look() -> Cluster:
            cluster = self.account.cluster(cluster_id)
            if not done(cluster):
                check_created(cluster)
            return cluster

        return until(
            look,
            done,
            _words,
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=timedelta(seconds=seconds),
        )

    def apply(self, plan: Plan) -> Iterator[Event]:
        """Run a plan of this service; for errors see `Operations.apply`."""
        return self.connection.operations.apply(plan, self.playbook())

    def playbook(self) -> Playbook:
        """How to run the plans about clusters and HSMs."""
        parts = self.use(ClusterRunners), self.use(HsmRunners)
        runners = {action: runner for part in parts for action, runner in part.runners().items()}
        return Playbook(runners, self.use(SafetyChecks).readers())


def all_active(cluster: Cluster) -> bool:
    """Whether all HSMs are ACTIVE; AWS can list deleted ones for a while."""
    return all(hsm.state in (HsmState.ACTIVE, HsmState.DELETED) for hsm in cluster.hsms)


def _words(cluster: Cluster) -> str:
    """The state of a cluster and of its HSMs that are not ACTIVE."""
    moving = [f"{hsm.hsm_id} is {hsm.state}" for hsm in cluster.hsms if hsm.state is not HsmState.ACTIVE]
    return ", ".join((f"{cluster.cluster_id} is {cluster.state}", *moving))
