"""Decides what becomes of an interrupted `cluster up`: it is resumed, or a new plan takes over.

With an offline CA, the plan of `cluster up` ends with the export of the CSR.

When the command is run again, it calls `find_interrupted`. If that operation `is_overtaken`, it is abandoned. Otherwise
it is resumed if `should_resume` says so, and else replaced by the new plan if `may_replace` allows that.
"""

from dataclasses import replace

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.change.rules.operation import Operation, OperationState, StepRecord, StepState
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import ClusterCreation, NewCluster, step_tags
from hsmctl.cluster.rules.hsm_steps import HsmCreation
from hsmctl.cluster.rules.initialization import CaChoice
from hsmctl.cluster.rules.takeover import leaves_open_to_takeover
from hsmctl.connection import Service
from hsmctl.initialization.cluster_up import ClusterUp, UpRequest
from hsmctl.initialization.host_proofs import HostProofs, new_doubts
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.rules.options import ALLOW_UNREACHABLE, SWITCH_CLIENT
from hsmctl.initialization.rules.up_steps import NOUN, Ending, UpAction, needs_activation, new_zones
from hsmctl.initialization.up_actions import AdmitClients
from hsmctl.initialization.up_hosts import UpHosts, change_checks, switch_reason

_CREATIONS = (ClusterAction.CREATE_CLUSTER, ClusterAction.CREATE_HSM)
_BUYING = (*_CREATIONS, ClusterAction.WAIT_CLUSTER, ClusterAction.WAIT_HSM)
"""The steps during which AWS may be creating something that costs money."""
_UNSIGNED = (ClusterState.CREATE_IN_PROGRESS, ClusterState.UNINITIALIZED)
"""The states of a cluster whose signed certificate has not been submitted yet."""


class UpResumption(Service):
    """Compares an interrupted operation with the current state of its cluster."""

    def find_interrupted(self, name: str) -> Operation | None:
        """Return the open `cluster up` operation for this name in the current account and region, or None.

        Such a plan has the cluster's name, as it was typed, in `confirmed_by`.
        """
        wanted = (NOUN, name, self.account.region, self.account.caller().account)
        for operation in self.connection.operations.current():
            plan = operation.plan
            is_same_cluster = (plan.noun, plan.confirmed_by, plan.region, plan.account) == wanted
            if is_same_cluster and operation.state is OperationState.OPEN:
                return operation
        return None

    def find_replaced(self, request: UpRequest) -> Operation | None:
        """Return the operation that this request would abandon for a new plan, or None."""
        operation = self.find_interrupted(request.name)
        if operation is None or self.connection.operations.running_by(operation):
            return None
        if self.is_overtaken(operation) or (not has_same_options(operation, request) and self.may_replace(operation)):
            return operation
        return None

    def should_resume(self, operation: Operation, request: UpRequest) -> bool:
        """Return whether the request continues this operation.

        Other changes can have followed a failed last check, so that check is repeated only if nothing else is missing.
        """
        if not has_same_options(operation, request):
            return False
        return not (operation.has_failed_last_check and self.use(ClusterUp).plan(request).steps)

    def is_overtaken(self, operation: Operation) -> bool:
        """Return whether the operation is out of date, because the cluster was changed outside it.

        A change that its own unfinished step may have made is not taken as one from outside. A plan of 0.6.0 or earlier
        is also out of date if it would test the login of an admin that may have existed before.
        """
        activates = any(step.action == ClusterAction.ACTIVATE for step in operation.plan.steps)
        if not activates and _find_remaining_step(operation, ClusterAction.PROVE_LOGIN) and may_be_replaced(operation):
            return True
        cluster = self.use(ClusterUp).find_any(operation.found.get("cluster_id") or operation.plan.confirmed_by)
        if creation := _find_remaining_step(operation, ClusterAction.CREATE_CLUSTER):
            return cluster is not None and (not creation.changed or bool(cluster.hsms))
        if cluster is None:
            # AWS may not list a cluster yet that was just created.
            return not operation.left or operation.left[0].step.action != ClusterAction.WAIT_CLUSTER
        submission = _find_remaining_step(operation, ClusterAction.INITIALIZE) or _find_remaining_step(
            operation, UpAction.EXPORT_CSR
        )
        if submission and not submission.changed:
            return cluster.state not in _UNSIGNED or self._is_signed_anew(operation, cluster)
        activation = _find_remaining_step(operation, ClusterAction.ACTIVATE)
        return activation is not None and not activation.changed and not needs_activation(cluster)

    def may_replace(self, operation: Operation) -> bool:
        """Return whether a new plan can take over without buying anything twice.

        If a creation is under way, AWS must already list every cluster and HSM that the operation has created, so that
        the new plan sees them. An UNCERTAIN creation has no id to look for, so the answer is then no.
        """
        if may_be_replaced(operation):
            return True
        creations = [record for record in operation.steps if record.step.action in _CREATIONS]
        if any(record.state is StepState.UNCERTAIN for record in creations):
            return False
        clusters = self.account.describe_clusters()
        listed_ids = {cluster.cluster_id for cluster in clusters}
        listed_ids |= {hsm.hsm_id for cluster in clusters for hsm in cluster.hsms}
        return all(_created_id(record) in (None, *listed_ids) for record in creations)

    def host_checks(self, operation: Operation) -> tuple[Precondition, ...]:
        """Before the operation buys or initializes anything more, check its client host and the network again.

        Nothing is checked if the cluster may be initialized and not activated: anyone who reaches its HSM can take it
        over, so nothing must delay the activation. The checks are put into a plan without steps, so that the operator's
        reasons waive them as they did at first.
        """
        steps = [record.step for record in operation.left]
        creates_or_initializes = any(step.action in (*_CREATIONS, ClusterAction.INITIALIZE) for step in steps)
        if not creates_or_initializes or leaves_open_to_takeover(operation):
            return ()
        cluster = self._current_or_planned_cluster(operation)
        if cluster is None:
            return ()
        ending = Ending.of(steps[-1].inputs)
        admissions = [AdmitClients.of(step.inputs) for step in steps if step.action == UpAction.ADMIT_CLIENT]
        # The security groups and prefixes that the remaining steps will allow in the cluster's security group.
        peers = [peer for admission in admissions for peer in admission.peers]
        host_proofs = self.use(HostProofs)
        # If the plan stops for an offline CA, a missing rule can be added meanwhile, and is only a warning.
        pauses_for_offline_ca = steps[-1].action == UpAction.EXPORT_CSR
        cli_and_network_checks = host_proofs.check_cli(ending.host, cluster)
        cli_and_network_checks += host_proofs.check_network(
            ending.host, cluster, new_zones(steps), peers, pauses=pauses_for_offline_ca
        )
        host = self.use(UpHosts).assess_host(self.connection.clients.inspect(ending.host), cluster)
        host_checks = change_checks(host, self.use(UpHosts).busy_host_advice(host, cluster))
        plan = replace(operation.plan, steps=(), preconditions=(*host_checks, *cli_and_network_checks.preconditions))
        waiver_reasons = {
            SWITCH_CLIENT: switch_reason(operation.plan),
            ALLOW_UNREACHABLE: ending.allow_unreachable or "",
        }
        doubts = new_doubts(cli_and_network_checks.warnings, operation.plan)
        return (*plan.with_waivers(waiver_reasons).preconditions, *doubts)

    def _is_signed_anew(self, operation: Operation, cluster: Cluster) -> bool:
        """Return whether the signing step's offline CA has issued another certificate than the stored one."""
        choices = (CaChoice.of(step.inputs) for step in operation.plan.steps if step.action == ClusterAction.SIGN_CSR)
        return self.use(Initializations).is_signed_anew(cluster.cluster_id, next(choices, CaChoice()))

    def _current_or_planned_cluster(self, operation: Operation) -> Cluster | None:
        """Return the operation's cluster, or a placeholder if it is still to be created.

        Return None if it was created but AWS does not list it.
        """
        record = _find_remaining_step(operation, ClusterAction.CREATE_CLUSTER)
        if record is None:
            return next(iter(self.account.describe_clusters([operation.target])), None)
        creation = ClusterCreation.of(record.step.inputs)
        new = NewCluster(
            subnets=creation.subnets,
            hsm_type=creation.hsm_type,
            mode=creation.mode,
            tags=step_tags(record.step),
            backup=creation.source_backup or "",
        )
        return self.use(ClusterUp).planned_cluster(new)


def has_same_options(operation: Operation, request: UpRequest) -> bool:
    """Return whether an interrupted operation was started with these options."""
    return Ending.of(operation.plan.steps[-1].inputs).request == request.digest


def may_be_replaced(operation: Operation) -> bool:
    """Return whether the journal alone shows that a new plan can take over.

    It does not while the next step creates or waits for a cluster or an HSM, which AWS may have begun, unless that step
    failed.
    """
    if not operation.left:
        return True
    next_record = operation.left[0]
    return next_record.step.action not in _BUYING or next_record.state is StepState.FAILED


def _find_remaining_step(operation: Operation, action: str) -> StepRecord | None:
    return next((record for record in operation.left if record.step.action == action), None)


def _created_id(record: StepRecord) -> str | None:
    """Return the id of the cluster or HSM that a creation step has made; None if it has recorded none.

    A plan can create several HSMs, so each such step has in its inputs the `name` of the result that holds the id.
    """
    if record.step.action == ClusterAction.CREATE_CLUSTER:
        return record.found.get("cluster_id")
    return record.found.get(HsmCreation.of(record.step.inputs).name)
