"""Decides in which network an address is, if several have it.

The HSMs' own VPC comes first, then a peered or attached VPC, then the range of a Client VPN endpoint. A VPC that is not
connected does not take an address from the site that the HSMs' routes name for it.
"""

from collections.abc import Iterable

from hsmctl.net.rules.cidr import Address, Cidr, collapse
from hsmctl.net.rules.client_vpn import ClientVpn
from hsmctl.net.rules.endpoint import Client, Endpoint
from hsmctl.net.rules.route import RouteChoice, TargetKind, choose_route
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import SITE_KINDS


def nearest_vpcs(
    snapshot: Snapshot, vpc_ids: Iterable[str], client: Client, address: Address, hsm: Endpoint | None
) -> set[str]:
    """Return those of the VPCs with this address that the client can be meant to be in."""
    candidates = set(vpc_ids)
    if client.vpc_id:
        return candidates & {client.vpc_id}
    if hsm is None or not candidates:
        return candidates
    nearest = candidates & {hsm.vpc_id} or candidates & snapshot.neighbors_of(hsm.vpc_id)
    if nearest or client.links or client_vpns_at(snapshot, client, address, hsm):
        return nearest
    return {vpc_id for vpc_id in candidates if not _is_routed_to_site(snapshot, vpc_id, address, hsm)}


def client_vpns_at(snapshot: Snapshot, client: Client, address: Address, hsm: Endpoint | None) -> list[ClientVpn]:
    """Return the nearest Client VPN endpoints that give their users this address.

    An endpoint that is not yet in any VPC counts only if the HSM has no private route to the address.
    """
    vpns = _vpns_with(snapshot, address)
    if client.links or (vpns and client.cidr and not has_only_users(snapshot, client.cidr)):
        vpns = [vpn for vpn in vpns if vpn.gateway_id]
    if hsm is None or not vpns:
        return []
    in_vpc = [vpn for vpn in vpns if vpn.vpc_id == (client.vpc_id or hsm.vpc_id)]
    if in_vpc or client.vpc_id:
        return in_vpc
    places = snapshot.neighbors_of(hsm.vpc_id)
    choice = _reply_route(snapshot, address, hsm)
    if choice is None or choice.route.kind in (TargetKind.INTERNET, TargetKind.NAT):
        places.add("")
    return [vpn for vpn in vpns if (vpn.gateway_id or vpn.vpc_id) in places]


def has_only_users(snapshot: Snapshot, cidr: Cidr) -> bool:
    """Return whether all of a range belongs to Client VPN endpoints.

    A wider range names another network. An endpoint in a VPC hides its users' addresses, so both can use them.
    """
    return any(users.covers(cidr) for users in collapse(vpn.cidr for vpn in snapshot.client_vpns.values() if vpn.cidr))


def may_be_at_site(snapshot: Snapshot, vpn: ClientVpn, client: Client, address: Address, hsm: Endpoint) -> bool:
    """Return whether an address in an endpoint's range may as well be meant as that of a site.

    A summary route that includes the HSM does not show that a site has it.
    """
    if vpn.gateway_id or client.vpc_id:
        return False
    prefixes = [prefix for prefix in _site_prefixes(snapshot, address, hsm) if not prefix.holds(hsm.address)]
    if client.cidr == vpn.cidr:
        return client.cidr in prefixes
    return bool(prefixes)


def section_hiding_client_vpn(snapshot: Snapshot, client: Endpoint, hsm: Endpoint) -> str:
    """Return the unread section that could show a supposed site to be a Client VPN user; empty if there is none.

    A denied listing of endpoints does not count: a role without that permission would never see a site as blocked.
    """
    if client.vpc_id or client.client_vpn:
        return ""
    lacks_peerings = snapshot.peerings is None or snapshot.is_incomplete("VpcPeeringConnections")
    if "ClientVpnEndpoints" in snapshot.accounts.failed_sections or snapshot.is_incomplete("ClientVpnEndpoints"):
        section = "ClientVpnEndpoints"
    elif lacks_peerings and any(not vpn.gateway_id for vpn in _vpns_with(snapshot, client.address)):
        section = "VpcPeeringConnections"
    else:
        return ""
    has_site_route = any(not prefix.holds(hsm.address) for prefix in _site_prefixes(snapshot, client.address, hsm))
    return "" if has_site_route else section


def _vpns_with(snapshot: Snapshot, address: Address) -> list[ClientVpn]:
    vpns = snapshot.client_vpns.values()
    return [vpn for vpn in vpns if vpn.cidr and vpn.cidr.holds(address) and vpn.state != "deleted"]


def _reply_route(snapshot: Snapshot, address: Address, hsm: Endpoint) -> RouteChoice | None:
    table = snapshot.table_of(hsm.subnet) if hsm.subnet else None
    return choose_route(table, address) if table else None


def _is_routed_to_site(snapshot: Snapshot, vpc_id: str, address: Address, hsm: Endpoint) -> bool:
    """Return whether a site has a route for the address that is more than a summary which includes the VPC.

    A VPC with a way of its own to the HSM may be what that route is for.
    """
    cidr = snapshot.vpc_cidr_at(vpc_id, address)
    if cidr is None:
        return False
    ways = (choose_route(table, hsm.address) for table in snapshot.tables.values() if table.vpc_id == vpc_id)
    if any(way and way.route.kind not in (TargetKind.INTERNET, TargetKind.NAT) for way in ways):
        return False
    return any(map(cidr.covers, _site_prefixes(snapshot, address, hsm)))


def _site_prefixes(snapshot: Snapshot, address: Address, hsm: Endpoint) -> list[Cidr]:
    """Return the prefixes of the routes that lead the address out of AWS."""
    choice = _reply_route(snapshot, address, hsm)
    if choice is None:
        return []
    if choice.route.kind is TargetKind.VPN_GATEWAY:
        return [choice.cidr]
    routes = [route for table in snapshot.transit_tables.values() for _, route in table.matches(address)]
    return [route.cidr for route in routes for _, kind, _ in route.attachments if kind in SITE_KINDS]
