"""Suggests static routes for a transit gateway route table that does not lead to a packet's destination.

`transit_path.py` puts the resulting AWS CLI commands into its findings. `path` is the packet's path so far, with the
network snapshot and the destination.

A static route beats a propagated one and does not fail over, and a blackhole route may keep other networks apart. So no
fix removes a route, and none leads to a link that is down. Source: transit gateway guide, "Route evaluation order".
"""

from hsmctl.net.rules.cidr import ADDRESS_BITS, Address, Cidr
from hsmctl.net.rules.finding import FixStep, aws_command
from hsmctl.net.rules.on_premises import (
    gateways_for_fix,
    has_static_routing,
)
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.served_ranges import Serves
from hsmctl.net.rules.transit_gateway import PEERINGS, Attachment, TransitRoute, choose_route


def new_routes(path: PacketPath, gateway_id: str, table_id: str) -> list[FixStep]:
    """Return the commands that create static routes to the destination; empty if none is appropriate.

    The destination's `prefixes` are those that a fix should cover: first the one with its address, then for an HSM the
    cluster's other subnets. A further prefix gets a route only if the table now routes it the same way as that address,
    so that it has the same problem.
    """
    attachment_id = _attachment_to_destination(path, gateway_id)
    table = path.snapshot.transit_tables.get(table_id)
    if not attachment_id or table is None:
        return []
    destination = path.destination
    present_route = choose_route(table, destination.address)
    own_prefix, *other_prefixes = destination.prefixes
    cidrs = list(_prefixes_overriding_route(present_route, own_prefix, destination.address))
    for prefix in other_prefixes:
        if choose_route(table, prefix.address) == present_route:
            cidrs += _prefixes_overriding_route(present_route, prefix, prefix.address)
    return [_create_route(table_id, cidr, attachment_id) for cidr in cidrs]


def peering_to_destination(path: PacketPath, gateway_id: str) -> Attachment | None:
    """Return the attachment to a peered gateway to which the destination's VPC is attached, or None."""
    for attachment in path.snapshot.attachments_of(gateway_id):
        if attachment.kind in PEERINGS and path.snapshot.vpc_attachment(
            attachment.resource_id, path.destination.vpc_id
        ):
            return attachment
    return None


def _attachment_to_destination(path: PacketPath, gateway_id: str) -> str:
    if not path.destination.vpc_id:
        return _attachment_to_site(path, gateway_id)
    attachment = path.snapshot.vpc_attachment(gateway_id, path.destination.vpc_id)
    if attachment is not None:
        return attachment.id
    peering = peering_to_destination(path, gateway_id)
    return peering.id if peering else ""


def _attachment_to_site(path: PacketPath, gateway_id: str) -> str:
    """Return the id of the attachment that a static route to the site should use; empty if none is safe.

    The site's link must work, and be either its only link or the only one that needs static routes. A link of a peered
    gateway must be known to serve the site.
    """
    possible = path.possible_gateways()
    sites = [site for site in gateways_for_fix(possible) if possible[site].usable]
    own = [attachment for site in sites for attachment in site.attachments if site.gateway_id == gateway_id]
    if len(possible) > 1:
        own = [attachment for attachment in own if has_static_routing(path.snapshot, attachment)]
    far_ids = {site.gateway_id for site in sites if possible[site].serves is Serves.YES} - path.via
    peerings = [other for other in path.snapshot.attachments_of(gateway_id) if other.resource_id in far_ids]
    choices = own or peerings
    return choices[0].id if len(choices) == 1 else ""


def _prefixes_overriding_route(route: TransitRoute | None, prefix: Cidr, address: Address) -> list[Cidr]:
    """Return the prefixes for new routes that take precedence over `route`.

    That is `prefix` if there is no route or it is longer than the route's. Otherwise it is the two halves of the route,
    the one with the address first: 10.0.0.0/16 is overridden by 10.0.0.0/17 and 10.0.128.0/17. A route for a single
    address cannot be overridden.
    """
    if route is None or prefix.bits > route.cidr.bits:
        return [prefix]
    if route.cidr.bits == ADDRESS_BITS[address.family]:
        return []
    return sorted(route.cidr.halves(), key=lambda half: not half.holds(address))


def _create_route(table_id: str, cidr: Cidr, attachment_id: str) -> FixStep:
    command = aws_command(
        *("ec2", "create-transit-gateway-route", "--transit-gateway-route-table-id", table_id),
        *("--destination-cidr-block", str(cidr), "--transit-gateway-attachment-id", attachment_id),
    )
    return FixStep(command, creates=(table_id, str(cidr)))
