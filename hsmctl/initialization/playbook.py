"""Assembles the playbook that runs the plans of the `cluster` commands.

It combines the steps for clusters and HSMs with their safety checks, the updates of client hosts, initialization,
activation, and the report of what a deleted cluster leaves behind. `cluster up` extends it.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from hsmctl.access.client_updates import ClientUpdates
from hsmctl.access.reach_check import ReachCheck
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.parking_plans import ParkingPlans
from hsmctl.cluster.playbook import ClusterSteps
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.takeover import takeover_warning_after
from hsmctl.connection import Service
from hsmctl.initialization.activation import Activations
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.leftovers import Leftovers
from hsmctl.initialization.typed_passwords import TypedPasswords
from hsmctl.sync.removing.removal_check import RemovalCheck
from hsmctl.sync.repairing.hsm_repair import HsmRepairs, check_no_hsm_is_kept


class AllClusterSteps(Service):
    """Provides the playbook for all steps that change a cluster."""

    def playbook(self) -> Playbook:
        """Return the combined playbook.

        `risk` gives the warning for an operation that stops between initialization and activation, when anyone who
        reaches the HSM can set the admin's password.
        """
        cluster_playbook = self.use(RemovalCheck).added_to(self.use(ClusterSteps).playbook())
        cluster_playbook = self.use(ReachCheck).added_to(cluster_playbook)
        cluster_playbook = self.use(HsmRepairs).added_to(cluster_playbook)
        cluster_playbook = self.use(ParkingPlans).added_to(cluster_playbook)
        cluster_playbook = self.use(ClientUpdates).extend_playbook(cluster_playbook)
        own_runners = {**self.use(Initializations).runners(), **self.use(Activations).runners()}
        wait = cluster_playbook.runners[ClusterAction.WAIT_DELETED]
        own_runners[ClusterAction.WAIT_DELETED] = replace(
            wait, run=partial(self.use(Leftovers).wait_and_report, wait.run)
        )
        runners = {**cluster_playbook.runners, **own_runners}

        def check_result(plan: Plan, results: StepResults) -> None:
            cluster_playbook.check_result(plan, results)  # a host that is cut off matters more
            check_no_hsm_is_kept(plan)

        return replace(
            cluster_playbook,
            runners=runners,
            check_result=check_result,
            resuming=self.use(TypedPasswords).ask_before_resuming,
            risk=takeover_warning_after,
            sequel=self._sequel,
        )

    def _sequel(self, plan: Plan, results: StepResults) -> Plan | None:
        """Plan the end of a repair or parking that has ended early, with the same care for the clients."""
        sequel = self.use(HsmRepairs).sequel(plan, results)
        if parking := self.use(ParkingPlans).sequel(plan):
            sequel = self.use(RemovalCheck).add_last_copy_check(*parking)
        if sequel is None:
            return None
        return self.use(ClientUpdates).as_in(self.use(ReachCheck).add_reach_check(sequel, {}), plan)
