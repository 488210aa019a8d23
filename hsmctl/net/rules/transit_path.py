"""Follow a packet through transit gateways: in by an attachment, through route tables, out to a VPC or a site.

Each step uses the route table of the attachment through which the packet came in. If there is no usable route, the
path continues as if there were one to the wanted VPC, so that the rest is checked too. A site is a network outside
AWS. Source: transit gateway guide, "How transit gateways work".
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from hsmctl.net.rules.endpoint import Subnet
from hsmctl.net.rules.finding import Direction, FindingCode, HopKind, NetFinding
from hsmctl.net.rules.missing_data import not_read, of_other_account
from hsmctl.net.rules.on_premises import SITE_KINDS, SiteGateway, backup_attachments
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.route import Route, TargetKind
from hsmctl.net.rules.route import choose_route as choose_vpc_route
from hsmctl.net.rules.transit_findings import (
    blackhole_route,
    check_attachment,
    check_state,
    leads_elsewhere,
    needs_static,
    no_route,
    no_table,
    not_attached,
    not_in_zone,
    not_propagated,
)
from hsmctl.net.rules.transit_fixes import has_static_routing, new_routes, peering_to_destination, site_links
from hsmctl.net.rules.transit_gateway import PEERINGS, TransitRoute, VpcAttachment, choose_route, references_across

_MIDDLEBOXES = frozenset({TargetKind.INTERFACE, TargetKind.ENDPOINT})


class _Entrance(NamedTuple):
    """Where a packet came in: from a VPC in one of its zones, or from a site, which has neither."""

    near: VpcAttachment | None = None
    zone: str = ""


def from_subnet(path: PacketPath, subnet: Subnet, route: Route) -> tuple[Subnet, ...]:
    """The subnets in which a packet from this subnet may come out; empty if it reaches no VPC.

    EC2 marks a route as blackhole when its VPC is detached, so an attachment that is missing otherwise is hidden.
    """
    gateway_id = route.target
    near = path.snapshot.vpc_attachment(gateway_id, subnet.vpc_id)
    if near is None:
        path.add_hop(HopKind.TRANSIT_GATEWAY, gateway_id, via=True)
        if route.state != "blackhole" and path.snapshot.vpc_attachments is not None:
            path.add_findings(_hidden_attachment(path, subnet.vpc_id))
        else:
            path.add_findings(_not_attached(path, subnet.vpc_id, gateway_id))
        return ()
    zone_finding = _cross_into(path, near, subnet)
    path.add_hop(HopKind.TRANSIT_GATEWAY, gateway_id, via=True)
    path.add_findings(*check_attachment(near, path.family, path.direction), zone_finding)
    return _follow(path, gateway_id, near.id, _Entrance(near, subnet.zone))


def from_site(path: PacketPath, gateway: SiteGateway) -> tuple[Subnet, ...]:
    """The subnets in which a packet from a site may come out; empty if it reaches no VPC."""
    path.add_hop(HopKind.TRANSIT_GATEWAY, gateway.gateway_id, via=True)
    return _follow(path, gateway.gateway_id, gateway.attachments[0].id, _Entrance())


def from_hidden_place(path: PacketPath, gateway_ids: Sequence[str]) -> tuple[Subnet, ...]:
    """The same for a packet from a hidden VPC or gateway, to which the reply passes these gateways."""
    place = path.flow.source.vpc_id
    for attachment in (path.snapshot.attachments or {}).values():
        if attachment.resource_id == place and attachment.gateway_id in gateway_ids and not attachment.is_removed:
            path.via.update({place} & set(gateway_ids))
            path.add_hop(HopKind.TRANSIT_GATEWAY, attachment.gateway_id, via=True)
            path.add_findings(of_other_account("VPC", place, path.direction))
            near = path.snapshot.vpc_attachment(attachment.gateway_id, place)
            return _follow(path, attachment.gateway_id, attachment.id, _Entrance(near))
    for gateway_id in reversed(gateway_ids):
        path.add_hop(HopKind.TRANSIT_GATEWAY, gateway_id, via=True)
        path.add_findings(of_other_account("VPC", place, path.direction))
    return _continue_anyway(path, gateway_ids[0], _Entrance())


def _cross_into(path: PacketPath, near: VpcAttachment, subnet: Subnet) -> NetFinding | None:
    """A packet enters only in its own zone, through the inbound ACL rules of the attachment's subnet there."""
    subnets = path.snapshot.subnets
    subnets_in_zone = [
        subnets[subnet_id]
        for subnet_id in near.subnet_ids
        if subnet_id in subnets and subnets[subnet_id].zone == subnet.zone
    ]
    unread_ids = [subnet_id for subnet_id in near.subnet_ids if subnet_id not in subnets]
    if subnets_in_zone:
        path.cross_border(subnets_in_zone[:1], egress=False)
        return None
    if unread_ids:
        return not_read("Subnets", f"the zone of {unread_ids[0]}", path.direction)
    return not_in_zone(near, subnet.id, subnet.zone, path.direction)


def _follow(path: PacketPath, gateway_id: str, attachment_id: str, entrance: _Entrance) -> tuple[Subnet, ...]:
    """Follow route tables until a route leaves the transit gateways."""
    route = _look_up(path, gateway_id, attachment_id)
    if route is None:
        return _continue_anyway(path, gateway_id, entrance)
    next_attachment, kind, resource_id = route.attachments[0]
    if kind == "vpc":
        return _into_vpc(path, gateway_id, route, entrance)
    if kind in SITE_KINDS and not path.destination.vpc_id:
        _to_site(path, gateway_id, route)
        return ()
    if kind in PEERINGS and resource_id not in path.via:
        path.add_hop(HopKind.TRANSIT_GATEWAY, resource_id, via=True)
        return _follow(path, resource_id, next_attachment, entrance)
    path.add_findings(_leads_elsewhere(path, gateway_id, route))
    return _continue_anyway(path, gateway_id, entrance)


def _look_up(path: PacketPath, gateway_id: str, attachment_id: str) -> TransitRoute | None:
    """The route that forwards the packet, or None if none is known."""
    attachment = (path.snapshot.attachments or {}).get((gateway_id, attachment_id))
    if attachment is None:
        path.add_findings(_unread_attachment(path, gateway_id, attachment_id))
        return None
    path.add_findings(*check_state(attachment, path.direction))
    if attachment.table_unread:
        path.add_findings(not_read("TransitGatewayAttachments", f"the route table of {attachment.id}", path.direction))
        return None
    read_accounts = path.snapshot.accounts.read if path.snapshot.account else {attachment.resource_owner_id}
    if not attachment.table_id and attachment.owner_id not in ("", *read_accounts):
        path.add_findings(of_other_account(f"the route table of {attachment.id} at", gateway_id, path.direction))
        return None
    if not attachment.table_id:
        path.add_findings(no_table(attachment, _table_to_associate(path, gateway_id), path.direction))
        return None
    table = path.snapshot.transit_tables.get(attachment.table_id)
    route = None
    if table is not None:
        route = choose_route(table, path.destination.address)
    leads_to = ""
    if route and route.attachments:
        _, _, leads_to = route.attachments[0]
    path.add_hop(HopKind.TRANSIT_GATEWAY_TABLE, attachment.table_id, leads_to)
    list_ids = path.snapshot.missing_transit_lists.get(attachment.table_id)
    if list_ids:
        path.add_findings(*(not_read("PrefixLists", f"prefix list {list_id}", path.direction) for list_id in list_ids))
    elif table is None:
        path.add_findings(not_read("TgwRoutes", f"transit gateway route table {attachment.table_id}", path.direction))
    elif route is None:
        path.add_findings(*_why_no_route(path, gateway_id, attachment.table_id))
    elif route.state == "blackhole":
        path.add_findings(*_into_blackhole(path, gateway_id, attachment.table_id, route))
    elif not route.attachments:
        path.add_findings(not_read("TgwRoutes", f"the target of route {route.cidr}", path.direction))
    else:
        return route
    return None


def _into_blackhole(path: PacketPath, gateway_id: str, table_id: str, route: TransitRoute) -> Iterator[NetFinding]:
    """The narrower route to a site may be missing because its link is down or does not propagate."""
    narrower_routes = new_routes(path, gateway_id, table_id)
    if not narrower_routes and not path.destination.vpc_id:
        findings = _why_no_route(path, gateway_id, table_id)
        yield from (finding for finding in findings if finding.code is not FindingCode.TGW_NO_ROUTE)
    yield blackhole_route(table_id, route, narrower_routes, path.direction)


def _table_to_associate(path: PacketPath, gateway_id: str) -> str:
    """A table that other attachments use, if possible one with a route to the destination; "" if there is none."""
    attachments = (path.snapshot.attachments or {}).values()
    table_ids = [other.table_id for other in attachments if other.gateway_id == gateway_id and other.table_id]
    for table_id in table_ids:
        table = path.snapshot.transit_tables.get(table_id)
        route = choose_route(table, path.destination.address) if table else None
        if route is not None and route.attachments:
            return table_id
    return next(iter(table_ids), "")


def _into_vpc(path: PacketPath, gateway_id: str, route: TransitRoute, entrance: _Entrance) -> tuple[Subnet, ...]:
    _, _, vpc_id = route.attachments[0]
    far = path.snapshot.vpc_attachment(gateway_id, vpc_id)
    if far is None:
        path.add_findings(_hidden_attachment(path, vpc_id))
        return ()
    is_unseen = not any(subnet_id in path.snapshot.subnets for subnet_id in far.subnet_ids)
    if vpc_id != path.destination.vpc_id and is_unseen:  # it may lead on, as an inspection VPC does
        path.add_findings(of_other_account("VPC", vpc_id, path.direction))
        return _continue_anyway(path, gateway_id, entrance)
    if vpc_id != path.destination.vpc_id and not _leads_to_appliance(path, far):
        path.add_findings(_leads_elsewhere(path, gateway_id, route))
        return _continue_anyway(path, gateway_id, entrance)
    if vpc_id != path.destination.vpc_id:
        path.inspections.append(far)
    return _come_out(path, far, entrance)


def _continue_anyway(path: PacketPath, gateway_id: str, entrance: _Entrance) -> tuple[Subnet, ...]:
    """Continue as if the gateway had a route to the wanted VPC."""
    far = path.snapshot.vpc_attachment(gateway_id, path.destination.vpc_id)
    if far:
        return _come_out(path, far, entrance)
    return ()


def _come_out(path: PacketPath, far: VpcAttachment, entrance: _Entrance) -> tuple[Subnet, ...]:
    """A packet comes out in its own zone if the attachment has a subnet there, else (or in appliance mode) in any."""
    path.add_findings(*check_attachment(far, path.family, path.direction))
    subnets = path.snapshot.subnets
    exit_subnets = tuple(subnets[subnet_id] for subnet_id in far.subnet_ids if subnet_id in subnets)
    if far.vpc_id in path.snapshot.vpcs:
        unread_ids = (subnet_id for subnet_id in far.subnet_ids if subnet_id not in subnets)
        path.add_findings(*(not_read("Subnets", f"subnet {subnet_id}", path.direction) for subnet_id in unread_ids))
    if entrance.near is not None:
        gateway = path.snapshot.transit_gateways.get(entrance.near.gateway_id)
        destination_zone = path.destination.subnet.zone if path.destination.subnet else ""
        zones = (entrance.zone, destination_zone)
        path.limit_references(references_across(gateway, entrance.near, far, zones))
    subnets_in_zone = tuple(subnet for subnet in exit_subnets if subnet.zone == entrance.zone)
    if subnets_in_zone and not far.appliance_mode:
        return subnets_in_zone
    return exit_subnets


def _to_site(path: PacketPath, gateway_id: str, route: TransitRoute) -> None:
    """Leave AWS through the attachments of the route, which share the load."""
    attachments_by_key = path.snapshot.attachments or {}
    keys = [(gateway_id, attachment_id) for attachment_id, _, _ in route.attachments]
    path.add_findings(*(_unread_attachment(path, *key) for key in keys if key not in attachments_by_key))
    attachments = tuple(attachments_by_key[key] for key in keys if key in attachments_by_key)
    for attachment in attachments:
        path.add_findings(*check_state(attachment, path.direction))
    if attachments:
        backups = backup_attachments(path.snapshot, gateway_id, path.steps[-1].id, route, path.destination.address)
        path.follow_links(SiteGateway(gateway_id, attachments, backups, fails_over=route.kind != "static"))


def _leads_to_appliance(path: PacketPath, far: VpcAttachment) -> bool:
    """Whether the attachment's subnets send the packet to an appliance, as in an inspection VPC."""
    subnets = path.snapshot.subnets
    tables = [path.snapshot.table_of(subnets[subnet_id]) for subnet_id in far.subnet_ids if subnet_id in subnets]
    choices = [choose_vpc_route(table, path.destination.address) for table in tables if table]
    routes = [choice.route for choice in choices if choice is not None]
    return any(_passes_on(path, route) for route in routes)


def _passes_on(path: PacketPath, route: Route) -> bool:
    if route.kind is TargetKind.NAT:
        return path.direction is Direction.FORWARD and not path.avoids(route)
    return route.kind in _MIDDLEBOXES


def _why_no_route(path: PacketPath, gateway_id: str, table_id: str) -> Iterator[NetFinding]:
    """What is missing if a table has no route: an attachment, a propagation, a static route, or a link."""
    destination = path.destination
    if destination.vpc_id:
        yield _no_route_to_vpc(path, gateway_id, table_id)
        return
    links_by_site = site_links(path, gateway_id)
    working_sites = [site for site, links in links_by_site.items() if links.usable]
    for site in working_sites or links_by_site:
        if not _propagates(path, table_id, site.id) and not has_static_routing(path, site):
            yield not_propagated(table_id, site.id, path.direction)
            return
    for site in working_sites or links_by_site:
        yield from links_by_site[site].weigh(path.direction)
    yield no_route(table_id, destination.address, new_routes(path, gateway_id, table_id), path.direction)


def _no_route_to_vpc(path: PacketPath, gateway_id: str, table_id: str) -> NetFinding:
    """A VPC of a peered gateway needs a static route; VPCs of this gateway can propagate theirs."""
    destination = path.destination
    far = path.snapshot.vpc_attachment(gateway_id, destination.vpc_id)
    if far is not None:
        if _propagates(path, table_id, far.id):
            return no_route(table_id, destination.address, new_routes(path, gateway_id, table_id), path.direction)
        return not_propagated(table_id, far.id, path.direction)
    peering = peering_to_destination(path, gateway_id)
    if peering is not None:
        static_routes = new_routes(path, gateway_id, table_id)
        return needs_static(table_id, destination.address, peering, static_routes, path.direction)
    return _not_attached(path, destination.vpc_id, gateway_id)


def _propagates(path: PacketPath, table_id: str, attachment_id: str) -> bool:
    """Whether the attachment propagates to the table, or this is unknown; an unlisted table gets no routes."""
    if path.snapshot.propagations is None:
        return True
    propagating = path.snapshot.propagations.get(table_id, frozenset())
    return propagating is None or attachment_id in propagating


def _hidden_attachment(path: PacketPath, vpc_id: str) -> NetFinding:
    return of_other_account("the transit gateway attachment of", vpc_id, path.direction)


def _not_attached(path: PacketPath, vpc_id: str, gateway_id: str) -> NetFinding:
    if path.snapshot.vpc_attachments is None or path.snapshot.lacks("TransitGatewayVpcAttachments"):
        return not_read("TransitGatewayVpcAttachments", f"the attachment of {vpc_id} to {gateway_id}", path.direction)
    if path.snapshot.is_shared(vpc_id) or vpc_id not in path.snapshot.vpcs:
        return _hidden_attachment(path, vpc_id)
    return not_attached(vpc_id, gateway_id, _subnets_to_attach(path, vpc_id), path.direction)


def _subnets_to_attach(path: PacketPath, vpc_id: str) -> list[str]:
    """A subnet in each zone of the VPC, if possible one of the client or of the cluster."""
    prefixes = (*path.flow.source.prefixes, *path.destination.prefixes)
    subnet_ids_by_zone: dict[str, str] = {}
    for subnet in path.snapshot.subnets.values():
        has_an_end = any(cidr.overlaps(prefix) for cidr in subnet.cidrs for prefix in prefixes)
        if subnet.vpc_id == vpc_id and (has_an_end or subnet.zone not in subnet_ids_by_zone):
            subnet_ids_by_zone[subnet.zone] = subnet.id
    return sorted(subnet_ids_by_zone.values())


def _unread_attachment(path: PacketPath, gateway_id: str, attachment_id: str) -> NetFinding:
    if path.snapshot.attachments is None:
        return not_read("TransitGatewayAttachments", f"attachment {attachment_id}", path.direction)
    return of_other_account(f"attachment {attachment_id} at", gateway_id, path.direction)


def _leads_elsewhere(path: PacketPath, gateway_id: str, route: TransitRoute) -> NetFinding:
    destination = path.destination
    table_id = path.steps[-1].id
    narrower_routes = new_routes(path, gateway_id, table_id) if destination.vpc_id else []
    return leads_elsewhere(table_id, route, destination.vpc_id or destination.name, narrower_routes, path.direction)
