"""How to run the plans about clusters and HSMs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service


class ClusterSteps(Service):
    """The steps of `Clusters` and `Hsms`, with the safety checks before them."""

    def playbook(self) -> Playbook:
        """How to run them."""
        return Playbook({**self.use(Clusters).runners(), **self.use(Hsms).runners()}, self.use(SafetyChecks).readers())

    def plan_add_hsms(self, cluster: Cluster, zones: Sequence[str]) -> Plan:
        """See `Hsms.plan_add`."""
        return self.use(Hsms).plan_add(cluster, zones, {})

    def apply(self, plan: Plan) -> Iterator[Event]:
        """Run a plan with this playbook."""
        return self.connection.operations.apply(plan, self.playbook())
