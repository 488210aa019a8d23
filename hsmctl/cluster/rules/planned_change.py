"""Decides what a running operation explains: the number of a cluster's HSMs, their zones and the hosts' addresses.

Checks show that as pending. A guard asks here only to be stricter, because a plan must not excuse itself.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.shared_inputs import ClusterAddresses
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import was_restored_within
from hsmctl.cluster.rules.hsm_steps import HsmCreation, HsmDeletion, hsm_deletions
from hsmctl.cluster.rules.intended_size import REDUNDANT_MINIMUM, IntendedSize
from hsmctl.cluster.rules.parking import was_left_parked
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.host.rules.client_check import expected_addresses
from hsmctl.host.rules.serving import hsm_addresses

LONGEST_STEP = timedelta(hours=1)
"""An operation that has written no record for longer explains nothing."""
FIRST_HSMS = timedelta(hours=1)
"""The time that a restored cluster gets for its first HSMs."""
_NOUNS = ("cluster", "cluster up")
"""The plans that change the HSMs of their own target. A restore test has the same steps for another cluster."""
_HOST_UPDATES = ("update-clients", "set-up-client", "set-up-other-client")
"""The steps that write addresses to client hosts, as the journal names them."""


@dataclass(frozen=True, slots=True)
class PlannedChange:
    """A running operation that adds or deletes HSMs."""

    operation: Operation
    steps_left: tuple[Step, ...]
    """The steps that may not have been done when the check began."""
    was_parked: bool
    """Whether the settings or the journal allowed the cluster to have no HSM before it."""

    @property
    def says(self) -> str:
        """A clause that names the operation."""
        return f"an operation is running ({self.operation.plan.title})"

    @property
    def is_parking(self) -> bool:
        """Whether it deletes every HSM."""
        return any(deletion.last for deletion in self._deletions)

    @property
    def creates_cluster(self) -> bool:
        """Whether the cluster did not exist before it."""
        return self.operation.plan.cluster_id is None

    @property
    def leaving_ids(self) -> set[str]:
        """The HSMs that it deletes."""
        return {deletion.hsm for deletion in self._deletions}

    @property
    def deleted_ids(self) -> set[str]:
        """The HSMs whose deletion AWS has accepted."""
        done_steps = (record.step for record in self.operation.steps if record.state is StepState.DONE)
        return {deletion.hsm for deletion in hsm_deletions(done_steps)}

    def explains_size(self, cluster: Cluster, size: IntendedSize) -> bool:
        """Return whether the cluster would be large enough with the HSMs that were deleted, or with those to come.

        Adding HSMs does not explain that none is ACTIVE, because that may be the outage which it is to end.
        """
        active_ids = {hsm.hsm_id for hsm in cluster.active_hsms}
        if not active_ids:
            return self.is_parking or self.creates_cluster
        deleted_zones = [deletion.zone for deletion in self._deletions if deletion.hsm not in active_ids]
        coming_zones = [
            creation.zone
            for creation in _creations(self.steps_left)
            if self.operation.found.get(creation.name) not in active_ids
        ]
        return any(
            len(active_ids) + len(zones) >= size.hsms and len({*cluster.active_zones, *zones}) >= size.zones
            for zones in (deleted_zones, coming_zones)
        )

    def suspends_service(self, cluster: Cluster) -> bool:
        """Return whether clients are not meant to work now: the cluster is almost parked, or is being brought up."""
        has_too_few = len(cluster.active_hsms) < REDUNDANT_MINIMUM
        if self.is_parking:
            return has_too_few
        if not self._brings_up(cluster):
            return False
        return _updates_hosts(self.steps_left) or (has_too_few and bool(_creations(self.steps_left)))

    def explains_addresses(self, cluster: Cluster, configured: Collection[str]) -> bool:
        """Return whether each address that a host lacks, or has too many, is that of an HSM which comes or goes."""
        if self.suspends_service(cluster):
            return True
        expected = set(expected_addresses(cluster.hsms, tuple(configured)))
        if expected.isdisjoint(configured):  # applications cannot start there
            return False
        return expected.symmetric_difference(configured) <= self._changing_addresses(cluster, tuple(configured))

    @property
    def _deletions(self) -> list[HsmDeletion]:
        return hsm_deletions(self.operation.plan.steps)

    @property
    def _earlier_addresses(self) -> tuple[str, ...]:
        return ClusterAddresses.of(self.operation.plan.steps[-1].inputs).cluster_addresses or ()

    def _brings_up(self, cluster: Cluster) -> bool:
        """Return whether the cluster served no client before: it was not activated, or had no HSM on purpose."""
        if any(step.action == ClusterAction.ACTIVATE for step in self.operation.plan.steps):
            return True
        started_at = self.operation.started_at
        is_new = not cluster.state.in_service or (started_at and was_restored_within(cluster, started_at, FIRST_HSMS))
        if self._earlier_addresses or not (self.was_parked or self.creates_cluster or is_new):
            return False
        return {hsm.hsm_id for hsm in existing_hsms(cluster)} <= self._new_ids(cluster)

    def _new_ids(self, cluster: Cluster) -> set[str]:
        """Return the HSMs that it has ordered. AWS can list one before the journal has its id."""
        zones = {creation.zone for creation in _creations(self.steps_left)}
        ordered_ids = {self.operation.found.get(creation.name) for creation in _creations(self.operation.plan.steps)}
        return {
            hsm.hsm_id
            for hsm in cluster.hsms
            if hsm.hsm_id in ordered_ids or (hsm.state is HsmState.CREATE_IN_PROGRESS and hsm.zone in zones)
        }

    def _changing_addresses(self, cluster: Cluster, configured: Sequence[str]) -> set[str | None]:
        """Return the addresses in which hosts may differ from the cluster now, and will not at the end."""
        addresses: set[str | None] = set()
        for creation in _creations(self.operation.plan.steps):
            addresses |= {creation.address, creation.old_address}
        if self.is_parking:
            addresses.update(self._earlier_addresses)
        addresses -= hsm_addresses(cluster)
        changing_ids = set()
        if _updates_hosts(self.operation.plan.steps):
            changing_ids = self.leaving_ids
        if _updates_hosts(self.steps_left):
            changing_ids |= self._new_ids(cluster)
            addresses |= {deletion.address for deletion in self._deletions}
        changing_hsms = [hsm for hsm in cluster.hsms if hsm.hsm_id in changing_ids]
        return addresses.union(expected_addresses(changing_hsms, configured))


def find_planned_change(
    cluster: Cluster, operations: Sequence[Operation], began: datetime, min_hsms: int | None
) -> PlannedChange | None:
    """Return the change of the cluster's HSMs that was running during a check, if there is one.

    Args:
        operations: The journal's operations, oldest first, without the interrupted ones.
        began: When the check began to read. What an operation has done since may or may not have been seen.
    """
    for operation in reversed(operations):
        steps = operation.plan.steps
        if operation.target != cluster.cluster_id or operation.updated_at is None:
            continue
        if operation.plan.noun not in _NOUNS:
            continue
        if abs(began - operation.updated_at) > LONGEST_STEP or not (_creations(steps) or hsm_deletions(steps)):
            continue
        was_parked = min_hsms == 0 or was_left_parked(cluster, operations[: operations.index(operation)])
        if operation.updated_at > began and operation.state in (OperationState.OPEN, OperationState.FINISHED):
            return PlannedChange(operation, steps, was_parked)
        if operation.state is OperationState.OPEN:
            return PlannedChange(operation, tuple(record.step for record in operation.left), was_parked)
    return None


def _creations(steps: Iterable[Step]) -> list[HsmCreation]:
    """Return the HSMs that these steps order or wait for. Only the step that orders one knows its address."""
    creations: dict[str, HsmCreation] = {}
    for step in steps:
        if step.action in (ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM):
            creation = HsmCreation.of(step.inputs)
            creations.setdefault(creation.name, creation)
    return list(creations.values())


def _updates_hosts(steps: Iterable[Step]) -> bool:
    return any(step.action in _HOST_UPDATES for step in steps)
