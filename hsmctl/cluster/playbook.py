"""Assembles the playbook for plans that change clusters and HSMs."""

from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsm_actions import HSM_ACTIONS
from hsmctl.cluster.rules.hsm_steps import check_size
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service


class ClusterSteps(Service):
    """Combines the steps for clusters and HSMs with the safety checks that precede them."""

    def playbook(self) -> Playbook:
        """Return the playbook, which also checks at the end that a scaled cluster has the wanted size."""
        actions = {**self.use(Clusters).actions(), **served_by(self, *HSM_ACTIONS)}
        return Playbook(actions=actions, readers=self.use(SafetyChecks).readers(), check_result=check_size)
