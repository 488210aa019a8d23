"""Follows a packet through transit gateways: in by an attachment, through route tables, and out again.

`vpc_path.py` calls one of the `enter_from_*` functions. They append hops and findings to `path`, and return the subnets
of the VPC in which the packet may come out. `near` and `far` are the VPC attachments by which the packet enters and
leaves.

Each step uses the route table of the attachment through which the packet came in. If there is no usable route, the path
continues as if there were one to the destination's VPC, so that the rest is checked too. Source: transit gateway guide,
"How transit gateways work".
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from hsmctl.net.rules.endpoint import Subnet
from hsmctl.net.rules.finding import Direction, FindingCode, HopKind, Invisible, NetFinding
from hsmctl.net.rules.missing_data import not_read_finding, other_account_finding
from hsmctl.net.rules.on_premises import (
    SiteGateway,
    backup_attachments,
    check_gateway_links,
    gateways_for_fix,
    has_static_routing,
    is_isolated,
    likely_cause,
)
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.route import Route, TargetKind
from hsmctl.net.rules.route import choose_route as choose_vpc_route
from hsmctl.net.rules.route_findings import middlebox, pass_through_site
from hsmctl.net.rules.security_group import GroupReferences
from hsmctl.net.rules.served_ranges import Serves
from hsmctl.net.rules.transit_findings import (
    blackhole_route_finding,
    check_attachment,
    check_state,
    no_route_finding,
    no_table_finding,
    not_attached_finding,
    not_propagated_finding,
    static_route_missing_finding,
    translated_finding,
    wrong_attachment_finding,
    zone_not_attached_finding,
)
from hsmctl.net.rules.transit_fixes import new_routes, peering_to_destination
from hsmctl.net.rules.transit_gateway import (
    FIREWALL_KIND,
    PEERINGS,
    SITE_KINDS,
    Attachment,
    TransitRoute,
    VpcAttachment,
    choose_route,
    references_across,
)

_MIDDLEBOXES = frozenset({TargetKind.INTERFACE, TargetKind.ENDPOINT})
_HUBS = frozenset({TargetKind.TRANSIT_GATEWAY, TargetKind.CORE_NETWORK})


class _Entrance(NamedTuple):
    """Where a packet came in: from a VPC in one of its zones, or from a site, which has neither."""

    near: VpcAttachment | None = None
    zone: str = ""


def enter_from_subnet(path: PacketPath, subnet: Subnet, route: Route) -> tuple[Subnet, ...]:
    """Follow a packet from a subnet; return the subnets in which it may come out, if it reaches a VPC.

    EC2 marks a route as blackhole when its VPC is detached. So if the route is active and the attachment is missing,
    another account hides it.
    """
    gateway_id = route.target
    near = path.snapshot.vpc_attachment(gateway_id, subnet.vpc_id)
    if near is None:
        path.add_hop(HopKind.TRANSIT_GATEWAY, gateway_id, via=True)
        if route.state != "blackhole" and path.snapshot.vpc_attachments is not None:
            path.add_findings(_hidden_attachment_finding(path, subnet.vpc_id))
        else:
            path.add_findings(_missing_attachment_finding(path, subnet.vpc_id, gateway_id))
        return ()
    zone_finding = _enter_attachment_subnet(path, near, subnet)
    path.add_hop(HopKind.TRANSIT_GATEWAY, gateway_id, via=True)
    path.add_findings(*check_attachment(near, path.family, path.direction), zone_finding)
    return _follow_route_tables(path, gateway_id, near.id, _Entrance(near, subnet.zone))


def enter_from_site(path: PacketPath, gateway: SiteGateway) -> tuple[Subnet, ...]:
    """Follow a packet from a site; return the subnets in which it may come out, if it reaches a VPC."""
    path.add_hop(HopKind.TRANSIT_GATEWAY, gateway.gateway_id, via=True)
    return _follow_route_tables(path, gateway.gateway_id, path.choose(gateway.attachments).id, _Entrance())


def enter_from_hidden_network(path: PacketPath, gateway_ids: Sequence[str]) -> tuple[Subnet, ...]:
    """Follow a packet from a VPC or gateway that is not visible; return the subnets where it may come out.

    The source's `vpc_id` is the id of that VPC or gateway.

    Args:
        gateway_ids: The transit gateways that the reply passes, in that order.
    """
    hidden_id = path.flow.source.vpc_id
    for attachment in (path.snapshot.attachments or {}).values():
        if attachment.resource_id == hidden_id and attachment.gateway_id in gateway_ids and not attachment.is_removed:
            # If the hidden network is itself a gateway that the reply passes, the request passes it too.
            path.via.update({hidden_id} & set(gateway_ids))
            path.add_hop(HopKind.TRANSIT_GATEWAY, attachment.gateway_id, via=True)
            path.add_findings(other_account_finding("VPC", hidden_id, path.direction))
            near = path.snapshot.vpc_attachment(attachment.gateway_id, hidden_id)
            return _follow_route_tables(path, attachment.gateway_id, attachment.id, _Entrance(near))
    for gateway_id in reversed(gateway_ids):
        path.add_hop(HopKind.TRANSIT_GATEWAY, gateway_id, via=True)
        path.add_findings(other_account_finding("VPC", hidden_id, path.direction))
    return _continue_anyway(path, gateway_ids[0], _Entrance())


def _enter_attachment_subnet(path: PacketPath, near: VpcAttachment, subnet: Subnet) -> NetFinding | None:
    """Add the inbound ACL of the attachment's subnet in the sender's zone; return a finding if there is none.

    A packet can enter a transit gateway only in its own zone.
    """
    subnets = path.snapshot.subnets
    subnets_in_zone = [
        subnets[subnet_id]
        for subnet_id in near.subnet_ids
        if subnet_id in subnets and subnets[subnet_id].zone == subnet.zone
    ]
    unread_ids = [subnet_id for subnet_id in near.subnet_ids if subnet_id not in subnets]
    if subnets_in_zone:
        path.cross_subnet_border(subnets_in_zone[:1], egress=False)
        return None
    if unread_ids:
        return not_read_finding("Subnets", f"the zone of {unread_ids[0]}", path.direction)
    return zone_not_attached_finding(near, subnet.id, subnet.zone, path.direction)


def _follow_route_tables(
    path: PacketPath, gateway_id: str, attachment_id: str, entrance: _Entrance
) -> tuple[Subnet, ...]:
    """Follow route tables until a route leaves the transit gateways; return the subnets where it does.

    A route may lead into a VPC, to a site if the destination is in no VPC, or to a peered gateway or a firewall that
    the packet has not passed yet (`path.via` has those it has). Any other route is reported as leading to the wrong
    place.
    """
    route = _look_up_route(path, gateway_id, attachment_id)
    if route is None:
        return _continue_anyway(path, gateway_id, entrance)
    next_attachment, kind, resource_id = route.attachments[0]
    if kind == "vpc":
        return _follow_route_into_vpc(path, gateway_id, route, entrance)
    if kind in SITE_KINDS and not path.destination.vpc_id and path.destination.client_vpn in ("", resource_id):
        _follow_route_to_site(path, gateway_id, route)
        return ()
    if kind in PEERINGS and resource_id not in path.via:
        path.add_hop(HopKind.TRANSIT_GATEWAY, resource_id, via=True)
        return _follow_route_tables(path, resource_id, next_attachment, entrance)
    if kind == FIREWALL_KIND and next_attachment not in path.via:
        _pass_firewall(path, next_attachment)
        return _follow_route_tables(path, gateway_id, next_attachment, entrance)
    is_connected = path.destination.vpc_id in ("", *path.snapshot.neighbors_of(path.flow.source.vpc_id))
    if kind == "direct-connect-gateway" and path.flow.source.vpc_id and not is_connected:
        pass_through_site(path, resource_id)
        return ()
    finding = _misrouted_finding(path, gateway_id, route)
    path.add_findings(finding)
    if not finding.blocks:
        path.unmodelled = next_attachment
    return _continue_anyway(path, gateway_id, entrance)


def _pass_firewall(path: PacketPath, attachment_id: str) -> None:
    """Pass a firewall that is attached directly. As behind any other, rules that name a group stop matching."""
    path.add_hop(HopKind.APPLIANCE, attachment_id, via=True)
    finding = middlebox(attachment_id, FIREWALL_KIND, path.direction)
    path.add_findings(replace(finding, code=FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE, invisible=Invisible.FIREWALL))
    path.limit_references(
        GroupReferences(ingress=False, egress=False, broken_at=attachment_id, why="hides the source address")
    )


def _look_up_route(path: PacketPath, gateway_id: str, attachment_id: str) -> TransitRoute | None:
    """Add the attachment's route table to the path; return the route that forwards the packet.

    Only the gateway's owner sees which table an attachment uses. So an attachment without a table is a fault only if
    that owner was read or is not named; otherwise the path is unknown.
    """
    attachment = (path.snapshot.attachments or {}).get((gateway_id, attachment_id))
    if attachment is None:
        path.add_findings(_unread_attachment_finding(path, gateway_id, attachment_id))
        return None
    path.add_findings(*check_state(attachment, path.direction))
    if attachment.table_unread:
        path.add_findings(
            not_read_finding("TransitGatewayAttachments", f"the route table of {attachment.id}", path.direction)
        )
        return None
    # A snapshot that does not name its account is assumed to be from the owner of the attached resource.
    read_accounts = path.snapshot.accounts.read if path.snapshot.account else {attachment.resource_owner_id}
    if not attachment.table_id and attachment.owner_id not in ("", *read_accounts):
        path.add_findings(other_account_finding(f"the route table of {attachment.id} at", gateway_id, path.direction))
        return None
    if not attachment.table_id:
        path.add_findings(no_table_finding(attachment, _table_to_associate(path, attachment), path.direction))
        path.unmodelled = attachment.policy_table_id
        return None
    return _look_up_in_table(path, attachment)


def _look_up_in_table(path: PacketPath, attachment: Attachment) -> TransitRoute | None:
    gateway_id = attachment.gateway_id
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
        path.add_findings(
            *(not_read_finding("PrefixLists", f"prefix list {list_id}", path.direction) for list_id in list_ids)
        )
    elif table is None:
        path.add_findings(
            not_read_finding("TgwRoutes", f"transit gateway route table {attachment.table_id}", path.direction)
        )
    elif route is None:
        path.add_findings(*_why_no_route(path, gateway_id, attachment.table_id))
    elif route.state == "blackhole":
        path.add_findings(*_blackhole_findings(path, gateway_id, attachment.table_id, route))
    elif not route.attachments:
        path.add_findings(not_read_finding("TgwRoutes", f"the target of route {route.cidr}", path.direction))
    elif _pass_translation(path, attachment, route):
        return route
    return None


def _pass_translation(path: PacketPath, entrance: Attachment, route: TransitRoute) -> bool:
    """Report NAT on the attachments by which the packet enters and leaves; return whether it can be followed on."""
    way_out = (path.snapshot.attachments or {}).get((entrance.gateway_id, route.attachments[0][0]))
    for attachment in (entrance, way_out):
        if attachment is not None and attachment.translates:
            path.add_findings(translated_finding(attachment.id, path.direction))
            if path.direction is Direction.RETURN:
                path.unmodelled = attachment.id
                return False
            path.has_unknown_source = True
    return True


def _blackhole_findings(path: PacketPath, gateway_id: str, table_id: str, route: TransitRoute) -> Iterator[NetFinding]:
    """Yield the finding about a blackhole route, after any reasons why a narrower route to a site is missing.

    The site's link may be down, or may not propagate its routes. Those reasons are looked for only if no static route
    can be suggested. The finding "no route" is left out, because the blackhole is a route.
    """
    narrower_routes = new_routes(path, gateway_id, table_id)
    if not narrower_routes and not path.destination.vpc_id:
        findings = _why_no_route(path, gateway_id, table_id)
        yield from (finding for finding in findings if finding.code is not FindingCode.TGW_NO_ROUTE)
    yield blackhole_route_finding(table_id, route, narrower_routes, path.direction)


def _table_to_associate(path: PacketPath, attachment: Attachment) -> str:
    """Return the table that all other attachments use, apart from firewalls; empty if there are several.

    An attached firewall gets none, because that table would send its packets back to it.
    """
    snapshot = path.snapshot
    others = snapshot.attachments_of(attachment.gateway_id)
    firewalls = [
        other
        for other in others
        if other.kind == FIREWALL_KIND or snapshot.inspects(other.gateway_id, other.resource_id)
    ]
    if attachment.kind == FIREWALL_KIND:
        return ""
    table_ids = {other.table_id for other in others if other.table_id and other not in firewalls}
    return table_ids.pop() if len(table_ids) == 1 else ""


def _follow_route_into_vpc(
    path: PacketPath, gateway_id: str, route: TransitRoute, entrance: _Entrance
) -> tuple[Subnet, ...]:
    """Follow a route into the destination's VPC or an inspection VPC; report a route to any other VPC.

    An inspection VPC is one whose route tables send the packet on to a firewall, an appliance or a NAT gateway. If no
    subnet of another VPC's attachment is visible, that cannot be told, and the path is unknown.
    """
    _, _, vpc_id = route.attachments[0]
    far = path.snapshot.vpc_attachment(gateway_id, vpc_id)
    if far is None:
        path.add_findings(_hidden_attachment_finding(path, vpc_id))
        return ()
    is_unseen = not any(subnet_id in path.snapshot.subnets for subnet_id in far.subnet_ids)
    if vpc_id != path.destination.vpc_id and is_unseen:  # it may lead on, as an inspection VPC does
        path.add_findings(other_account_finding("VPC", vpc_id, path.direction))
        return _continue_anyway(path, gateway_id, entrance)
    if vpc_id == path.destination.vpc_id:
        return _exit_gateway(path, far, entrance)
    onward_routes = _onward_routes(path, far)
    if any(_is_forwarding_device(path, onward) for onward in onward_routes):
        path.inspections.append(far)
    elif any(onward.kind in _HUBS and onward.target not in path.via for onward in onward_routes):
        path.add_findings(middlebox(vpc_id, "VPC between two gateways", path.direction))
    else:
        path.add_findings(*_site_outages(path), _misrouted_finding(path, gateway_id, route))
        return _continue_anyway(path, gateway_id, entrance)
    return _exit_gateway(path, far, entrance)


def _continue_anyway(path: PacketPath, gateway_id: str, entrance: _Entrance) -> tuple[Subnet, ...]:
    """Continue as if the gateway had a route to the wanted VPC."""
    far = path.snapshot.vpc_attachment(gateway_id, path.destination.vpc_id)
    if far:
        return _exit_gateway(path, far, entrance)
    return ()


def _exit_gateway(path: PacketPath, far: VpcAttachment, entrance: _Entrance) -> tuple[Subnet, ...]:
    """Check the attachment by which the packet leaves, and return the subnets in which it may come out.

    It stays in its own zone if the attachment has a subnet there. Otherwise, or in appliance mode, it may use any zone.
    """
    path.add_findings(*check_attachment(far, path.family, path.direction))
    subnets = path.snapshot.subnets
    exit_subnets = tuple(subnets[subnet_id] for subnet_id in far.subnet_ids if subnet_id in subnets)
    if far.vpc_id in path.snapshot.vpcs:
        unread_ids = (subnet_id for subnet_id in far.subnet_ids if subnet_id not in subnets)
        path.add_findings(
            *(not_read_finding("Subnets", f"subnet {subnet_id}", path.direction) for subnet_id in unread_ids)
        )
    if entrance.near is not None:
        gateway = path.snapshot.transit_gateways.get(entrance.near.gateway_id)
        destination_zone = path.destination.subnet.zone if path.destination.subnet else ""
        zones = (entrance.zone, destination_zone)
        path.limit_references(references_across(gateway, entrance.near, far, zones))
    subnets_in_zone = tuple(subnet for subnet in exit_subnets if subnet.zone == entrance.zone)
    if subnets_in_zone and not far.appliance_mode:
        return subnets_in_zone
    return exit_subnets


def _follow_route_to_site(path: PacketPath, gateway_id: str, route: TransitRoute) -> None:
    """Leave AWS through the attachments of the route, which share the load."""
    attachments_by_key = path.snapshot.attachments or {}
    keys = [(gateway_id, attachment_id) for attachment_id, _, _ in route.attachments]
    path.add_findings(*(_unread_attachment_finding(path, *key) for key in keys if key not in attachments_by_key))
    attachments = tuple(attachments_by_key[key] for key in keys if key in attachments_by_key)
    for attachment in attachments:
        path.add_findings(*check_state(attachment, path.direction))
    if not attachments:
        return
    table_id = path.steps[-1].id
    site = path.destination
    backups = backup_attachments(path.snapshot, gateway_id, table_id, route, site.address)
    gateway = SiteGateway(gateway_id, attachments, backups, fails_over=route.kind != "static", table_id=table_id)
    if site.links and _leads_to_other_site(path, gateway, route):
        causes = _why_no_route(path, gateway_id, table_id)
        path.add_findings(*(cause for cause in causes if cause.code is not FindingCode.TGW_NO_ROUTE))
        path.add_findings(_misrouted_finding(path, gateway_id, route))
    else:
        path.follow_links(replace(gateway, prefix=route.cidr))


def _leads_to_other_site(path: PacketPath, gateway: SiteGateway, route: TransitRoute) -> bool:
    """Return whether a route misses the client's named links. In their outage, only a summary route does."""
    site = path.destination
    links = check_gateway_links(path.snapshot, gateway, site, path.flow.source)
    is_outage = bool(links.backups) and all(backup.is_silent for backup in links.backups)
    return links.lead_elsewhere and not (is_outage and site.prefixes[0].covers(route.cidr))


def _onward_routes(path: PacketPath, far: VpcAttachment) -> list[Route]:
    """Return the routes by which the attachment's subnets send the packet on."""
    subnets = path.snapshot.subnets
    tables = [path.snapshot.table_of(subnets[subnet_id]) for subnet_id in far.subnet_ids if subnet_id in subnets]
    choices = [choose_vpc_route(table, path.destination.address) for table in tables if table]
    return [choice.route for choice in choices if choice is not None]


def _is_forwarding_device(path: PacketPath, route: Route) -> bool:
    """Return whether a VPC route leads to a firewall endpoint, an appliance's interface or a NAT gateway.

    A NAT gateway counts only for the request, not for the reply, and not if it is a public one that the path treats as
    a dead end (`avoids`).
    """
    if route.kind is TargetKind.NAT:
        return path.direction is Direction.FORWARD and not path.avoids(route)
    return route.kind in _MIDDLEBOXES


def _why_no_route(path: PacketPath, gateway_id: str, table_id: str) -> Iterator[NetFinding]:
    """Yield findings on why a table has no route: a missing attachment, propagation, static route or link."""
    destination = path.destination
    if destination.vpc_id:
        yield _no_route_to_vpc_finding(path, gateway_id, table_id)
        return
    yield from _site_outages(path)
    possible = path.possible_gateways()
    unpropagated = {
        site: attachment
        for site in possible
        for attachment in site.attachments
        if site.gateway_id == gateway_id
        and not _propagates(path, table_id, attachment.id)
        and not has_static_routing(path.snapshot, attachment)
    }
    for site in gateways_for_fix(possible):
        if site in unpropagated:
            yield not_propagated_finding(table_id, unpropagated[site].id, path.direction)
            return
    suspect_ids = [
        attachment.resource_id
        for site, attachment in unpropagated.items()
        if possible[site].serves is Serves.UNKNOWN and not is_isolated(path.snapshot, site, path.flow.source)
    ]
    static_routes = new_routes(path, gateway_id, table_id)
    finding = no_route_finding(table_id, destination.address, static_routes, path.direction)
    if not static_routes and (cause := likely_cause(possible, suspect_ids)):
        finding = replace(finding, sentence=f"{finding.sentence} {cause}")
    yield finding


def _site_outages(path: PacketPath) -> Iterator[NetFinding]:
    """Yield what is wrong with the links that may serve a site without a route, unless its own link works."""
    if path.destination.vpc_id:
        return
    possible = path.possible_gateways()
    working = [site for site in gateways_for_fix(possible) if possible[site].usable]
    for site in working or possible:
        if len(possible) == 1 or possible[site].serves is not Serves.NO:
            yield from possible[site].combined_findings(path.direction)


def _no_route_to_vpc_finding(path: PacketPath, gateway_id: str, table_id: str) -> NetFinding:
    """Return the finding on why a table has no route to the destination's VPC.

    A VPC of a peered gateway needs a static route; a VPC of this gateway can propagate its own.
    """
    destination = path.destination
    far = path.snapshot.vpc_attachment(gateway_id, destination.vpc_id)
    if far is not None:
        if _propagates(path, table_id, far.id):
            return no_route_finding(
                table_id, destination.address, new_routes(path, gateway_id, table_id), path.direction
            )
        return not_propagated_finding(table_id, far.id, path.direction)
    peering = peering_to_destination(path, gateway_id)
    if peering is not None:
        static_routes = new_routes(path, gateway_id, table_id)
        return static_route_missing_finding(table_id, destination.address, peering, static_routes, path.direction)
    return _missing_attachment_finding(path, destination.vpc_id, gateway_id)


def _propagates(path: PacketPath, table_id: str, attachment_id: str) -> bool:
    """Return False only if the attachment is known not to propagate to the table.

    A table that the snapshot's propagations do not list has none.
    """
    if path.snapshot.propagations is None:
        return True
    propagating = path.snapshot.propagations.get(table_id, frozenset())
    return propagating is None or attachment_id in propagating


def _hidden_attachment_finding(path: PacketPath, vpc_id: str) -> NetFinding:
    return other_account_finding("the transit gateway attachment of", vpc_id, path.direction)


def _missing_attachment_finding(path: PacketPath, vpc_id: str, gateway_id: str) -> NetFinding:
    if path.snapshot.vpc_attachments is None or path.snapshot.is_incomplete("TransitGatewayVpcAttachments"):
        return not_read_finding(
            "TransitGatewayVpcAttachments", f"the attachment of {vpc_id} to {gateway_id}", path.direction
        )
    if path.snapshot.is_shared(vpc_id) or vpc_id not in path.snapshot.vpcs:
        return _hidden_attachment_finding(path, vpc_id)
    return not_attached_finding(vpc_id, gateway_id, _subnets_to_attach(path, vpc_id), path.direction)


def _subnets_to_attach(path: PacketPath, vpc_id: str) -> list[str]:
    """Return one subnet in each zone of the VPC, preferably one of the client or of the cluster."""
    prefixes = (*path.flow.source.prefixes, *path.destination.prefixes)
    subnet_ids_by_zone: dict[str, str] = {}
    for subnet in path.snapshot.subnets.values():
        has_an_end = any(cidr.overlaps(prefix) for cidr in subnet.cidrs for prefix in prefixes)
        if subnet.vpc_id == vpc_id and (has_an_end or subnet.zone not in subnet_ids_by_zone):
            subnet_ids_by_zone[subnet.zone] = subnet.id
    return sorted(subnet_ids_by_zone.values())


def _unread_attachment_finding(path: PacketPath, gateway_id: str, attachment_id: str) -> NetFinding:
    if path.snapshot.attachments is None:
        return not_read_finding("TransitGatewayAttachments", f"attachment {attachment_id}", path.direction)
    return other_account_finding(f"attachment {attachment_id} at", gateway_id, path.direction)


def _misrouted_finding(path: PacketPath, gateway_id: str, route: TransitRoute) -> NetFinding:
    destination = path.destination
    table_id = path.steps[-1].id
    names_static_vpn = any(vpn.static for vpn in (path.snapshot.vpns or {}).values() if vpn.id in destination.links)
    needs_route = destination.vpc_id or destination.client_vpn or names_static_vpn
    narrower_routes = new_routes(path, gateway_id, table_id) if needs_route else []
    return wrong_attachment_finding(
        table_id, route, destination.vpc_id or destination.name, narrower_routes, path.direction
    )
