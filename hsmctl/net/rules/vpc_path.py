"""Follows a packet through VPCs: out of a subnet, along the chosen routes, into the destination's subnet.

`explain.py` calls the public functions for the request and the reply between a client and an HSM. They walk through a
snapshot of the AWS network configuration and return a `PacketPath`: the hops, such as ACL, route table, peering, ACL.
After a problem the walk continues to the destination, so that all problems are found.

The private functions extend `path` in place. Where AWS has several alternatives, such as NAT addresses, `path.choose`
takes the one with the index `flow.way`, and the caller repeats the walk for the others.

Connections to other VPCs and to sites have their own modules: `peering`, `transit_path`, `on_premises`.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.acl import ephemeral_ports
from hsmctl.net.rules.endpoint import Interface, Subnet
from hsmctl.net.rules.finding import (
    OUTAGES,
    Direction,
    FindingCode,
    HopKind,
    Invisible,
    NetFinding,
    aws_command,
    verdict_of,
)
from hsmctl.net.rules.fix_trial import withhold_fix
from hsmctl.net.rules.interface_roles import InterfaceRole
from hsmctl.net.rules.middleboxes import NatGateway, source_rewritten_finding, unknown_regional_source_finding
from hsmctl.net.rules.missing_data import not_read_finding, other_account_finding
from hsmctl.net.rules.on_premises import SiteGateway, gateways_for_fix
from hsmctl.net.rules.packet_path import PacketFlow, PacketPath
from hsmctl.net.rules.peering import check_far_end, check_state, references_across
from hsmctl.net.rules.route import Route, TargetKind, choose_route, private_target, unread_lists
from hsmctl.net.rules.route_findings import (
    add_reroute_fix,
    ambiguous_prefix_lists,
    check_route_state,
    core_network,
    device_out_of_service,
    encryption_enforced,
    local_route_captures,
    middlebox,
    missing_route,
    missing_route_target,
    over_the_internet,
    pass_through_site,
    peering_to_destination,
    report_shadowed_route,
    routing_loop,
    source_dest_check,
    tunnel_advice,
    unsuitable_target,
    vanished_peering,
    vgw_not_a_transit,
    vgw_not_attached,
)
from hsmctl.net.rules.security_group import GroupReferences
from hsmctl.net.rules.served_ranges import Serves
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_path import enter_from_hidden_network, enter_from_site, enter_from_subnet
from hsmctl.net.rules.tunnels import (
    TunnelVerdict,
    far_end_of_tunnel,
    has_lost_way_back,
    is_nat_instance,
    judge_tunnel,
    tables_to_gateways,
)


def follow_from_subnet(snapshot: Snapshot, flow: PacketFlow) -> PacketPath:
    """Return the path of a packet that starts in a subnet."""
    path = PacketPath(snapshot, flow)
    _leave_subnet(path, flow.source.subnet)
    return path


def follow_reply(forward: PacketPath) -> PacketPath:
    """Return the path of the HSM's reply to the request `forward`.

    The reply goes to the source address that the HSM sees, which is that of the last NAT gateway if there is one.
    `earlier_senders` has the sources that NAT gateways replaced, the client first, so the reply is passed on to each in
    reverse order.
    """
    request = forward.flow
    flow = PacketFlow(Direction.RETURN, source=request.destination, destination=request.source, way=request.way)
    if forward.has_unknown_source:
        return PacketPath(forward.snapshot, flow)
    path = follow_from_subnet(forward.snapshot, flow)
    for sender in reversed(forward.earlier_senders):
        gateway = path.destination
        path.add_hop(HopKind.APPLIANCE, gateway.name, via=True)
        path.redirect(sender)
        _leave_subnet(path, gateway.subnet)
    return path


def _leave_subnet(path: PacketPath, start: Subnet | None) -> None:
    """Send the packet out of a subnet; within one subnet, routes and ACLs do not apply."""
    end = path.destination.subnet
    if start is not None and not (end is not None and start.id == end.id):
        path.cross_subnet_border((start,), egress=True)
        _follow_table(path, start)


def follow_from_site(snapshot: Snapshot, flow: PacketFlow, reply: PacketPath) -> PacketPath:
    """Return the path of a request from an on-premises network.

    It comes in through the gateway by which `reply` leaves AWS. If the reply reaches none, every gateway that may
    serve the site is tried, and the best path is returned. The routes of an attachment with NAT rule no site out.
    """
    if reply.site_gateway:
        return _follow_site_gateway(snapshot, flow, reply.site_gateway)
    possible = reply.possible_gateways()
    gateways = [
        gateway
        for gateway, links in possible.items()
        if links.serves is not Serves.NO or any(attachment.translates for attachment in gateway.attachments)
    ]
    if not gateways:
        return _path_without_gateway(snapshot, flow, reply)
    paths = [_follow_site_gateway(snapshot, flow, gateway) for gateway in gateways]
    best = min(paths, key=_rank_way_in)
    if best.site_gateway not in gateways_for_fix(possible):
        for step in best.steps:
            step.findings = [
                withhold_fix(finding, "the client may be behind another link") for finding in step.findings
            ]
    for advice in reply.tunnel_advice.values():  # a request through the appliance's tunnel would pass no such gateway
        best.tunnel_advice |= {finding.sentence: advice for finding in best.findings if finding.blocks}
    return best


def _rank_way_in(path: PacketPath) -> tuple[int, int, int]:
    """Rank a request's path, lowest first: a link that is only down is likelier the client's than an isolated one."""
    obstacles = [finding.code for finding in path.findings if finding.blocks]
    return sum(code not in OUTAGES for code in obstacles), verdict_of(path.findings).rank, len(obstacles)


def follow_from_hidden_vpc(snapshot: Snapshot, flow: PacketFlow, reply: PacketPath) -> PacketPath:
    """Return the path of a request from a VPC that no readable account can see.

    Its route tables are unknown, so the request is assumed to use the connections of `reply` in reverse.
    """
    path = PacketPath(snapshot, flow)
    path.limit_references(reply.references)
    gateway_ids = [step.id for step in reply.steps if step.kind is HopKind.TRANSIT_GATEWAY]
    if gateway_ids:
        _continue_after_transit_gateway(path, enter_from_hidden_network(path, gateway_ids))
        return path
    for step in reversed(reply.steps):
        if step.kind is HopKind.PEERING:
            path.add_hop(step.kind, step.id, via=True)
            path.add_findings(other_account_finding("VPC", flow.source.vpc_id, path.direction))
    _enter_destination_subnet(path)
    return path


def _path_without_gateway(snapshot: Snapshot, flow: PacketFlow, reply: PacketPath) -> PacketPath:
    """Return the path of a request for which no known gateway leads into the VPC.

    To say why, it takes over those findings of the reply that concern requests too (`Direction.BOTH`).
    """
    path = PacketPath(snapshot, flow)
    if reply.unmodelled:
        path.add_hop(HopKind.APPLIANCE, reply.unmodelled)
        path.add_findings(*(finding for finding in reply.findings if reply.unmodelled in finding.evidence))
        if appliance := snapshot.interface_named(reply.unmodelled):
            _leave_appliance(path, appliance)
            return path
    else:
        path.add_hop(HopKind.VPN_GATEWAY, flow.destination.vpc_id)
        path.add_findings(*(finding for finding in reply.findings if finding.direction is Direction.BOTH))
    _enter_destination_subnet(path)
    return path


def _follow_site_gateway(snapshot: Snapshot, flow: PacketFlow, gateway: SiteGateway) -> PacketPath:
    """Return the path of a request from a site through one gateway.

    `follow_links` adds the gateway's VPN or Direct Connect links as hops. A gateway with `attachments` is a transit
    gateway, and any other is a virtual private gateway.
    """
    path = PacketPath(snapshot, flow)
    path.follow_links(gateway)
    if gateway.attachments:
        _continue_after_transit_gateway(path, enter_from_site(path, gateway))
    else:
        path.add_hop(HopKind.VPN_GATEWAY, gateway.gateway_id, via=True)
        _enter_from_vpn_gateway(path, gateway.gateway_id)
    return path


def _enter_from_vpn_gateway(path: PacketPath, gateway_id: str) -> None:
    """Enter the VPC, through an appliance if the gateway has a route table (VPC guide, "Gateway route tables")."""
    gateway_table = path.snapshot.tables.get(gateway_id)
    if gateway_table is None:
        _enter_destination_subnet(path)
        return
    choice = choose_route(gateway_table, path.destination.address)
    if choice is None or choice.route.kind is TargetKind.LOCAL or path.destination.subnet is None:
        _enter_destination_subnet(path)
        return
    path.add_hop(HopKind.ROUTE_TABLE, gateway_table.id, choice.route.target)
    path.add_findings(*check_route_state(path, gateway_table, choice))
    _FOLLOW[choice.route.kind](path, path.destination.subnet, choice.route)


def _follow_table(path: PacketPath, subnet: Subnet) -> None:
    """Send the packet where the subnet's route table says; in a subnet it has already left, it is in a loop.

    The route is not followed if it is uncertain: a prefix list that was not read could hold a better one, or another
    prefix list has an equally good route (the `rival`). If the path turns out to be blocked, a route that the chosen
    one overrides is reported at this table's hop.
    """
    table = path.snapshot.table_of(subnet)
    if subnet.id in path.left_subnets:
        path.add_findings(routing_loop(subnet.id, path.destination, path.direction))
        _enter_destination_subnet(path)
        return
    path.left_subnets.add(subnet.id)
    if table is None:
        path.add_hop(HopKind.ROUTE_TABLE, "route table")
        path.add_findings(not_read_finding("RouteTables", f"the route table of {subnet.id}", path.direction))
        _enter_destination_subnet(path)
        return
    choice = choose_route(table, path.destination.address)
    leads_to = choice.route.target if choice else ""
    path.add_hop(HopKind.ROUTE_TABLE, table.id, leads_to)
    table_step = path.steps[-1]
    uncertainties = [
        not_read_finding("PrefixLists", f"prefix list {name}", path.direction) for name in unread_lists(table)
    ]
    if choice is not None and choice.rival is not None:
        uncertainties.append(ambiguous_prefix_lists(table, choice.cidr, (choice.route, choice.rival), path.direction))
    if uncertainties or choice is None:
        path.add_findings(*(uncertainties or missing_route(path, table, subnet)))
        _enter_destination_subnet(path)
        return
    path.add_findings(*check_route_state(path, table, choice))
    _FOLLOW[choice.route.kind](path, subnet, choice.route)
    if path.blocked:
        table_step.findings.extend(report_shadowed_route(table, choice, path.direction))


def _enter_destination_subnet(path: PacketPath) -> None:
    """Enter the destination's subnet, even if the packet would not get this far."""
    if path.destination.subnet is not None:
        path.cross_subnet_border((path.destination.subnet,), egress=False)
    elif path.destination.vpc_id:
        path.add_findings(other_account_finding("VPC", path.destination.vpc_id, path.direction))


def _continue_after_transit_gateway(path: PacketPath, subnets: tuple[Subnet, ...]) -> None:
    """Come out of a transit gateway in one of these subnets, whose route tables forward the packet.

    In the destination's own subnet no ACL is checked (transit gateway guide, "How network ACLs work").

    `subnets` is empty if the packet could not be followed through the gateway, or has left AWS.
    """
    forwarding_subnets = [subnet for subnet in subnets if not _is_local(path, subnet)]
    if forwarding_subnets:
        subnet = path.choose(forwarding_subnets)
        path.cross_subnet_border((subnet,), egress=True)
        _follow_table(path, subnet)
        return
    if path.destination.subnet not in subnets:
        if subnets:
            path.cross_subnet_border(subnets, egress=True)
        _enter_destination_subnet(path)


def _is_local(path: PacketPath, subnet: Subnet) -> bool:
    """Return whether the subnet's route table certainly delivers the packet within the destination's VPC."""
    table = path.snapshot.table_of(subnet)
    if table is None or any(unread_lists(table)):
        return False
    choice = choose_route(table, path.destination.address)
    if choice is None:
        return False
    return choice.route.kind is TargetKind.LOCAL and subnet.vpc_id == path.destination.vpc_id


def _deliver_locally(path: PacketPath, subnet: Subnet, _route: Route) -> None:
    """Follow a `local` route. If the destination is outside this VPC, report that the route captures its address."""
    if path.destination.vpc_id != subnet.vpc_id:
        cidr = path.snapshot.vpc_cidr_at(subnet.vpc_id, path.destination.address)
        path.add_findings(local_route_captures(subnet.vpc_id, cidr, path.destination, path.direction))
    _enter_destination_subnet(path)


def _follow_peering(path: PacketPath, subnet: Subnet, route: Route) -> None:
    """Follow a route to a VPC peering, and check its state, its other side and the VPC's encryption control.

    If the peering has ended and a new one to the destination exists, that one is checked instead. One that AWS does not
    list was deleted if the route is a blackhole route; otherwise it belongs to another account.
    """
    path.add_hop(HopKind.PEERING, route.target, via=True)
    peering = (path.snapshot.peerings or {}).get(route.target)
    path.steps[-1].is_gone = route.state == "blackhole" and (peering is None or peering.has_ended)
    if path.snapshot.peerings is None:
        path.add_findings(not_read_finding("VpcPeeringConnections", f"peering {route.target}", path.direction))
    elif peering is not None:
        if peering.has_ended:
            peering = peering_to_destination(path, subnet.vpc_id) or peering
        path.add_findings(check_state(peering, path.direction))
        path.add_findings(
            add_reroute_fix(path, subnet, check_far_end(peering, subnet.vpc_id, path.destination, path.direction))
        )
        path.add_findings(*_check_encryption(path, subnet.vpc_id, "VpcPeering"))
        path.limit_references(references_across(peering))
    elif route.state != "blackhole":
        path.add_findings(other_account_finding("peering", route.target, path.direction))
    else:
        path.add_findings(*vanished_peering(path, subnet.vpc_id, route.target))
    _enter_destination_subnet(path)


def _follow_transit_gateway(path: PacketPath, subnet: Subnet, route: Route) -> None:
    _continue_after_transit_gateway(path, enter_from_subnet(path, subnet, route))


def _follow_vpn_gateway(path: PacketPath, subnet: Subnet, route: Route) -> None:
    """Follow a route to a virtual private gateway, which leads only to sites.

    Only Direct Connect may lead on to another VPC; otherwise the fix suggests the right connection.
    """
    path.add_hop(HopKind.VPN_GATEWAY, route.target, via=True)
    gateway = (path.snapshot.vpn_gateways or {}).get(route.target)
    if path.snapshot.vpn_gateways is None:
        path.add_findings(not_read_finding("VpnGateways", f"the attachment of {route.target}", path.direction))
    elif gateway is None and route.state != "blackhole":
        # EC2 marks a route as blackhole when its gateway is detached, so this one exists and is hidden.
        path.add_findings(other_account_finding("virtual private gateway", route.target, path.direction))
        _enter_destination_subnet(path)
        return
    elif gateway is None or gateway.vpc_id != subnet.vpc_id:
        path.add_findings(vgw_not_attached(route.target, subnet.vpc_id, path.direction))
    if path.destination.vpc_id and _may_cross_direct_connect(path, subnet.vpc_id):
        pass_through_site(path, route.target)
        _enter_destination_subnet(path)
    elif path.destination.vpc_id:
        path.add_findings(
            add_reroute_fix(path, subnet, vgw_not_a_transit(route.target, path.destination, path.direction))
        )
        _enter_destination_subnet(path)
    else:
        path.add_findings(*_check_encryption(path, subnet.vpc_id, "VirtualPrivateGateway"))
        prefix = max((cidr for cidr in route.cidrs if cidr.holds(path.destination.address)), default=None)
        path.follow_links(SiteGateway(route.target, prefix=prefix))


def _may_cross_direct_connect(path: PacketPath, vpc_id: str) -> bool:
    """Return whether the VPC has Direct Connect, and the destination's VPC has it too or no other connection."""
    snapshot = path.snapshot
    gateway_ids = {association.associated_id for association in snapshot.dx_associations or ()}
    gateway_ids |= {interface.vgw_id for interface in snapshot.virtual_interfaces or ()}
    gateways = (snapshot.vpn_gateways or {}).values()
    vpc_ids = {gateway.vpc_id for gateway in gateways if gateway.id in gateway_ids or snapshot.dx_associations is None}
    return vpc_id in vpc_ids and (path.destination.vpc_id in vpc_ids or not missing_route_target(path, vpc_id))


def _follow_appliance(path: PacketPath, subnet: Subnet, route: Route) -> None:
    """Follow a route to an appliance, and note what is blocked only if the appliance has no tunnel."""
    tunnel = judge_tunnel(path, subnet.vpc_id, route)
    earlier_findings = set(path.findings)
    if tunnel is not TunnelVerdict.POSSIBLE and is_nat_instance(path, subnet.vpc_id, route):
        _report_unsuitable_target(path, subnet, route)
    else:
        _pass_appliance(path, subnet, route, may_have_tunnel=tunnel is TunnelVerdict.POSSIBLE)
    if tunnel is TunnelVerdict.NEEDS_OWN_ROUTE:
        advice = tunnel_advice(path, route, tables_to_gateways(path, route))
        for finding in set(path.findings) - earlier_findings:
            if finding.blocks and route.target not in finding.evidence[:1]:  # the appliance's own faults stay
                path.tunnel_advice[finding.sentence] = advice


def _pass_appliance(path: PacketPath, subnet: Subnet, route: Route, *, may_have_tunnel: bool) -> None:
    """Follow a packet into an appliance, and on from its subnet, unless it may leave through a tunnel."""
    interface = path.snapshot.interface_named(route.target)
    appliance_subnet = path.snapshot.subnets.get(interface.subnet_id) if interface else None
    if appliance_subnet is not None and appliance_subnet.id not in path.left_subnets:
        path.cross_subnet_border((appliance_subnet,), egress=False)
    path.add_hop(HopKind.APPLIANCE, _appliance_id(path.snapshot, interface) if interface else route.target, via=True)
    if may_have_tunnel and not path.destination.vpc_id:
        path.unmodelled = path.steps[-1].id
    if interface is not None:
        path.add_findings(*_check_appliance(path, interface))
        path.pass_groups(interface, egress=False)
    _pass_unknown_device(path, route)
    if interface is None or appliance_subnet is None:
        if route.kind is TargetKind.INTERFACE:
            path.add_findings(_unread_device_finding(path, "NetworkInterfaces", subnet, route))
        _enter_destination_subnet(path)
    elif may_have_tunnel and (far_end := far_end_of_tunnel(path)):
        path.add_hop(HopKind.APPLIANCE, _appliance_id(path.snapshot, far_end), via=True)
        _pass_unknown_device(path, route)
        _leave_appliance(path, far_end)
    elif may_have_tunnel and has_lost_way_back(path):
        _enter_destination_subnet(path)
    elif not path.unmodelled:
        _leave_appliance(path, interface)


def _appliance_id(snapshot: Snapshot, interface: Interface) -> str:
    """Return a name that is the same for request and reply, which may enter through different interfaces."""
    return interface.instance_id if len(snapshot.interfaces_beside(interface)) > 1 else interface.id


def _check_appliance(path: PacketPath, interface: Interface) -> Iterator[NetFinding]:
    """Yield what keeps an interface from forwarding, whatever its rules."""
    instance = (path.snapshot.instances or {}).get(interface.instance_id)
    details = aws_command("ec2", "describe-network-interfaces", "--network-interface-ids", interface.id)
    if interface.role is InterfaceRole.DETACHED:
        yield device_out_of_service(interface.id, "detached", details, path.direction)
    elif instance is not None and instance.state not in ("", "running"):
        yield device_out_of_service(instance.id, instance.state, details, path.direction)
    if interface.source_dest_check:
        yield source_dest_check(interface.id, path.direction)


def _leave_appliance(path: PacketPath, interface: Interface) -> None:
    """Go on through the best of an appliance's interfaces, because only its own rules say which it uses."""
    arms = [arm for arm in path.snapshot.interfaces_beside(interface) if arm.subnet_id in path.snapshot.subnets]
    if len(arms) > 1:
        arms.sort(key=lambda arm: _rank_arm(path, arm))
    if arms:
        _leave_arm(path, arms[0])


def _leave_arm(path: PacketPath, arm: Interface) -> None:
    path.add_findings(*(finding for finding in _check_appliance(path, arm) if finding not in path.steps[-1].findings))
    path.pass_groups(arm, egress=True)
    _leave_subnet(path, path.snapshot.subnets[arm.subnet_id])


def _rank_arm(path: PacketPath, arm: Interface) -> tuple[int, bool, int]:
    """Rank the way out through an interface, lowest first. One that leads back to the appliance is hardly meant."""
    rest = path.branch()
    _leave_arm(rest, arm)
    ports = (PORTS[0], PORTS[0]) if path.direction is Direction.FORWARD else ephemeral_ports("linux")
    findings = (finding for _, of_hop in rest.hops_for_ports(ports) for finding in of_hop)
    faults = [finding for finding in findings if finding.decides and not finding.invisible]
    return verdict_of(faults).rank, any(fault.code is FindingCode.RT_LOOP for fault in faults), len(faults)


def _follow_firewall(path: PacketPath, subnet: Subnet, route: Route) -> None:
    """Follow a packet through a firewall: it goes on, unchanged, from the subnet of the endpoint."""
    endpoint = path.snapshot.firewall_endpoints.get(route.target)
    endpoint_subnet = path.snapshot.subnets.get(endpoint.subnet_id) if endpoint else None
    if endpoint_subnet is not None:
        path.cross_subnet_border((endpoint_subnet,), egress=False)
    path.add_hop(HopKind.APPLIANCE, route.target, via=True)
    if endpoint is not None and not endpoint.is_usable:
        details = aws_command("ec2", "describe-vpc-endpoints", "--vpc-endpoint-ids", endpoint.id)
        path.add_findings(device_out_of_service(endpoint.id, endpoint.state, details, path.direction))
    _pass_unknown_device(path, route)
    if endpoint_subnet is None:
        path.add_findings(_unread_device_finding(path, "VpcEndpoints", subnet, route))
        _enter_destination_subnet(path)
    else:
        _leave_subnet(path, endpoint_subnet)


def _follow_nat_gateway(path: PacketPath, subnet: Subnet, route: Route) -> None:
    """Follow a packet through a NAT gateway, which becomes its sender.

    If its subnet or address is unknown, the path ends here, because later rules depend on the source address.
    `public_nat_step` records where the first public gateway is, so that `explain.py` can tell which problems lie behind
    it.
    """
    gateway = path.snapshot.nat_gateways.get(route.target)
    if path.direction is Direction.RETURN or path.family == 6 or path.avoids(route):
        _report_unsuitable_target(path, subnet, route)
        return
    gateway_subnet = path.snapshot.subnets.get(gateway.subnet_id) if gateway else None
    path.limit_references(
        GroupReferences(ingress=False, egress=False, broken_at=route.target, why="hides the source address")
    )
    if gateway is None or gateway_subnet is None or not gateway.addresses:
        path.add_hop(HopKind.APPLIANCE, route.target, via=True)
        if gateway is not None and gateway.is_regional:
            path.add_findings(_regional_nat_finding(path, gateway))
        else:
            path.add_findings(_unread_device_finding(path, "NatGateways", subnet, route))
        path.has_unknown_source = True
        return
    if gateway.public and path.public_nat_step is None:
        path.public_nat_step = len(path.steps)
    path.cross_subnet_border((gateway_subnet,), egress=False)
    path.add_hop(HopKind.APPLIANCE, gateway.id, via=True)
    path.add_findings(source_rewritten_finding(gateway, path.flow.source))
    path.replace_sender(gateway.sender(path.choose(gateway.addresses), gateway_subnet))
    _leave_subnet(path, gateway_subnet)


def _regional_nat_finding(path: PacketPath, gateway: NatGateway) -> NetFinding:
    """Return why the path is unknown behind a regional NAT gateway.

    Either the gateway's own route table or a prefix list in it was not read, or the source address is unknown.
    """
    table = path.snapshot.tables.get(gateway.id)
    if table is None:
        return not_read_finding("RouteTables", f"the route table of {gateway.id}", path.direction)
    list_id = next(unread_lists(table), "")
    if list_id:
        return not_read_finding("PrefixLists", f"prefix list {list_id}", path.direction)
    return unknown_regional_source_finding(gateway, private_target(table, path.destination.address))


def _unread_device_finding(path: PacketPath, section: str, subnet: Subnet, route: Route) -> NetFinding:
    """Report a NAT gateway, endpoint or appliance that was not read; in a shared VPC only the owner sees them."""
    if path.snapshot.is_shared(subnet.vpc_id):
        return other_account_finding(route.kind, route.target, path.direction)
    return not_read_finding(section, f"the subnet and address of {route.target}", path.direction)


def _pass_unknown_device(path: PacketPath, route: Route) -> None:
    """Pass a device whose rules are unknown.

    An appliance or a firewall hides the sender, so security group rules that name a group stop matching. That is not
    assumed for a route target of an unknown kind.
    """
    identifier = path.steps[-1].id
    kind = "appliance" if route.kind is TargetKind.INTERFACE else route.kind
    finding = middlebox(identifier, kind, path.direction)
    if route.kind is TargetKind.OTHER:
        path.add_findings(finding)
        return
    path.add_findings(replace(finding, invisible=Invisible.FIREWALL))
    path.limit_references(
        GroupReferences(ingress=False, egress=False, broken_at=identifier, why="hides the source address")
    )


def _follow_core_network(path: PacketPath, _subnet: Subnet, route: Route) -> None:
    path.add_findings(core_network(route.target, path.direction))
    path.unmodelled = route.target
    _enter_destination_subnet(path)


def _follow_internet_gateway(path: PacketPath, subnet: Subnet, route: Route) -> None:
    """Follow a route to the internet, which can deliver only between two public addresses."""
    sender = path.flow.source
    has_public_ipv4 = sender.interface is not None and sender.interface.has_public_address
    is_public = has_public_ipv4 if path.family == 4 else not sender.address.is_private
    is_on_internet = not path.destination.vpc_id and not path.destination.address.is_private
    if route.target.startswith("igw-") and is_public and is_on_internet:
        path.add_findings(over_the_internet(route.target, sender))
        path.unmodelled = route.target
    else:
        _report_unsuitable_target(path, subnet, route)


def _report_unsuitable_target(path: PacketPath, _subnet: Subnet, route: Route) -> None:
    """Report a route whose target cannot deliver the packet, such as an internet gateway.

    The last hop of `path` must be the route table that has the route.
    """
    table = next(table for table in path.snapshot.tables.values() if table.id == path.steps[-1].id)
    path.add_findings(*unsuitable_target(path, table, route))
    _enter_destination_subnet(path)


_FOLLOW: dict[TargetKind, Callable[[PacketPath, Subnet, Route], None]] = {
    TargetKind.LOCAL: _deliver_locally,
    TargetKind.PEERING: _follow_peering,
    TargetKind.TRANSIT_GATEWAY: _follow_transit_gateway,
    TargetKind.VPN_GATEWAY: _follow_vpn_gateway,
    TargetKind.INTERFACE: _follow_appliance,
    TargetKind.NAT: _follow_nat_gateway,
    TargetKind.ENDPOINT: _follow_firewall,
    TargetKind.OTHER: _follow_appliance,
    TargetKind.CORE_NETWORK: _follow_core_network,
    TargetKind.INTERNET: _follow_internet_gateway,
}


def _check_encryption(path: PacketPath, vpc_id: str, kind: str) -> Iterator[NetFinding]:
    """Yield a finding if the VPC enforces encryption in transit, and does not exempt this connection.

    Args:
        kind: The type of the connection as `vpc.exempt` names it, such as `VpcPeering`.
    """
    vpc = path.snapshot.vpcs.get(vpc_id)
    if vpc is not None and vpc.enforces_encryption and kind not in vpc.exempt:
        yield encryption_enforced(vpc_id, path.steps[-1].id, path.direction)
