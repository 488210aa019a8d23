"""What the operations of the lab's emulated CloudHSM API share: their context, errors, filters and pagination.

An operation is a function in one of the `cloudhsm_*.py` files. `cloudhsm.py` calls it with a `ServiceContext`, which
gives access to the stored records and the HSM processes, and with the request's members (its JSON fields).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.aws.cluster import BackupState, ClusterState
from hsmctl.lab.aws.cloudhsm_state import BackupRecord, ClusterRecord, RegionRecord, State
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.protocol import AwsError

if TYPE_CHECKING:
    from hsmctl.lab.hsm.fleet import Fleet

INVALID = "CloudHsmInvalidRequestException"
"""The error code for a request that CloudHSM refuses as invalid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabSubnet:
    """The subnet of one Availability Zone."""

    subnet_id: str
    cidr: str
    ipv6: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class LabVpc:
    """The AWS account, region and VPC of the lab."""

    account_id: str
    region: str
    """The lab's region; other regions have no subnets, only copies of backups."""
    vpc_id: str
    subnets: Mapping[str, LabSubnet]
    """The subnets by Availability Zone name."""


class SubnetPlace(NamedTuple):
    """The VPC and zone of a subnet, and whether it has an IPv6 CIDR block."""

    vpc_id: str
    zone: str
    ipv6: bool = False


type FindSubnets = Callable[[str, Collection[str]], Mapping[str, SubnetPlace]]
"""Takes a region and subnet ids, and returns those of the subnets that exist in the emulated EC2."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceContext:
    """Everything that one operation can read or change."""

    state: State
    """The records of all regions."""
    region: RegionRecord
    """The records of the region that the request was sent to."""
    now: float
    """The time of the operation, in seconds since the epoch."""
    delay: float
    """Seconds that a state change takes."""
    vpc: LabVpc
    processes: Fleet
    """The manager of the HSM processes."""
    pki: Path
    """The folder with the emulated root CAs of AWS and the HSM manufacturer."""
    backups: Path
    """Folder with the contents of backups."""
    made: Mapping[str, SubnetPlace] = field(default_factory=dict)
    """The subnets of a CreateCluster request that exist in the emulated EC2, by id. Users may have created them."""

    @property
    def moment(self) -> datetime:
        """The time of the operation."""
        return datetime.fromtimestamp(self.now, UTC)

    @property
    def subnets(self) -> Mapping[str, SubnetPlace]:
        """The subnets in which a cluster can be created, by id."""
        if self.region.name != self.vpc.region:
            return self.made
        lab_subnets = {
            subnet.subnet_id: SubnetPlace(self.vpc.vpc_id, zone, subnet.ipv6)
            for zone, subnet in self.vpc.subnets.items()
        }
        return {**lab_subnets, **self.made}

    @property
    def addresses(self) -> Collection[str]:
        """The addresses of all HSMs in this region."""
        return {hsm.address for cluster in self.region.clusters.values() for hsm in cluster.hsms.values()}

    def is_due(self, since: float) -> bool:
        """Return whether a state change that began at `since` has had the time to complete."""
        return since + self.delay <= self.now

    def cluster(self, cluster_id: str) -> ClusterRecord:
        """Return the cluster with this id; raise AwsError if it does not exist or is deleted."""
        cluster = self.region.clusters.get(cluster_id)
        if cluster is None or cluster.state is ClusterState.DELETED:
            raise not_found(f"Cluster '{cluster_id}' does not exist.")
        return cluster

    def backup(self, backup_id: str) -> BackupRecord:
        """Return the backup with this id; raise AwsError if it does not exist or is deleted."""
        backup = self.region.backups.get(backup_id)
        if backup is None or backup.state is BackupState.DELETED:
            raise not_found(f"Backup '{backup_id}' does not exist.")
        return backup

    def backup_arn(self, backup_id: str) -> str:
        """Return the ARN of a backup in this region."""
        return f"arn:aws:cloudhsm:{self.region.name}:{self.vpc.account_id}:backup/{backup_id}"


type Operation = Callable[[ServiceContext, Members], Members]
"""An operation: takes the members of the request, returns those of the answer, both as in the service model."""


def invalid(message: str) -> AwsError:
    """Return the error for a well-formed request that is not possible, for example in the current state."""
    return AwsError(INVALID, message)


def not_found(message: str) -> AwsError:
    """Return the error for a request that names an unknown resource."""
    return AwsError("CloudHsmResourceNotFoundException", message)


def filter_records[T](
    request: Members, records: Sequence[T], filters: Mapping[str, Callable[[T], str | None]]
) -> list[tuple[str, T]]:
    """Return the id and the record of each record that passes all `Filters` of the request.

    Raises AwsError if the request has a filter that the operation does not support.

    Args:
        filters: For each supported filter, a function that returns the record's value. The first returns its id.
    """
    requested_filters: Mapping[str, Sequence[str]] = request.get("Filters") or {}
    for name in requested_filters:
        if name not in filters:
            raise invalid(f"The filter '{name}' is not valid; valid filters are {', '.join(filters)}.")
    id_of = next(iter(filters.values()))
    return [
        (id_of(record) or "", record)
        for record in records
        if all(filters[name](record) in values for name, values in requested_filters.items())
    ]


def paginate[T](request: Members, items: Sequence[tuple[str, T]], default_size: int) -> tuple[list[T], str | None]:
    """Return the requested page of items, and the `NextToken`: the id of its last item, or None on the last page.

    Raises AwsError if the request's token is not valid.

    Args:
        items: Pairs of an id and an item.
        default_size: The page size if the request has no `MaxResults`.
    """
    item_ids = [item_id for item_id, _ in items]
    token = request.get("NextToken")
    if token and token not in item_ids:
        raise invalid("The NextToken is not valid.")
    start = item_ids.index(token) + 1 if token else 0
    end = start + (request.get("MaxResults") or default_size)
    return [item for _, item in items[start:end]], item_ids[end - 1] if end < len(items) else None
