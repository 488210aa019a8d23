"""Decides whether a cluster is parked, whether its keys are safe, and which addresses it had.

A parked cluster's keys are in its last backup, and its clients keep the old addresses. AWS does not say why a cluster
has no HSMs, or which addresses they had, so both are derived from the setting `min_hsms` and from the journal.
Operations are passed oldest first.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, HsmState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import HsmCreation, HsmDeletion, hsm_deletions
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.orders import FOLLOWS_FAILURE
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.host.rules.client_check import ClientState

_EXPIRY_NOTICE = timedelta(days=7)
_LISTING_DELAY = timedelta(minutes=2)
_RESTORABLE = (BackupState.READY, BackupState.PENDING_DELETION)
_WITHOUT_KEYS = (HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS, HsmState.DELETED)


@dataclass(frozen=True, slots=True)
class Parking:
    """Says where the keys are while a cluster has no HSM on purpose."""

    backup: Backup | None
    """The READY backup that holds the keys; None if there is none, or the backups were not read."""
    risk: str = ""
    """A sentence on what threatens the keys, such as the backup's expiry; empty if nothing is known."""
    fix: Fix = NO_FIX

    @property
    def says(self) -> str:
        """A description of the cluster's state that completes "CLUSTER is …"."""
        if self.backup is None:
            return "parked without HSMs"
        return f"parked without HSMs; its keys are in {self.backup.backup_id}"

    @property
    def warning(self) -> str:
        """Return the risk with what to do about it."""
        return f"{self.risk}: " + str(self.fix)


@dataclass(frozen=True, kw_only=True)
class ParkingTerms(Inputs):
    """What `cluster scale --to 0` stores in its last deletion, to go on with AWS's successors. 0.8.0 did not."""

    earlier_places: tuple[str, ...] | None = None
    """ZONE=ADDRESS for each HSM of the operations that this one continues."""
    outage_reason: str | None = None
    unequal_reason: str | None = None
    old_backup_reason: str | None = None

    @property
    def places(self) -> list[tuple[str, str]]:
        """The zone and address of each of those HSMs."""
        pairs = (place.partition("=") for place in self.earlier_places or ())
        return [(zone, address) for zone, _, address in pairs]


def parking_terms(plan: Plan) -> ParkingTerms | None:
    """Return the terms of a plan that has them."""
    all_terms = (ParkingTerms.of(step.inputs) for step in plan.steps if step.action == ClusterAction.DELETE_HSM)
    return next((terms for terms in all_terms if terms.earlier_places is not None), None)


def find_parking(
    cluster: Cluster,
    size: IntendedSize,
    operations: Sequence[Operation],
    backups: Sequence[Backup] | None,
    now: datetime,
) -> Parking | None:
    """Return the backup and the risks of a parked cluster, or None if the cluster is not parked.

    Args:
        backups: The cluster's backups; None if they were not read.
    """
    if cluster.state is not ClusterState.ACTIVE or any(hsm.state not in _WITHOUT_KEYS for hsm in cluster.hsms):
        return None
    if size.min_hsms is None:
        is_parked = _is_parked_by_hsmctl(cluster, operations, backups or (), now)
    else:
        is_parked = size.min_hsms == 0
    if not is_parked:
        return None
    if backups is None:
        return Parking(None)
    return _judge_last_backup(cluster, backups, now)


def _judge_last_backup(cluster: Cluster, backups: Sequence[Backup], now: datetime) -> Parking:
    """Return where the keys of a parked cluster are, and what threatens them.

    Only the newest backup has every key, so an older one does not make up for its deletion. For a retention under 14
    days, the warning begins at half of it, so that a fresh backup causes none.
    """
    restorable = [backup for backup in backups if backup.state in _RESTORABLE]
    last = max(restorable, key=lambda backup: str(backup.created), default=None)
    if last is None:
        fix = Fix(says="look for a copy in another region, or ask AWS Support; see hsmctl help recovery")
        return Parking(None, "the parked cluster has no READY backup", fix)
    if last.state is BackupState.PENDING_DELETION:
        restore = Fix(command=Command("backup restore", last.backup_id, cluster=None))
        return Parking(None, f"the parked cluster's last backup, {last.backup_id}, is being deleted", restore)
    if last.never_expires or not (last.created and cluster.backup_retention_days):
        return Parking(last)
    retention = timedelta(days=cluster.backup_retention_days)
    expires = last.created + retention
    if expires - now > min(_EXPIRY_NOTICE, retention / 2):
        return Parking(last)
    risk = f"the parked cluster's last backup, {last.backup_id}, is within its retention only until {expires:%Y-%m-%d}"
    return Parking(last, risk, Fix(command=Command("backup retain", last.backup_id, cluster=None)))


def _is_parked_by_hsmctl(
    cluster: Cluster, operations: Sequence[Operation], backups: Sequence[Backup], now: datetime
) -> bool:
    """Return whether hsmctl deleted the cluster's last HSM, and the cluster has stayed without HSMs since.

    An open operation is disregarded while its HSM is still being created, because the keys are only in the backup until
    then.

    A backup that is newer than the deletion and its backup means that the cluster has had HSMs again, and that
    something else removed them.
    """
    parking_operation, later_operations = _last_parking(cluster.cluster_id, operations)
    later_operations = [later for later in later_operations if not _awaits_first_hsm(later, cluster, now)]
    if parking_operation is None or _creations(later_operations):
        return False
    backup = next(
        (candidate for candidate in backups if candidate.backup_id == parking_operation.found.get("backup_id")), None
    )
    if backup is None or backup.state not in _RESTORABLE:
        return False
    parked_at = max(filter(None, (backup.created, parking_operation.updated_at)), default=None)
    has_later_backup = any(parked_at and other.created and other.created > parked_at for other in backups)
    return not has_later_backup


def _awaits_first_hsm(operation: Operation, cluster: Cluster, now: datetime) -> bool:
    """Return whether an open operation's HSM is being created, or was ordered too recently for AWS to list it."""
    is_recent = operation.updated_at is not None and now - operation.updated_at <= _LISTING_DELAY
    return operation.state is OperationState.OPEN and (is_recent or bool(existing_hsms(cluster)))


def old_addresses(cluster: Cluster, operations: Sequence[Operation]) -> Mapping[str, Sequence[str]]:
    """Return by zone the addresses from before the cluster was last parked, which new HSMs should ask for.

    An address is asked for until its order has brought an HSM, or is the second that got no answer. So one that AWS
    cannot give does not stop every attempt.
    """
    parking, later_operations = _last_parking(cluster.cluster_id, operations)
    if parking is None:
        return {}
    used_addresses = {hsm.address for hsm in cluster.hsms}
    for record in (record for operation in later_operations for record in operation.steps):
        has_failed_again = record.changed and record.failed_at and FOLLOWS_FAILURE in record.before
        if record.step.action == ClusterAction.CREATE_HSM and (record.state is StepState.DONE or has_failed_again):
            used_addresses.add(HsmCreation.of(record.step.inputs).old_address)
    addresses_by_zone: dict[str, list[str]] = {}
    terms = parking_terms(parking.plan) or ParkingTerms(earlier_places=())
    for zone, address in dict.fromkeys([*terms.places, *((each.zone, each.address) for each in _deletions(parking))]):
        if address and address not in used_addresses:
            addresses_by_zone.setdefault(zone, []).append(address)
    return addresses_by_zone


def address_advice(cluster: Cluster, client: ClientState) -> str:
    """Say whether a client host needs new addresses; return nothing if it is no client of this cluster."""
    hsm_addresses = {address for hsm in cluster.active_hsms for address in (hsm.address, hsm.address6) if address}
    host = client.host
    configurations = [component.configuration for component in client.components]
    entries = [configuration.entry_for(cluster.cluster_id) for configuration in configurations if configuration]
    address_sets = [set(entry.addresses) for entry in entries if entry]
    configure = Command("client configure", host, cluster=cluster.cluster_id)
    if any(addresses.isdisjoint(hsm_addresses) for addresses in address_sets):
        return "needs new addresses: " + configure
    if None in configurations:
        return "not checked, a configuration cannot be read: " + Command("client check", host, cluster=SAME_CLUSTER)
    if any(addresses - hsm_addresses for addresses in address_sets):
        return "has one valid address, but also stale ones: " + configure
    return "its addresses are valid" if address_sets else ""


def was_left_parked(cluster: Cluster, operations: Sequence[Operation]) -> bool:
    """Return whether one of these operations parked the cluster, and no later one created an HSM."""
    parking, later_operations = _last_parking(cluster.cluster_id, operations)
    return parking is not None and not _creations(later_operations)


def return_from_parking(cluster_id: str, operations: Sequence[Operation]) -> datetime | None:
    """Return when hsmctl began to give the cluster HSMs again after it last parked it; None if it never did."""
    _, later_operations = _last_parking(cluster_id, operations)
    return next((later.started_at for later in later_operations if _creations([later])), None)


def _last_parking(cluster_id: str, operations: Sequence[Operation]) -> tuple[Operation | None, Sequence[Operation]]:
    """Return the last operation that deleted the cluster's last HSM, and the operations on the cluster after it."""
    on_cluster = [operation for operation in operations if operation.plan.cluster_id == cluster_id]
    indexes = [index for index, operation in enumerate(on_cluster) if _is_parking(operation)]
    if not indexes:
        return None, ()
    last = indexes[-1]
    return on_cluster[last], on_cluster[last + 1 :]


def _is_parking(operation: Operation) -> bool:
    """Return whether the operation deleted the cluster's last HSM; only that deletion has `last` set."""
    return any(deletion.last for deletion in _deletions(operation))


def _deletions(operation: Operation) -> list[HsmDeletion]:
    """Return the inputs of the operation's deletions of HSMs that have, or may have, happened."""
    return hsm_deletions(record.step for record in operation.steps if record.changed)


def _creations(operations: Sequence[Operation]) -> list[HsmCreation]:
    """Return the inputs of these operations' creations of HSMs that have, or may have, happened."""
    steps = (record.step for operation in operations for record in operation.steps if record.changed)
    return [HsmCreation.of(step.inputs) for step in steps if step.action == ClusterAction.CREATE_HSM]
