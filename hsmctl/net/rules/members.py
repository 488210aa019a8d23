"""Lists the hosts of a client that is a security group, a subnet or an address range.

`explain.py` checks the path of each such member separately. HSMs (`hsm_interface_ids`) are never members. The
interface of an AWS service is a *bystander*, which decides nothing, unless it is a key store's in a group without
hosts. A range without hosts may have private NAT gateways, which then send for it. A detached interface counts only if
the client is its address.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint, Interface, Subnet
from hsmctl.net.rules.interface_roles import InterfaceRole
from hsmctl.net.rules.route import TargetKind, choose_route
from hsmctl.net.rules.snapshot import Snapshot


def resolve_subnet_to_range(snapshot: Snapshot, client: Client, family: int) -> Client:
    """Return a subnet client with its prefix and VPC filled in; any other client is returned unchanged.

    So is a subnet that the snapshot does not have.
    """
    subnet = snapshot.subnets.get(client.name)
    if client.kind is not ClientKind.SUBNET or subnet is None:
        return client
    cidr = next((cidr for cidr in subnet.cidrs if cidr.family == family), None)
    return replace(client, cidr=cidr, vpc_id=subnet.vpc_id)


def members_of_group(
    snapshot: Snapshot, group_id: str, family: int, hsm_interface_ids: Collection[str]
) -> list[Endpoint]:
    """Return a security group's hosts, or else its key stores or gateways, with an address of this IP version."""
    members = _senders_of_group(snapshot, group_id, hsm_interface_ids)
    return _client_endpoints(snapshot, ((member, member.address(family)) for member in members))


def _senders_of_group(snapshot: Snapshot, group_id: str, hsm_interface_ids: Collection[str]) -> list[Interface]:
    interfaces = [member for member in snapshot.members_of(group_id) if member.id not in hsm_interface_ids]
    hosts = _with_role(interfaces, InterfaceRole.HOST)
    return hosts or _of_key_stores(interfaces) or _with_role(interfaces, InterfaceRole.GATEWAY)


def is_known_empty(snapshot: Snapshot, group_id: str, hsm_interface_ids: Collection[str]) -> bool:
    """Return whether a security group exists, all its interfaces were read, and none of them is a member."""
    if group_id not in snapshot.groups or snapshot.accounts.hides_members(group_id):
        return False
    return snapshot.has_all_interfaces_of(group_id) and not _senders_of_group(snapshot, group_id, hsm_interface_ids)


def is_known_vacant(
    snapshot: Snapshot, client: Client, cidr: Cidr, parts: Sequence[Cidr], hsm_interface_ids: Collection[str]
) -> bool:
    """Return whether AWS shows every part of a range, and none has a host, a key store or a Client VPN endpoint.

    A single address is never vacant, but lost.
    """
    subnets_by_part = [snapshot.subnets_at(part.address) for part in parts]
    if cidr == cidr.address.host or not all(subnets_by_part):
        return False
    subnets = (subnet for subnets in subnets_by_part for subnet in subnets if client.vpc_id in ("", subnet.vpc_id))
    if not all(is_fully_visible(snapshot, subnet) for subnet in subnets):
        return False
    in_range = [other for other in _in_range(snapshot, client, cidr) if other.id not in hsm_interface_ids]
    return not (_senders_in_range(in_range) or _of_key_stores(in_range))


def is_fully_visible(snapshot: Snapshot, subnet: Subnet) -> bool:
    """Return whether all of a subnet's interfaces were read. In a shared one, those of other accounts are hidden."""
    return snapshot.has_all_interfaces_of(subnet.id) and not snapshot.is_shared(subnet.vpc_id)


def members_by_part(
    snapshot: Snapshot, client: Client, cidr: Cidr, parts: Sequence[Cidr], hsm_interface_ids: Collection[str]
) -> dict[Cidr, list[Endpoint]]:
    """Return the members in each part of the client's range, from the subnets whose interfaces were all read.

    If the client has members, a subnet that only AWS's services use is left out, such as that of an attachment.
    """
    in_range = [other for other in _in_range(snapshot, client, cidr) if other.id not in hsm_interface_ids]
    if cidr == cidr.address.host:  # the client names this interface
        members = [other for other in in_range if other.group_ids != () or other.role is InterfaceRole.GATEWAY]
    else:
        in_range = [other for other in in_range if other.role is not InterfaceRole.DETACHED]
        members = _senders_in_range(in_range)
    service_subnet_ids: set[str] = set()
    if members:
        attached_ids = {name for attachment in snapshot.vpc_attachments or () for name in attachment.subnet_ids}
        used_ids = {interface.subnet_id for interface in in_range} | (attached_ids & snapshot.listed)
        service_subnet_ids = used_ids - {member.subnet_id for member in members}
    by_part = {}
    for part in parts:
        in_part = _client_endpoints(snapshot, ((member, member.address_in(part)) for member in members))
        if in_part or service_subnet_ids.isdisjoint(subnet.id for subnet in snapshot.subnets_at(part.address)):
            by_part[part] = in_part
    return by_part or {part: [] for part in parts}


def nat_routes(snapshot: Snapshot, client: Client, cidr: Cidr, hsm: Endpoint) -> dict[str, str]:
    """Return the NAT gateways to which a route leads the HSM's address, each with its VPC.

    Only the VPCs count in which the range has the interface of a NAT gateway without a public address.
    """
    interfaces = (other for other in (snapshot.interfaces or {}).values() if other.of_nat_gateway)
    vpc_ids = {
        snapshot.vpc_of(other) for other in interfaces if other.address_in(cidr) and not other.has_public_address
    }
    if client.vpc_id:
        vpc_ids &= {client.vpc_id}
    vpcs_by_gateway = {}
    for table in snapshot.tables.values():
        choice = choose_route(table, hsm.address) if table.vpc_id in vpc_ids else None
        if choice and choice.route.kind is TargetKind.NAT and choice.route.state != "blackhole":
            vpcs_by_gateway[choice.route.target] = table.vpc_id
    return vpcs_by_gateway


def may_have_had_nat(snapshot: Snapshot, client: Client, cidr: Cidr, parts: Sequence[Cidr], hsm: Endpoint) -> bool:
    """Return whether a range without hosts may stand for a NAT gateway that is deleted, or has lost its route.

    A gateway that was deleted with its route leaves no trace, so that can be true of every range outside the HSM's VPC.
    Inside it nobody needs a gateway, so it takes one in the range, or a route that leads the HSM's address to one.
    """
    subnets = (subnet for part in parts for subnet in snapshot.subnets_at(part.address))
    if any(subnet.vpc_id != hsm.vpc_id for subnet in subnets if client.vpc_id in ("", subnet.vpc_id)):
        return True
    if any(interface.of_nat_gateway for interface in _in_range(snapshot, client, cidr)):
        return True
    choices = (choose_route(table, hsm.address) for table in snapshot.tables.values() if table.vpc_id == hsm.vpc_id)
    return any(choice and choice.route.kind is TargetKind.NAT for choice in choices)


def nat_senders(snapshot: Snapshot, gateway_id: str, cidr: Cidr) -> list[Endpoint]:
    """Return a private NAT gateway with each of its addresses in the range; nothing for any other gateway."""
    gateway = snapshot.nat_gateways.get(gateway_id)
    if gateway is None or gateway.public or gateway.subnet_id not in snapshot.subnets:
        return []
    subnet = snapshot.subnets[gateway.subnet_id]
    return [gateway.sender(address, subnet) for address in gateway.addresses if cidr.holds(address)]


def has_gateways(snapshot: Snapshot, client: Client, cidr: Cidr) -> bool:
    """Return whether a range has an interface from which others may connect, such as a load balancer's."""
    return bool(_with_role(_in_range(snapshot, client, cidr), InterfaceRole.GATEWAY))


def had_pods(snapshot: Snapshot, client: Client, cidr: Cidr, hsm_vpc_id: str) -> bool:
    """Return whether EKS has left an interface behind in a range, of pods that may use their node's address."""
    detached = _with_role(_in_range(snapshot, client, cidr), InterfaceRole.DETACHED)
    return any(other.of_pods and snapshot.vpc_of(other) != hsm_vpc_id for other in detached)


def bystanders(
    snapshot: Snapshot, client: Client, members: Sequence[Endpoint], family: int, hsm_interface_ids: Collection[str]
) -> list[Endpoint]:
    """Return the interfaces of AWS's services that a group or a range has beside its members, in their VPCs."""
    interfaces = _in_range(snapshot, client, client.cidr) if client.cidr else snapshot.members_of(client.name)
    checked_ids = {*hsm_interface_ids, *(member.name for member in members)}
    services = [other for other in _with_role(interfaces, InterfaceRole.SERVICE) if other.id not in checked_ids]
    addresses = (other.address_in(client.cidr) if client.cidr else other.address(family) for other in services)
    vpc_ids = {member.vpc_id for member in members}
    ends = _client_endpoints(snapshot, zip(services, addresses, strict=True))
    return [end for end in ends if end.vpc_id in vpc_ids or not members]


def _in_range(snapshot: Snapshot, client: Client, cidr: Cidr) -> list[Interface]:
    return [
        interface
        for interface in (snapshot.interfaces or {}).values()
        if interface.subnet_id in snapshot.listed
        and client.vpc_id in ("", snapshot.vpc_of(interface))
        and interface.address_in(cidr)
    ]


def _senders_in_range(interfaces: Sequence[Interface]) -> list[Interface]:
    gateways = _with_role(interfaces, InterfaceRole.GATEWAY)
    return _with_role(interfaces, InterfaceRole.HOST) or [gateway for gateway in gateways if gateway.of_client_vpn]


def _of_key_stores(interfaces: Sequence[Interface]) -> list[Interface]:
    return [service for service in _with_role(interfaces, InterfaceRole.SERVICE) if service.may_be_of_kms]


def _with_role(interfaces: Sequence[Interface], role: InterfaceRole) -> list[Interface]:
    return [interface for interface in interfaces if interface.role is role]


def _client_endpoints(snapshot: Snapshot, candidates: Iterable[tuple[Interface, Address | None]]) -> list[Endpoint]:
    members = []
    for interface, address in candidates:
        subnet = snapshot.subnets.get(interface.subnet_id)
        if address is not None and subnet is not None:
            members.append(Endpoint(name=interface.id, address=address, interface=interface, subnet=subnet))
    return members
