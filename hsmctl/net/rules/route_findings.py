"""Builds the findings about VPC routes and their targets, with the AWS CLI commands that fix them.

`vpc_path.py` calls these functions while it follows a packet; `path` is that packet's path so far, with the network
snapshot and the destination. For a missing route, this module also looks for the cause, and for a peering or gateway
that a new route could use. A destination without a `vpc_id` is in an on-premises network (a "site").

Sources: VPC user guide, "Route tables", "Route priority" and "Internet gateways"; EC2 API `RouteState`; VPN user guide,
"Route tables and VPN route priority".
"""

from collections.abc import Iterator
from dataclasses import replace

from hsmctl.base.command import SAME_CLUSTER, AwsCommand, Command, LiteralAwsCommand
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Endpoint, Subnet
from hsmctl.net.rules.finding import Direction, FindingCode, FixStep, NetFinding, aws_command, make_finding
from hsmctl.net.rules.missing_data import not_read_finding
from hsmctl.net.rules.on_premises import (
    gateways_for_fix,
    likely_cause,
    not_connected_finding,
    site_gateways,
    why_no_route,
)
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.peering import Peering, check_state
from hsmctl.net.rules.route import Route, RouteChoice, RouteTable, TargetKind, choose_route
from hsmctl.net.rules.security_group import GroupReferences
from hsmctl.net.rules.served_ranges import Serves

type RouteTarget = tuple[str, str]
"""The option and the id that name a route's target in `aws ec2 create-route`."""

_PRIVATE_TARGETS = frozenset({TargetKind.PEERING, TargetKind.TRANSIT_GATEWAY, TargetKind.VPN_GATEWAY})


def check_route_state(path: PacketPath, table: RouteTable, choice: RouteChoice) -> Iterator[NetFinding]:
    """Check that a route is active, as it must be to work; EC2 does not explain its other state `filtered`."""
    if choice.route.state == "active":
        return
    direction = path.direction
    route = choice.route
    route_text = f"route {choice.cidr} -> {choice.route.target} of {table.id}"
    evidence = (table.id, str(choice.cidr), route.target)
    if route.state == "blackhole":
        sentence = f"{route_text} is a blackhole route: its target does not exist or is not ready."
        fix: str | list[FixStep] = _describe_command(table)
        target = missing_route_target(path, table.vpc_id)
        # If another connection leads to the destination's VPC, the fix routes that VPC there.
        if path.destination.vpc_id and target is not None and route.target not in target:
            fix = _add_route_fix(path, table, _missing_route_prefix(path))
        yield make_finding(FindingCode.RT_BLACKHOLE, direction, sentence, evidence=evidence, fix=fix)
    elif route.state == "filtered":
        yield make_finding(
            FindingCode.RT_FILTERED,
            direction,
            f"{route_text} is filtered.",
            evidence=evidence,
            fix=_describe_command(table),
        )
    else:
        yield not_read_finding("RouteTables", f"the state of {route_text}", direction)


def ambiguous_prefix_lists(
    table: RouteTable, cidr: Cidr, rivals: tuple[Route, Route], direction: Direction
) -> NetFinding:
    """Report that two prefix lists contain the same prefix: AWS may use either target."""
    lists = tuple(route.prefix_list for route in rivals)
    return make_finding(
        FindingCode.RT_AMBIGUOUS_PREFIX_LIST,
        direction,
        f"{' and '.join(lists)} both contain {cidr} in {table.id} with different targets: AWS may use either.",
        evidence=(table.id, *lists),
        fix=_describe_command(table),
    )


def report_shadowed_route(table: RouteTable, choice: RouteChoice, direction: Direction) -> Iterator[NetFinding]:
    """Report the route to a peering or gateway, if any, that the chosen, failing route takes precedence over."""
    if choice.runner_up is None or choice.route.kind is TargetKind.LOCAL:
        return
    cidr, route = choice.runner_up
    fix = _describe_command(table)
    if choice.route.kind is TargetKind.PEERING:  # a route to a gateway or firewall may be there to isolate
        fix = _route_command("delete-route", table.id, _route_destination_option(choice.cidr, choice.route))
    if route.kind in _PRIVATE_TARGETS:
        yield make_finding(
            FindingCode.RT_SHADOWED,
            direction,
            f"in {table.id} {choice.cidr} -> {choice.route.target} takes precedence over {cidr} -> {route.target}.",
            evidence=(table.id, str(choice.cidr), choice.route.target, str(cidr), route.target),
            fix=fix,
        )


def local_route_captures(vpc_id: str, cidr: Cidr | None, destination: Endpoint, direction: Direction) -> NetFinding:
    """Report that the local route takes all addresses of the VPC's range, although another network has them too."""
    where = f"{cidr or 'a range'} of {vpc_id}"
    fix = LiteralAwsCommand(t"ec2 create-nat-gateway help")
    evidence = [vpc_id]
    if cidr is not None:
        evidence.append(str(cidr))
    evidence.append(str(destination.address.host))
    if not destination.vpc_id:
        sentence = f"{destination} is outside AWS, but its address is also in {where}: the replies never leave the VPC."
        return make_finding(FindingCode.ONPREM_CIDR_OVERLAPS_VPC, direction, sentence, evidence=evidence, fix=fix)
    sentence = f"{destination} is also in {where}: the packets never leave that VPC."
    return make_finding(FindingCode.RT_LOCAL_CAPTURE, direction, sentence, evidence=evidence, fix=fix)


def vgw_not_attached(vgw_id: str, vpc_id: str, direction: Direction) -> NetFinding:
    """Report a virtual private gateway that is not attached to the VPC, and so does not serve it."""
    fix = aws_command("ec2", "attach-vpn-gateway", "--vpn-gateway-id", vgw_id, "--vpc-id", vpc_id)
    sentence = f"{vgw_id} is not attached to {vpc_id}."
    return make_finding(FindingCode.VGW_NOT_ATTACHED, direction, sentence, evidence=(vgw_id, vpc_id), fix=fix)


def vgw_not_a_transit(vgw_id: str, destination: Endpoint, direction: Direction) -> NetFinding:
    """Report a route to another VPC over a virtual private gateway, which only leads to on-premises networks."""
    return make_finding(
        FindingCode.VGW_NOT_A_TRANSIT,
        direction,
        f"{vgw_id} leads only to networks outside AWS, but {destination.name} is in {destination.vpc_id}.",
        evidence=(vgw_id, destination.vpc_id),
        fix=aws_command("ec2", "describe-vpn-gateways", "--vpn-gateway-ids", vgw_id),
    )


def source_dest_check(interface_id: str, direction: Direction) -> NetFinding:
    """Report an interface that drops packets for other addresses, because its source/destination check is on."""
    verb = "modify-network-interface-attribute"
    return make_finding(
        FindingCode.ENI_SRC_DST_CHECK,
        direction,
        f"{interface_id} is a route's target but drops packets for other addresses: its source/dest check is on.",
        evidence=(interface_id,),
        fix=aws_command("ec2", verb, "--network-interface-id", interface_id, "--no-source-dest-check"),
    )


def device_out_of_service(identifier: str, state: str, details: AwsCommand, direction: Direction) -> NetFinding:
    """Report a route's target whose own state keeps it from forwarding packets."""
    sentence = f"{identifier} is a route's target but forwards nothing: it is {state}."
    return make_finding(FindingCode.RT_BLACKHOLE, direction, sentence, evidence=(identifier,), fix=details)


def middlebox(identifier: str, kind: str, direction: Direction) -> NetFinding:
    """Report an appliance or a firewall on the path; no AWS API shows what it does with a packet."""
    sentence = f"the path runs through {identifier} ({kind}), whose rules are not visible."
    fix = Command("net probe", cluster=SAME_CLUSTER)
    return make_finding(FindingCode.RT_MIDDLEBOX, direction, sentence, evidence=(identifier,), fix=fix)


def tunnel_advice(path: PacketPath, to_appliance: Route, further_table_ids: set[str]) -> str:
    """Return the sentence for an alarm that is false if the appliance has a tunnel to the destination."""
    advice = f"If {to_appliance.target} has the tunnel, give {_missing_route_prefix(path)} a route of its own to it"
    if further_table_ids:
        return f"{advice}, also in {' and '.join(sorted(further_table_ids))}."
    return f"{advice}."


def routing_loop(subnet_id: str, destination: Endpoint, direction: Direction) -> NetFinding:
    """Report a packet that returns to a subnet, and so takes the same route until its hop limit ends it."""
    return make_finding(
        FindingCode.RT_LOOP,
        direction,
        f"routing loop: packets for {destination} return to {subnet_id}, whose route table sends them on again.",
        evidence=(subnet_id, str(destination.address.host)),
        fix=aws_command("ec2", "describe-route-tables", "--filters", f"Name=association.subnet-id,Values={subnet_id}"),
    )


def core_network(identifier: str, direction: Direction) -> NetFinding:
    """Report that the path runs through a Cloud WAN core network, which hsmctl does not check."""
    return make_finding(
        FindingCode.CLOUDWAN_OPAQUE,
        direction,
        f"the path runs through core network {identifier}, which hsmctl does not check.",
        evidence=(identifier,),
        fix=Command("net probe", cluster=SAME_CLUSTER),
    )


def over_the_internet(gateway_id: str, hsm: Endpoint) -> NetFinding:
    """Report that an HSM with a public address may be reached through an internet gateway."""
    sentence = f"{hsm.name} has a public address and a route to {gateway_id}, so it may be open to the internet."
    fix = Command("net probe", cluster=SAME_CLUSTER)
    return make_finding(FindingCode.RT_INTERNET, Direction.RETURN, sentence, evidence=(gateway_id,), fix=fix)


def pass_through_site(path: PacketPath, gateway_id: str) -> None:
    """Report a packet for another VPC that leaves over Direct Connect, from where it can come back."""
    sentence = f"{gateway_id} sends packets for {path.destination.vpc_id} to Direct Connect, which may forward them."
    fix = Command("net probe", cluster=SAME_CLUSTER)
    path.add_findings(
        make_finding(FindingCode.LINK_ROUTES_OPAQUE, path.direction, sentence, evidence=(gateway_id,), fix=fix)
    )
    path.limit_references(GroupReferences(ingress=False, egress=False, broken_at=gateway_id, why="leads out of AWS"))
    path.unmodelled = gateway_id


def encryption_enforced(vpc_id: str, through: str, direction: Direction) -> NetFinding:
    """Report that a VPC enforces encryption, and so only allows traffic through exempt types of gateways."""
    return make_finding(
        FindingCode.ENCRYPTION_CONTROL_ENFORCED,
        direction,
        f"{vpc_id} enforces encryption in transit and does not exempt {through}.",
        evidence=(vpc_id, through),
        fix=aws_command("ec2", "describe-vpc-encryption-controls", "--vpc-ids", vpc_id),
    )


def _route_command(verb: str, table_id: str, destination: tuple[str, str], target: tuple[str, ...] = ()) -> AwsCommand:
    return aws_command("ec2", verb, "--route-table-id", table_id, *destination, *target)


def _route_destination_option(cidr: Cidr, route: Route) -> tuple[str, str]:
    if route.prefix_list:
        return ("--destination-prefix-list-id", route.prefix_list)
    return _destination_option(cidr)


def _destination_option(cidr: Cidr) -> tuple[str, str]:
    if cidr.family == 4:
        return ("--destination-cidr-block", str(cidr))
    return ("--destination-ipv6-cidr-block", str(cidr))


def _describe_command(table: RouteTable) -> str:
    return aws_command("ec2", "describe-route-tables", "--route-table-ids", table.id)


_LINK_IS_UP = frozenset({FindingCode.VGW_PROPAGATION_OFF, FindingCode.VPN_STATIC_ROUTE_MISSING})
"""The causes of a missing route to a site that leave the link itself working. With these, adding a static route still
helps, so the finding keeps that fix."""


def missing_route(path: PacketPath, table: RouteTable, subnet: Subnet) -> Iterator[NetFinding]:
    """Report that no route matches the destination; if the snapshot shows why, that comes first."""
    cidr = _missing_route_prefix(path)
    finding = make_finding(
        FindingCode.RT_NO_ROUTE,
        path.direction,
        f"{table.id} of {subnet.id} has no route to {path.destination}.",
        evidence=(table.id, subnet.id, str(cidr)),
        fix=_add_route_fix(path, table, cidr),
    )
    return _prepend_causes(path, table, finding)


def unsuitable_target(path: PacketPath, table: RouteTable, route: Route) -> Iterator[NetFinding]:
    """Report a way to the internet, which drops private addresses, or a NAT gateway, which carries no replies."""
    cidr = _missing_route_prefix(path)
    outcome = "which cannot deliver them"
    if route.kind is TargetKind.NAT and path.direction is Direction.FORWARD:
        outcome = "and that way is blocked"
    elif route.kind is TargetKind.INTERFACE:
        outcome = "which passes them on to the internet"
    finding = make_finding(
        FindingCode.RT_TARGET_UNSUITABLE,
        path.direction,
        f"{table.id} sends packets for {path.destination} to {route.target} ({route.kind}), {outcome}:"
        f" a separate route for {cidr} is missing.",
        evidence=(table.id, route.target, str(cidr)),
        fix=_add_route_fix(path, table, cidr),
    )
    return _prepend_causes(path, table, finding)


def add_reroute_fix(path: PacketPath, subnet: Subnet, finding: NetFinding | None) -> NetFinding | None:
    """Return a finding about a connection that leads to the wrong place, with a fix added."""
    table = path.snapshot.table_of(subnet)
    if finding is None or table is None or not path.destination.vpc_id:
        return finding
    if missing_route_target(path, table.vpc_id) is None:
        return finding.with_fix_of(not_connected_finding(path.snapshot, table.vpc_id, path.destination.vpc_id))
    peering = peering_to_destination(path, table.vpc_id)
    not_active = check_state(peering, path.direction) if peering else None
    if not_active is not None:
        return finding.with_fix_of(not_active)
    fix = _add_route_fix(path, table, path.destination.prefixes[0])
    return finding.with_fix_of(make_finding(finding.code, finding.direction, "", evidence=(table.id,), fix=fix))


def _add_route_fix(path: PacketPath, table: RouteTable, cidr: Cidr) -> str | list[FixStep]:
    """Return the fix that routes `cidr` to the peering or gateway that leads to the destination.

    If the route that the packet takes now is for `cidr` or a part of it, a new route would be a duplicate or lose to
    the longer prefix, so that route is replaced instead.
    """
    target = missing_route_target(path, table.vpc_id)
    if target is None:
        return _describe_command(table)
    verb = "create-route"
    destination = _destination_option(cidr)
    choice = choose_route(table, path.destination.address)
    if choice is not None and cidr.covers(choice.cidr):
        destination = _destination_option(choice.cidr)
        if not (choice.route.propagated or choice.route.prefix_list):  # a new route of equal length beats these
            verb = "replace-route"
    return [FixStep(_route_command(verb, table.id, destination, target), creates=(table.id, *destination))]


def _prepend_causes(path: PacketPath, table: RouteTable, finding: NetFinding) -> Iterator[NetFinding]:
    """Yield the reasons why a route is missing, and then the finding itself.

    If a broken link took the route away, the finding gets that link's fix, because the route returns with the link.
    """
    causes = tuple(_why_missing(path, table))
    yield from causes
    obstacles = [cause for cause in causes if cause.blocks and cause.code not in _LINK_IS_UP]
    if obstacles:
        yield finding.with_fix_of(obstacles[0])
    elif finding.only_shows_details and not path.destination.vpc_id:
        cause = likely_cause(path.possible_gateways())
        yield replace(finding, sentence=f"{finding.sentence} {cause}".rstrip())
    else:
        yield finding


def _why_missing(path: PacketPath, table: RouteTable) -> Iterator[NetFinding]:
    """Yield the reasons, if any are evident, why the table has no route to the destination.

    For another VPC, that is a peering which is not active, or the lack of any connection. The latter is claimed only if
    all peerings and attachments are visible, which they are not if the VPC's owner was not read (`is_shared`).
    """
    snapshot = path.snapshot
    if not path.destination.vpc_id:
        yield from why_no_route(snapshot, table, path.destination, path.flow.source)
        return
    peering = peering_to_destination(path, table.vpc_id)
    connections_were_read = snapshot.peerings is not None and snapshot.vpc_attachments is not None
    if peering is not None:
        yield from filter(None, (check_state(peering, path.direction),))
    elif (
        connections_were_read and not snapshot.is_shared(table.vpc_id) and not missing_route_target(path, table.vpc_id)
    ):
        yield not_connected_finding(snapshot, table.vpc_id, path.destination.vpc_id)


def vanished_peering(path: PacketPath, vpc_id: str, peering_id: str) -> Iterator[NetFinding]:
    """Explain a blackhole route to a peering that AWS no longer lists, as happens soon after its deletion.

    The peering is not called gone for a VPC whose owner was not read (`is_shared`), because its connections may be
    hidden.
    """
    if successor := peering_to_destination(path, vpc_id):
        yield from filter(None, (check_state(successor, path.direction),))
    elif path.destination.vpc_id and not path.snapshot.is_shared(vpc_id) and not missing_route_target(path, vpc_id):
        unconnected = not_connected_finding(path.snapshot, vpc_id, path.destination.vpc_id)
        yield replace(
            unconnected,
            code=FindingCode.PCX_NOT_ACTIVE,
            sentence=f"{peering_id} no longer exists: {unconnected.sentence}",
            evidence=(peering_id,),
        )


def peering_to_destination(path: PacketPath, vpc_id: str) -> Peering | None:
    """Return the peering between this VPC and that of the destination that is active or about to be, or None."""
    peerings = (path.snapshot.peerings or {}).values()
    usable = [
        peering for peering in peerings if peering.joins(vpc_id, path.destination.vpc_id) and not peering.has_ended
    ]
    return min(usable, key=lambda peering: peering.status != "active", default=None)


def missing_route_target(path: PacketPath, vpc_id: str) -> RouteTarget | None:
    """Return what connects this VPC with the destination, as the target of the missing route, or None.

    For a site, that is the gateway that serves it. For another VPC, it is a peering, or else a transit gateway that
    both are attached to, or else one that is peered with the destination's.
    """
    snapshot = path.snapshot
    destination_vpc_id = path.destination.vpc_id
    if not destination_vpc_id:
        return _site_gateway_target(path, vpc_id)
    peering = peering_to_destination(path, vpc_id)
    if peering is not None:
        return ("--vpc-peering-connection-id", peering.id)
    for gateway_id, first_hop in snapshot.transit_gateways_from(vpc_id).items():
        if snapshot.vpc_attachment(gateway_id, destination_vpc_id):
            return ("--transit-gateway-id", first_hop)
    return None


def _site_gateway_target(path: PacketPath, vpc_id: str) -> RouteTarget | None:
    """Return the VPC's gateway towards the site as a route target; None if there is none, or several may be it."""
    possible = path.possible_gateways()
    first_hops = path.snapshot.transit_gateways_from(vpc_id)
    targets = set()
    if all(links.serves is Serves.NO for links in possible.values()):
        return None
    for site in gateways_for_fix(possible) or site_gateways(path.snapshot, path.flow.source.vpc_id):
        if site.gateway_id in first_hops:
            targets.add(("--transit-gateway-id", first_hops[site.gateway_id]))
        elif site in site_gateways(path.snapshot, vpc_id):
            targets.add(("--gateway-id", site.gateway_id))
    return targets.pop() if len(targets) == 1 else None


def _missing_route_prefix(path: PacketPath) -> Cidr:
    """Return the prefix for which a route should be added.

    It is the CIDR block of the destination's VPC that contains the address. If no such block is known, it is
    `prefixes[0]`: the range or subnet that the destination represents, or else its single address.
    """
    destination = path.destination
    return path.snapshot.vpc_cidr_at(destination.vpc_id, destination.address) or destination.prefixes[0]
