"""Decides whether an appliance may carry a packet through a tunnel of its own, which AWS does not show.

A path through such a tunnel is only a note in `status`, so a wrong "yes" hides an outage. Only a route that the
operator has made for the destination speaks for a tunnel: a default route also catches whatever has lost its own route.
`vpc_path.py` asks before it follows `route` into the appliance. The manual's `limits` says what these rules misjudge.
Add no further guess to them.

For example, an HSM answers a client on premises at 192.168.1.5, and no gateway serves that site. If the route
192.168.0.0/16 leads to an instance, a tunnel is POSSIBLE. If the default route leads there instead, while an attached
gateway may serve the site, the verdict is NEEDS_OWN_ROUTE. If a VPN gateway does serve the site, it is RULED_OUT.
"""

from collections.abc import Collection, Iterator
from enum import Enum, auto

from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Interface
from hsmctl.net.rules.on_premises import SiteGateway, check_gateway_links, site_gateways
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.route import Route, RouteChoice, RouteTable, TargetKind, choose_route
from hsmctl.net.rules.route_findings import missing_route_target
from hsmctl.net.rules.served_ranges import Serves
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import choose_route as choose_transit_route

_GATEWAYS = (TargetKind.VPN_GATEWAY, TargetKind.TRANSIT_GATEWAY)


class TunnelVerdict(Enum):
    """Whether an appliance may have a tunnel to a packet's destination."""

    POSSIBLE = auto()
    NEEDS_OWN_ROUTE = auto()
    """None is assumed, but one would be if the destination had a route of its own."""
    RULED_OUT = auto()


def judge_tunnel(path: PacketPath, vpc_id: str, route: Route) -> TunnelVerdict:
    """Return whether the appliance at which a route of this VPC ends may have a tunnel to the destination."""
    if path.destination.vpc_id:
        return _judge_tunnel_to_vpc(path, vpc_id, route)
    return _judge_tunnel_to_site(path, vpc_id, route)


def _judge_tunnel_to_site(path: PacketPath, vpc_id: str, route: Route) -> TunnelVerdict:
    """There is none if a gateway serves the site, or another table sends it to one, or would while its link is up."""
    own_tables = _own_tables(path.snapshot, route)
    tables = [table for table in path.snapshot.tables.values() if table.vpc_id == vpc_id]
    other_tables = [table for table in tables if table not in own_tables]
    answers = {links.serves for links in path.possible_gateways().values()}
    if Serves.YES in answers or (any(table.propagating for table in tables) and answers != {Serves.NO}):
        return TunnelVerdict.RULED_OUT
    is_default = _is_default(route, path.destination.address)
    if any(_is_as_narrow(choice.cidr, route) for choice in _choices(path, other_tables, _GATEWAYS)):
        return TunnelVerdict.NEEDS_OWN_ROUTE if is_default else TunnelVerdict.RULED_OUT
    if is_default and Serves.UNKNOWN in answers:  # the appliance need not be in the HSM's VPC
        return TunnelVerdict.NEEDS_OWN_ROUTE
    gateway_ids = {choice.route.target for choice in _choices(path, own_tables, _GATEWAYS)}
    if is_default:
        gateway_ids |= set(_attached_gateway_ids(path, vpc_id))
    if any(_may_serve(path, vpc_id, gateway_id, route) for gateway_id in gateway_ids):
        return TunnelVerdict.NEEDS_OWN_ROUTE
    return TunnelVerdict.POSSIBLE


def _judge_tunnel_to_vpc(path: PacketPath, vpc_id: str, route: Route) -> TunnelVerdict:
    """A tunnel cannot be told from a broken path if AWS connects the two VPCs, or a route shows that it did."""
    subnet = path.destination.subnet
    if subnet is None or subnet.vpc_id == vpc_id or missing_route_target(path, vpc_id):
        return TunnelVerdict.RULED_OUT
    kinds = (TargetKind.PEERING, *_GATEWAYS)
    tables = [table for table in path.snapshot.tables.values() if table.vpc_id == vpc_id]
    if any(_choices(path, _own_tables(path.snapshot, route), kinds)):
        return TunnelVerdict.RULED_OUT
    if _is_default(route, path.destination.address):
        return TunnelVerdict.NEEDS_OWN_ROUTE
    if any(_is_as_narrow(choice.cidr, route) for choice in _choices(path, tables, kinds)):
        return TunnelVerdict.RULED_OUT
    return TunnelVerdict.POSSIBLE


def tables_to_gateways(path: PacketPath, route: Route) -> set[str]:
    """Return the ids of the tables of the appliance's own subnets that send the packet to a gateway."""
    return {table.id for table in _own_tables(path.snapshot, route) if any(_choices(path, [table], _GATEWAYS))}


def far_end_of_tunnel(path: PacketPath) -> Interface | None:
    """Return the appliance through which a destination in another VPC answers, if there is one."""
    way_back = _way_back(path)
    return path.snapshot.interface_named(way_back.route.target) if way_back else None


def has_lost_way_back(path: PacketPath) -> bool:
    """Return whether a destination in another VPC cannot answer, which the path in the other direction reports."""
    subnet = path.destination.subnet
    if subnet is None or path.snapshot.table_of(subnet) is None:
        return False
    way_back = _way_back(path)
    return way_back is None or way_back.route.kind is TargetKind.INTERNET


def sends_to_internet(snapshot: Snapshot, route: Route, address: Address) -> bool:
    """Return whether a default route ends at an appliance whose subnets send this address to the internet."""
    choices = filter(None, (choose_route(table, address) for table in _own_tables(snapshot, route)))
    onward_kinds = {choice.route.kind for choice in choices if choice.route.target != route.target}
    return _is_default(route, address) and onward_kinds == {TargetKind.INTERNET}


def is_nat_instance(path: PacketPath, vpc_id: str, route: Route) -> bool:
    """Return whether an appliance is only the way to the internet, so that the missing route belongs before it.

    That is not so for a firewall, which also gets the packets of the other direction, and which no fix may bypass.
    """
    if not sends_to_internet(path.snapshot, route, path.destination.address):
        return False
    arm_names = {name for arm in _arms(path.snapshot, route) for name in (arm.id, arm.instance_id)}
    tables = (table for table in path.snapshot.tables.values() if table.vpc_id == vpc_id)
    ways_back = filter(None, (choose_route(table, path.flow.source.address) for table in tables))
    return all(way_back.route.target not in arm_names for way_back in ways_back)


def _may_serve(path: PacketPath, vpc_id: str, gateway_id: str, to_appliance: Route) -> bool:
    """Return whether a gateway of this VPC may lead to the site, or may have done so before a fault.

    That holds for one that is deleted or hidden, and for a virtual private gateway that has lost all its links. A
    transit gateway keeps the static route of a deleted link, as a blackhole route.
    """
    snapshot = path.snapshot
    site = path.destination
    if gateway_id.startswith("vgw-"):
        links = check_gateway_links(snapshot, SiteGateway(gateway_id), site, path.flow.source)
        return not links.links or links.serves is not Serves.NO
    vpc_attachment = snapshot.vpc_attachment(gateway_id, vpc_id)
    attachment = (snapshot.attachments or {}).get((gateway_id, vpc_attachment.id)) if vpc_attachment else None
    if attachment is None or attachment.table_id not in snapshot.transit_tables:
        return True
    onward = choose_transit_route(snapshot.transit_tables[attachment.table_id], site.address)
    is_dropped = onward and onward.state == "blackhole" and _is_as_narrow(onward.cidr, to_appliance)
    if is_dropped and tables_to_gateways(path, to_appliance):
        return True
    next_hop_ids = [hop_id for hop_id, _, _ in onward.attachments] if onward and onward.cidr.bits else []
    if attachment.id not in next_hop_ids and (next_hop_ids or _is_handed_over(path, gateway_id, to_appliance)):
        return True
    first_hops = snapshot.transit_gateways_from(vpc_id)
    gateways = (other for other in site_gateways(snapshot, vpc_id) if first_hops.get(other.gateway_id) == gateway_id)
    answers = (check_gateway_links(snapshot, gateway, site, path.flow.source).serves for gateway in gateways)
    return any(answer is not Serves.NO for answer in answers)


def _is_handed_over(path: PacketPath, gateway_id: str, to_appliance: Route) -> bool:
    """Return whether the appliance's subnet has a route to the gateway that was made for the site, and not for the HSM.

    It is the operator's word that the site is behind that gateway, and outlasts a link that is deleted or withdraws it.
    """
    choices = _choices(path, _own_tables(path.snapshot, to_appliance), _GATEWAYS)
    return any(
        choice.route.target == gateway_id
        and _is_as_narrow(choice.cidr, to_appliance)
        and not choice.cidr.holds(path.flow.source.address)
        for choice in choices
    )


def _attached_gateway_ids(path: PacketPath, vpc_id: str) -> Iterator[str]:
    snapshot = path.snapshot
    yield from (gateway.id for gateway in (snapshot.vpn_gateways or {}).values() if gateway.vpc_id == vpc_id)
    yield from snapshot.transit_gateways_from(vpc_id).values()


def _is_default(route: Route, address: Address) -> bool:
    return not any(cidr.bits and cidr.holds(address) for cidr in route.cidrs)


def _is_as_narrow(prefix: Cidr, to_appliance: Route) -> bool:
    """A wider route in another table, such as a default route, says nothing about this destination."""
    return any(cidr.covers(prefix) for cidr in to_appliance.cidrs)


def _choices(path: PacketPath, tables: Collection[RouteTable], kinds: Collection[TargetKind]) -> Iterator[RouteChoice]:
    """Yield the routes by which these tables send the packet to a target of these kinds."""
    choices = (choose_route(table, path.destination.address) for table in tables)
    return (choice for choice in choices if choice and choice.route.kind in kinds)


def _way_back(path: PacketPath) -> RouteChoice | None:
    subnet = path.destination.subnet
    table = path.snapshot.table_of(subnet) if subnet else None
    return choose_route(table, path.flow.source.address) if table else None


def _arms(snapshot: Snapshot, route: Route) -> list[Interface]:
    appliance = snapshot.interface_named(route.target)
    return snapshot.interfaces_beside(appliance) if appliance else []


def _own_tables(snapshot: Snapshot, route: Route) -> list[RouteTable]:
    """Return the route tables of the appliance's subnets."""
    subnets = filter(None, (snapshot.subnets.get(arm.subnet_id) for arm in _arms(snapshot, route)))
    return list(filter(None, map(snapshot.table_of, subnets)))
