"""Assembles the playbook for plans that change clusters and HSMs."""

from __future__ import annotations

from hsmctl.change.operations import Playbook
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules.hsm_steps import check_size
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service


class ClusterSteps(Service):
    """Combines the steps of `Clusters` and `Hsms` with the safety checks that precede them."""

    def playbook(self) -> Playbook:
        """Return the playbook, which also checks at the end that a scaled cluster has the wanted size."""
        runners = {**self.use(Clusters).runners(), **self.use(Hsms).runners()}
        return Playbook(runners, self.use(SafetyChecks).readers(), check_result=check_size)
