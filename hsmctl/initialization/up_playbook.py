"""Assembles the playbook of `cluster up`: its own steps, and its variants of those of other `cluster` commands."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import override

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.polling import Wait
from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.clusters import Clusters, CreateCluster
from hsmctl.cluster.rules.cluster_steps import step_tags
from hsmctl.connection import Service
from hsmctl.initialization.activation import Activations, ProvidePassword
from hsmctl.initialization.cluster_up import ClusterUp
from hsmctl.initialization.initialization import Initializations, InitializeCluster
from hsmctl.initialization.playbook import AllClusterSteps, CreateHsmWithAdvice
from hsmctl.initialization.rules.up_steps import Ending
from hsmctl.initialization.up_actions import UP_ACTIONS, up_step_uses
from hsmctl.initialization.up_resumption import UpResumption
from hsmctl.password.rules.typed_place import is_typed

_HSM_SECONDS = 3600.0


class UpSteps(Service):
    """Provides the playbook of `cluster up`."""

    def playbook(self) -> Playbook:
        """Return the playbook. Before an operation is resumed, its client host and the network are checked again."""
        cluster_playbook = self.use(AllClusterSteps).playbook()
        actions = {
            **cluster_playbook.actions,
            **served_by(self.use(Clusters), CreateNamedCluster),
            **served_by(self.use(Initializations), InitializeUpCluster),
            **served_by(self.use(Activations), ProvideUpPassword),
            **served_by(self, CreateUpHsm, *UP_ACTIONS),
        }
        return replace(cluster_playbook, actions=actions)


class CreateNamedCluster(CreateCluster):
    """Creates the cluster unless its name is taken: AWS would accept a second one with the same name."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        return (*self.service.use(UpResumption).host_checks(operation), *super().checks(steps, operation))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        name = step_tags(self.planned)["Name"]
        if namesake := self.service.use(ClusterUp).find(name):
            why = f"{namesake.cluster_id} was created since this operation was planned"
            raise OperationFailed(f"a cluster named {name} exists", why, "run the same cluster up again to finish it")
        created = yield from super().run(results)
        # Passwords that were typed for the cluster's name now apply to its id.
        self.service.connection.logins.carry_answers(name, created["cluster_id"])
        return created

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Look for the cluster of an interrupted creation; the passwords that were typed for its name apply to it."""
        created = super().look(results)
        if created:
            self.service.connection.logins.carry_answers(step_tags(self.planned)["Name"], created["cluster_id"])
        return created


class CreateUpHsm(CreateHsmWithAdvice):
    """Creates an HSM. Whether AWS creates several at once is UNCONFIRMED; if it refuses, this waits for the others."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        return (*self.service.use(UpResumption).host_checks(operation), *super().checks(steps, operation))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        try:
            return (yield from super().run(results))
        except CloudHsmRefusal:
            yield from self.service.use(Clusters).wait(results["cluster_id"], _is_settled, _HSM_SECONDS)
        return (yield from super().run(results))


class InitializeUpCluster(InitializeCluster):
    """Initializes the cluster, with the checks of the client host that `cluster up` makes."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, initializations: Initializations) -> Step:
        """Add the host that must reach the HSM, which earlier versions did not store in the step."""
        return replace(step, inputs={"host": Ending.of(plan.steps[-1].inputs).host, **step.inputs})

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        return self.service.use(UpResumption).host_checks(operation)


class ProvideUpPassword(ProvidePassword):
    """Saves or asks for a password before anything is bought."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        """Check the client host before a password is saved. Between two prompts, the operator would wait for that."""
        if is_typed(self.user.sink):
            return ()
        return self.service.use(UpResumption).host_checks(operation)

    @override
    def uses(self, results: StepResults) -> Uses:
        return up_step_uses(self.planned)


def _is_settled(cluster: Cluster) -> bool:
    creating = any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in cluster.hsms)
    return not creating and cluster.state is not ClusterState.UPDATE_IN_PROGRESS
