"""Describes the two ends of a network check: the clients and the HSMs of a cluster.

The commands pass `Endpoints` to `NetCollector`, which reads the network between them from AWS into a snapshot. The
functions here match a client, given as an AWS id, an address or an address range, to the network interfaces in that
snapshot.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.net.rules.cidr import TooFragmentedError, split_range
from hsmctl.net.rules.endpoint import Client, ClientKind, Interface
from hsmctl.net.rules.members import resolve_subnet_to_range
from hsmctl.net.rules.snapshot import Snapshot


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoints:
    """Clients and the HSMs of a cluster, with the address families to check."""

    cluster: Cluster
    clients: tuple[Client, ...]
    families: tuple[int, ...] = (4,)
    members: bool = False
    """Whether to read all interfaces with a security group that the HSMs' groups allow."""

    @property
    def region(self) -> str:
        """The cluster's region."""
        return self.cluster.region

    @property
    def hsms(self) -> tuple[Hsm, ...]:
        """The cluster's HSMs, zone by zone."""
        return tuple(sorted(self.cluster.hsms, key=lambda hsm: (hsm.zone, hsm.hsm_id)))

    def includes_interface(self, interface: Interface) -> bool:
        """Return whether the interface belongs to one of the HSMs or clients."""
        belongs_to_hsm = any(hsm.eni_id == interface.id for hsm in self.hsms)
        return belongs_to_hsm or any(is_interface_of(client, interface) for client in self.clients)


def without_absent_hsms(cluster: Cluster, keep: str | None = None) -> Cluster:
    """Return the cluster without HSMs that are being created, are deleted or could not be created.

    HSMs that are being deleted are left out too. None of these has a network interface, so it is no network fault that
    they do not answer.

    Args:
        keep: The id of an HSM to keep whatever its state.
    """
    return replace(cluster, hsms=tuple(hsm for hsm in cluster.hsms if hsm.hsm_id == keep or not _is_absent(hsm)))


def _is_absent(hsm: Hsm) -> bool:
    absent_states = (HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS, HsmState.DELETED)
    return hsm.state in absent_states or (hsm.state is HsmState.DEGRADED and not hsm.eni_id)


def is_interface_of(client: Client, interface: Interface) -> bool:
    """Return whether the interface belongs to the client."""
    if client.address is not None:
        return interface.has_address(client.address)
    if client.cidr is not None:
        return interface.address_in(client.cidr) is not None
    return client.name in (interface.id, interface.instance_id, interface.subnet_id, *(interface.group_ids or ()))


def split_client(client: Client, family: int, snapshot: Snapshot) -> Iterator[Client]:
    """Yield the parts of a client whose paths must be followed separately.

    A security group yields its member interfaces once the snapshot has them. An address range, or the range of a
    subnet, is split by networks and routes, and each part is represented by its first address. An address or range of
    another IP version than `family` yields nothing. Any other client is yielded unchanged.
    """
    members = snapshot.members_of(client.name)
    if members:
        yield from (Client(kind=ClientKind.ENI, name=member.id) for member in members)
        return
    client = resolve_subnet_to_range(snapshot, client, family)
    address_or_range = client.address or client.cidr
    if address_or_range is not None and address_or_range.family != family:
        return
    if client.cidr is None:
        yield client
        return
    try:
        parts = split_range(client.cidr, snapshot.routing_prefixes())
    except TooFragmentedError:  # the check reports this, whatever else is read
        parts = (client.cidr,)
    yield from (replace(client, kind=ClientKind.CIDR, address=part.address) for part in parts)
