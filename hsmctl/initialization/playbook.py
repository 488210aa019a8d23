"""Assembles the playbook that runs the plans of the `cluster` commands.

It combines the steps for clusters and HSMs with their safety checks, the updates of client hosts, initialization,
activation, and the report of what a deleted cluster leaves behind. `cluster up` extends it.
"""

from dataclasses import replace
from typing import override

from hsmctl.access.client_updates import ClientUpdates
from hsmctl.access.reach_check import ReachCheck, with_reach_check
from hsmctl.base.polling import Wait
from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsm_actions import CreateHsm, DeleteHsm
from hsmctl.cluster.parking_plans import ParkingPlans
from hsmctl.cluster.playbook import ClusterSteps
from hsmctl.cluster.rules.takeover import takeover_warning_after
from hsmctl.connection import Service
from hsmctl.initialization.activation import Activations
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.leftovers import WaitAndReportLeftovers
from hsmctl.initialization.typed_passwords import TypedPasswords
from hsmctl.sync.evidence.reported_risks import ReportedRisks
from hsmctl.sync.removing.removal_check import RemovalCheck, with_last_copy_check
from hsmctl.sync.repairing.hsm_repair import HsmRepairs, check_no_hsm_is_kept, with_proof_first


class AllClusterSteps(Service):
    """Provides the playbook for all steps that change a cluster."""

    def playbook(self) -> Playbook:
        """Return the combined playbook.

        `risk` gives the warning for an operation that stops between initialization and activation, when anyone who
        reaches the HSM can set the admin's password.
        """
        cluster_playbook = self.use(HsmRepairs).added_to(self.use(ClusterSteps).playbook())
        cluster_playbook = self.use(ParkingPlans).added_to(cluster_playbook)
        cluster_playbook = self.use(ClientUpdates).extend_playbook(cluster_playbook)
        actions = {
            **cluster_playbook.actions,
            **served_by(self, CreateHsmWithAdvice, GuardedDeleteHsm),
            **served_by(self.use(Clusters), WaitAndReportLeftovers),
            **self.use(Initializations).actions(),
            **self.use(Activations).actions(),
        }
        readers = {**cluster_playbook.readers, **self.use(RemovalCheck).readers(), **self.use(ReachCheck).readers()}

        def check_result(plan: Plan, results: StepResults) -> None:
            cluster_playbook.check_result(plan, results)  # a host that is cut off matters more
            check_no_hsm_is_kept(plan)

        return replace(
            cluster_playbook,
            actions=actions,
            readers=readers,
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


class CreateHsmWithAdvice(CreateHsm):
    """Creates an HSM. If AWS refuses that of a repair, it says which way is left."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        with self.service.use(HsmRepairs).advising(self.planned, results):
            return (yield from super().run(results))


class GuardedDeleteHsm(DeleteHsm):
    """Deletes an HSM, but never without the checks that it has no last copy and that no client needs it."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, service: Service) -> Step:
        return with_proof_first(with_reach_check(with_last_copy_check(step, plan), plan))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        with (
            self.service.use(HsmRepairs).advising(self.planned, results),
            self.service.use(ReportedRisks).deleting(results["cluster_id"], self.deletion.hsm),
        ):
            return (yield from super().run(results))
