"""What all operations of the emulated CloudHSMv2 service share: their context, errors, filters and pages."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from hsmctl.aws.cluster import BackupState, ClusterState
from hsmctl.lab.aws.cloudhsm_state import BackupRecord, ClusterRecord, RegionRecord, State
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.protocol import AwsError

if TYPE_CHECKING:
    from hsmctl.lab.hsm.fleet import Fleet

INVALID = "CloudHsmInvalidRequestException"

T = TypeVar("T")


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
    """By Availability Zone name."""


class SubnetPlace(NamedTuple):
    """Where a subnet is."""

    vpc_id: str
    zone: str
    ipv6: bool = False


FindSubnets = Callable[[str, Collection[str]], Mapping[str, SubnetPlace]]
"""Those of the named subnets that users created in the EC2 of a region."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceContext:
    """The context of one operation."""

    state: State
    region: RegionRecord
    now: float
    """The time of the operation, in seconds since the epoch."""
    delay: float
    """Seconds that a state change takes."""
    vpc: LabVpc
    processes: Fleet
    pki: Path
    backups: Path
    """Folder with the contents of backups."""
    made: Mapping[str, SubnetPlace] = field(default_factory=dict)
    """The subnets in the request that users created in EC2, by id."""

    @property
    def moment(self) -> datetime:
        """The time of the operation."""
        return datetime.fromtimestamp(self.now, UTC)

    @property
    def subnets(self) -> Mapping[str, SubnetPlace]:
        """The subnets in which a cluster can be created, by id."""
        if self.region.name != self.vpc.region:
            return self.made
        own = {
            subnet.subnet_id: SubnetPlace(self.vpc.vpc_id, zone, subnet.ipv6)
            for zone, subnet in self.vpc.subnets.items()
        }
        return {**own, **self.made}

    @property
    def addresses(self) -> Collection[str]:
        """The addresses of all HSMs in this region."""
        return {hsm.address for cluster in self.region.clusters.values() for hsm in cluster.hsms.values()}

    def due(self, since: float) -> bool:
        """Whether a state change that began at this time is complete."""
        return since + self.delay <= self.now

    def cluster(self, cluster_id: str) -> ClusterRecord:
        """The cluster with this id.

        Raises:
            AwsError: it does not exist, or is deleted.
        """
        cluster = self.region.clusters.get(cluster_id)
        if cluster is None or cluster.state is ClusterState.DELETED:
            raise not_found(f"Cluster '{cluster_id}' does not exist.")
        return cluster

    def backup(self, backup_id: str) -> BackupRecord:
        """The backup with this id.

        Raises:
            AwsError: it does not exist, or is deleted.
        """
        backup = self.region.backups.get(backup_id)
        if backup is None or backup.state is BackupState.DELETED:
            raise not_found(f"Backup '{backup_id}' does not exist.")
        return backup

    def backup_arn(self, backup_id: str) -> str:
        """The backup's Amazon Resource Name."""
        return f"arn:aws:cloudhsm:{self.region.name}:{self.vpc.account_id}:backup/{backup_id}"


Operation = Callable[[ServiceContext, Members], Members]
"""An operation: takes the members of the request, returns those of the answer, both as in the service model."""


def invalid(message: str) -> AwsError:
    """The error for a valid request that is not possible, for example in the current state."""
    return AwsError(INVALID, message)


def not_found(message: str) -> AwsError:
    """The error for a request that names something unknown."""
    return AwsError("CloudHsmResourceNotFoundException", message)


def matching(
    request: Members, records: Sequence[T], filters: Mapping[str, Callable[[T], str | None]]
) -> list[tuple[str, T]]:
    """The records that pass all filters of the request, with their ids (the value of the first filter).

    Raises:
        AwsError: the operation does not have this filter.
    """
    wanted: Mapping[str, Sequence[str]] = request.get("Filters") or {}
    for name in wanted:
        if name not in filters:
            raise invalid(f"The filter '{name}' is not valid; valid filters are {', '.join(filters)}.")
    identify = next(iter(filters.values()))
    return [
        (identify(record) or "", record)
        for record in records
        if all(filters[name](record) in values for name, values in wanted.items())
    ]


def page(request: Members, items: Sequence[tuple[str, T]], largest: int) -> tuple[list[T], str | None]:
    """One page of items, and the token for the next page: the name of the last item.

    Raises:
        AwsError: the token is not valid.
    """
    names = [name for name, _ in items]
    token = request.get("NextToken")
    if token and token not in names:
        raise invalid("The NextToken is not valid.")
    start = names.index(token) + 1 if token else 0
    end = start + (request.get("MaxResults") or largest)
    return [item for _, item in items[start:end]], names[end - 1] if end < len(items) else None
