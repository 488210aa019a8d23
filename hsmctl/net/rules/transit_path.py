"""Follow a packet through transit gateways: in by an attachment, through route tables, out to a VPC or a site.

Each step uses the route table of the attachment through which the packet came in. If there is no usable route, the
path continues as if there were one to the wanted VPC, so that the rest is checked too. A site is a network outside
AWS. Source: transit gateway guide, "How transit gateways work".
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from hsmctl.net.rules.endpoint import Subnet
from hsmctl.net.rules.finding import HopKind, NetFinding
from hsmctl.net.rules.missing_data import not_read, of_other_account
from hsmctl.net.rules.on_premises import SITE_KINDS, SiteGateway, links_of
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
from hsmctl.net.rules.transit_gateway import PEERINGS, TransitRoute, VpcAttachment, choose_route, references_across

_MIDDLEBOXES = frozenset({TargetKind.INTERFACE, TargetKind.ENDPOINT, TargetKind.NAT})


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
    lost = None if near is None else _cross_into(path, near, subnet)
    path.add_hop(HopKind.TRANSIT_GATEWAY, gateway_id, via=True)
    if near is None and route.state != "blackhole" and path.snapshot.vpc_attachments is not None:
        path.add_findings(_hidden_attachment(path, subnet.vpc_id))
        return ()
    if near is None:
        path.add_findings(_not_attached(path, subnet.vpc_id, gateway_id))
        return ()
    path.add_findings(*check_attachment(near, path.family, path.direction), lost)
    return _follow(path, gateway_id, near.id, _Entrance(near, subnet.zone))


def from_site(path: PacketPath, gateway: SiteGateway) -> tuple[Subnet, ...]:
    """The subnets in which a packet from a site may come out; empty if it reaches no VPC."""
    path.add_hop(HopKind.TRANSIT_GATEWAY, gateway.gateway_id, via=True)
    return _follow(path, gateway.gateway_id, gateway.attachments[0].id, _Entrance())


def _cross_into(path: PacketPath, near: VpcAttachment, subnet: Subnet) -> NetFinding | None:
    """A packet enters only in its own zone, through the inbound ACL rules of the attachment's subnet there."""
    subnets = path.snapshot.subnets
    here = [subnets[each] for each in near.subnet_ids if each in subnets and subnets[each].zone == subnet.zone]
    unread = [each for each in near.subnet_ids if each not in subnets]
    if here:
        path.cross_border(here[:1], egress=False)
        return None
    if unread:
        return not_read("Subnets", f"the zone of {unread[0]}", path.direction)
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
    path.add_findings(_leads_elsewhere(path, route))
    return _continue_anyway(path, gateway_id, entrance)


def _look_up(path: PacketPath, gateway_id: str, attachment_id: str) -> TransitRoute | None:
    """The route that forwards the packet, or None if none is known."""
    attachment = (path.snapshot.attachments or {}).get((gateway_id, attachment_id))
    if attachment is None:
        path.add_findings(_unread_attachment(path, gateway_id, attachment_id))
        return None
    path.add_findings(*check_state(attachment.id, attachment.state, path.direction))
    if attachment.table_unread:
        path.add_findings(not_read("TransitGatewayAttachments", f"the route table of {attachment.id}", path.direction))
        return None
    if not attachment.table_id and attachment.owner_id not in (
        "",
        path.snapshot.account or attachment.resource_owner_id,
    ):
        path.add_findings(of_other_account(f"the route table of {attachment.id} at", gateway_id, path.direction))
        return None
    if not attachment.table_id:
        others = (each.table_id for each in (path.snapshot.attachments or {}).values() if each.gateway_id == gateway_id)
        path.add_findings(no_table(attachment, next(filter(None, others), "TABLE"), path.direction))
        return None
    table = path.snapshot.transit_tables.get(attachment.table_id)
    route = choose_route(table, path.destination.address) if table is not None else None
    leads_to = route.attachments[0][2] if route and route.attachments else ""
    path.add_hop(HopKind.TRANSIT_GATEWAY_TABLE, attachment.table_id, leads_to)
    if table is None:
        path.add_findings(not_read("TgwRoutes", f"transit gateway route table {attachment.table_id}", path.direction))
    elif route is None:
        path.add_findings(*_why_no_route(path, gateway_id, attachment.table_id))
    elif route.state == "blackhole":
        path.add_findings(blackhole_route(attachment.table_id, route, path.direction))
    elif not route.attachments:
        path.add_findings(not_read("TgwRoutes", f"the target of route {route.cidr}", path.direction))
    else:
        return route
    return None


def _into_vpc(path: PacketPath, gateway_id: str, route: TransitRoute, entrance: _Entrance) -> tuple[Subnet, ...]:
    vpc_id = route.attachments[0][2]
    far = path.snapshot.vpc_attachment(gateway_id, vpc_id)
    if far is None:
        path.add_findings(_hidden_attachment(path, vpc_id))
        return ()
    if vpc_id != path.destination.vpc_id and not _leads_to_appliance(path, far):
        path.add_findings(_leads_elsewhere(path, route))
        return _continue_anyway(path, gateway_id, entrance)
    return _come_out(path, far, entrance)


def _continue_anyway(path: PacketPath, gateway_id: str, entrance: _Entrance) -> tuple[Subnet, ...]:
    """Continue as if the gateway had a route to the wanted VPC."""
    far = path.snapshot.vpc_attachment(gateway_id, path.destination.vpc_id)
    return _come_out(path, far, entrance) if far else ()


def _come_out(path: PacketPath, far: VpcAttachment, entrance: _Entrance) -> tuple[Subnet, ...]:
    """A packet comes out in its own zone if the attachment has a subnet there, else (or in appliance mode) in any."""
    path.add_findings(*check_attachment(far, path.family, path.direction))
    subnets = path.snapshot.subnets
    known = tuple(subnets[each] for each in far.subnet_ids if each in subnets)
    if far.vpc_id in path.snapshot.vpcs:
        unread = (each for each in far.subnet_ids if each not in subnets)
        path.add_findings(*(not_read("Subnets", f"subnet {each}", path.direction) for each in unread))
    if entrance.near is not None:
        gateway = path.snapshot.transit_gateways.get(entrance.near.gateway_id)
        zones = (entrance.zone, path.destination.subnet.zone if path.destination.subnet else "")
        path.limit_references(references_across(gateway, entrance.near, far, zones))
    own = tuple(subnet for subnet in known if subnet.zone == entrance.zone)
    return own if own and not far.appliance_mode else known


def _to_site(path: PacketPath, gateway_id: str, route: TransitRoute) -> None:
    """Leave AWS through the attachments of the route, which share the load."""
    listed = path.snapshot.attachments or {}
    keys = [(gateway_id, attachment_id) for attachment_id, _, _ in route.attachments]
    path.add_findings(*(_unread_attachment(path, *key) for key in keys if key not in listed))
    attachments = tuple(listed[key] for key in keys if key in listed)
    for found in attachments:
        path.add_findings(*check_state(found.id, found.state, path.direction))
    if attachments:
        path.follow_links(SiteGateway(gateway_id, attachments))


def _leads_to_appliance(path: PacketPath, far: VpcAttachment) -> bool:
    """Whether the attachment's subnets send the packet to an appliance, as in an inspection VPC."""
    tables = [path.snapshot.table_of(path.snapshot.subnets[s]) for s in far.subnet_ids if s in path.snapshot.subnets]
    choices = [choose_vpc_route(table, path.destination.address) for table in tables if table]
    return any(choice is not None and choice.route.kind in _MIDDLEBOXES for choice in choices)


def _why_no_route(path: PacketPath, gateway_id: str, table_id: str) -> Iterator[NetFinding]:
    """What is missing if a table has no route: an attachment, a propagation, a static route, or a link."""
    to = path.destination
    if to.vpc_id:
        yield _no_route_to_vpc(path, gateway_id, table_id)
        return
    attachments = (path.snapshot.attachments or {}).values()
    sites = [found for found in attachments if found.gateway_id == gateway_id and found.kind in SITE_KINDS]
    silent = [found for found in sites if not _propagates(path, table_id, found.id)]
    if silent:
        yield not_propagated(table_id, silent[0].id, path.direction)
        return
    for site in sites[:1]:
        yield from links_of(path.snapshot, SiteGateway(gateway_id, (site,)), to, path.flow.source).weigh(path.direction)
    yield no_route(table_id, to.address, sites[0].id if sites else "ATTACHMENT", path.direction)


def _no_route_to_vpc(path: PacketPath, gateway_id: str, table_id: str) -> NetFinding:
    """A VPC of a peered gateway needs a static route; VPCs of this gateway can propagate theirs."""
    to = path.destination
    far = path.snapshot.vpc_attachment(gateway_id, to.vpc_id)
    if far is not None:
        if _propagates(path, table_id, far.id):
            return no_route(table_id, to.address, far.id, path.direction)
        return not_propagated(table_id, far.id, path.direction)
    for found in (path.snapshot.attachments or {}).values():
        behind = found.gateway_id == gateway_id and found.kind in PEERINGS
        if behind and path.snapshot.vpc_attachment(found.resource_id, to.vpc_id):
            return needs_static(table_id, to.address, found, path.direction)
    return _not_attached(path, to.vpc_id, gateway_id)


def _propagates(path: PacketPath, table_id: str, attachment_id: str) -> bool:
    """Whether the attachment propagates to the table, or this is unknown; an unlisted table gets no routes."""
    listed = path.snapshot.propagations
    propagating = None if listed is None else listed.get(table_id, frozenset())
    return propagating is None or attachment_id in propagating


def _hidden_attachment(path: PacketPath, vpc_id: str) -> NetFinding:
    return of_other_account("the transit gateway attachment of", vpc_id, path.direction)


def _not_attached(path: PacketPath, vpc_id: str, gateway_id: str) -> NetFinding:
    if path.snapshot.vpc_attachments is None or path.snapshot.lacks("TransitGatewayVpcAttachments"):
        return not_read("TransitGatewayVpcAttachments", f"the attachment of {vpc_id} to {gateway_id}", path.direction)
    if path.snapshot.is_shared(vpc_id) or vpc_id not in path.snapshot.vpcs:
        return _hidden_attachment(path, vpc_id)
    ends = (path.flow.source.subnet, path.destination.subnet)
    subnet_id = next((end.id for end in ends if end and end.vpc_id == vpc_id), "")
    return not_attached(vpc_id, gateway_id, subnet_id, path.direction)


def _unread_attachment(path: PacketPath, gateway_id: str, attachment_id: str) -> NetFinding:
    if path.snapshot.attachments is None:
        return not_read("TransitGatewayAttachments", f"attachment {attachment_id}", path.direction)
    return of_other_account(f"attachment {attachment_id} at", gateway_id, path.direction)


def _leads_elsewhere(path: PacketPath, route: TransitRoute) -> NetFinding:
    to = path.destination
    return leads_elsewhere(path.steps[-1].id, route, to.vpc_id or to.name, path.direction)
