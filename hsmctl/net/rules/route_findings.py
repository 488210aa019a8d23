"""Findings about VPC route tables.

Sources: VPC user guide, "Route tables", "Route priority" and "Internet gateways"; EC2 API `RouteState`; VPN user
guide, "Route tables and VPN route priority".
"""

from __future__ import annotations

from collections.abc import Iterator

from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Endpoint, Subnet
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, aws_command, make_finding
from hsmctl.net.rules.missing_data import not_read
from hsmctl.net.rules.on_premises import no_candidate_path, site_gateways, why_no_route
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.route import Route, RouteChoice, RouteTable, TargetKind
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import PEERINGS

RouteTarget = tuple[str, str]
"""The option and the id that name a route's target in `aws ec2 create-route`."""

_PRIVATE_TARGETS = frozenset({TargetKind.PEERING, TargetKind.TRANSIT_GATEWAY, TargetKind.VPN_GATEWAY})


def check_route_state(table: RouteTable, choice: RouteChoice, direction: Direction) -> Iterator[NetFinding]:
    """A route works only while it is active; EC2 does not explain its other state `filtered`."""
    if choice.route.state == "active":
        return
    route = choice.route
    route_text = f"route {choice.cidr} -> {choice.route.target} of {table.id}"
    evidence = (table.id, str(choice.cidr), route.target)
    if route.state == "blackhole":
        sentence = f"{route_text} is a blackhole route: its target does not exist or is not ready."
        yield make_finding(
            FindingCode.RT_BLACKHOLE, direction, sentence, evidence=evidence, fix=_describe_command(table)
        )
    elif route.state == "filtered":
        yield make_finding(
            FindingCode.RT_FILTERED,
            direction,
            f"{route_text} is filtered.",
            evidence=evidence,
            fix=_describe_command(table),
        )
    else:
        yield not_read("RouteTables", f"the state of {route_text}", direction)


def ambiguous_prefix_lists(
    table: RouteTable, cidr: Cidr, rivals: tuple[Route, Route], direction: Direction
) -> NetFinding:
    """Two prefix lists contain the same prefix: AWS may use either target."""
    lists = tuple(route.prefix_list for route in rivals)
    return make_finding(
        FindingCode.RT_AMBIGUOUS_PREFIX_LIST,
        direction,
        f"{' and '.join(lists)} both contain {cidr} in {table.id} with different targets: AWS may use either.",
        evidence=(table.id, *lists),
        fix=_describe_command(table),
    )


def shadowed(table: RouteTable, choice: RouteChoice, direction: Direction) -> Iterator[NetFinding]:
    """If the chosen route fails: the private route that it takes precedence over, if there is one."""
    if choice.runner_up is None or choice.route.kind is TargetKind.LOCAL:
        return
    cidr, route = choice.runner_up
    if route.kind in _PRIVATE_TARGETS:
        yield make_finding(
            FindingCode.RT_SHADOWED,
            direction,
            f"in {table.id} {choice.cidr} -> {choice.route.target} takes precedence over {cidr} -> {route.target}.",
            evidence=(table.id, str(choice.cidr), choice.route.target, str(cidr), route.target),
            fix=_delete_command(table, choice.cidr, choice.route),
        )


def no_route(
    table: RouteTable, subnet_id: str, destination: Endpoint, cidr: Cidr, target: RouteTarget, direction: Direction
) -> NetFinding:
    """A packet without a matching route is dropped."""
    return make_finding(
        FindingCode.RT_NO_ROUTE,
        direction,
        f"{table.id} of {subnet_id} has no route to {destination}.",
        evidence=(table.id, subnet_id, str(cidr)),
        fix=_create_command(table.id, cidr, target),
    )


def unsuitable_target(
    table_id: str, route: Route, destination: Endpoint, cidr: Cidr, target: RouteTarget, direction: Direction
) -> NetFinding:
    """Internet, carrier and local gateways drop packets for private addresses; NAT gateways carry no replies."""
    return make_finding(
        FindingCode.RT_TARGET_UNSUITABLE,
        direction,
        f"{table_id} sends packets for {destination} to {route.target} ({route.kind}), which cannot deliver them:"
        f" a separate route for {cidr} is missing.",
        evidence=(table_id, route.target, str(cidr)),
        fix=_create_command(table_id, cidr, target),
    )


def local_route_captures(vpc_id: str, cidr: Cidr | None, destination: Endpoint, direction: Direction) -> NetFinding:
    """The local route matches all addresses of the VPC's own range, even if another network has them too."""
    where = f"{cidr or 'a range'} of {vpc_id}"
    fix = aws_command("ec2", "create-nat-gateway", "help")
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
    """A virtual private gateway serves only the VPC it is attached to."""
    fix = aws_command("ec2", "attach-vpn-gateway", "--vpn-gateway-id", vgw_id, "--vpc-id", vpc_id)
    sentence = f"{vgw_id} is not attached to {vpc_id}."
    return make_finding(FindingCode.VGW_NOT_ATTACHED, direction, sentence, evidence=(vgw_id, vpc_id), fix=fix)


def vgw_not_a_transit(vgw_id: str, near_vpc: str, destination: Endpoint, direction: Direction) -> NetFinding:
    """A virtual private gateway connects its VPC to on-premises networks, not to other VPCs."""
    return make_finding(
        FindingCode.VGW_NOT_A_TRANSIT,
        direction,
        f"{vgw_id} leads only to networks outside AWS, but {destination.name} is in {destination.vpc_id}.",
        evidence=(vgw_id, destination.vpc_id),
        fix=aws_command(
            "ec2", "create-vpc-peering-connection", "--vpc-id", near_vpc, "--peer-vpc-id", destination.vpc_id
        ),
    )


def source_dest_check(interface_id: str, direction: Direction) -> NetFinding:
    """An interface drops packets for other addresses while its source/destination check is on."""
    verb = "modify-network-interface-attribute"
    return make_finding(
        FindingCode.ENI_SRC_DST_CHECK,
        direction,
        f"{interface_id} is a route's target but drops packets for other addresses: its source/dest check is on.",
        evidence=(interface_id,),
        fix=aws_command("ec2", verb, "--network-interface-id", interface_id, "--no-source-dest-check"),
    )


def middlebox(identifier: str, kind: TargetKind, direction: Direction) -> NetFinding:
    """No AWS API shows what an appliance, firewall endpoint or NAT gateway does with a packet."""
    sentence = f"the path runs through {identifier} ({kind}), whose rules are not visible."
    fix = "hsmctl net probe"
    return make_finding(FindingCode.RT_MIDDLEBOX, direction, sentence, evidence=(identifier,), fix=fix)


def routing_loop(subnet_id: str, destination: Endpoint, direction: Direction) -> NetFinding:
    """A packet that returns to a subnet takes the same route again, until its hop limit ends it."""
    return make_finding(
        FindingCode.RT_LOOP,
        direction,
        f"routing loop: packets for {destination} return to {subnet_id}, whose route table sends them on again.",
        evidence=(subnet_id, str(destination.address.host)),
        fix=aws_command("ec2", "describe-route-tables", "--filters", f"Name=association.subnet-id,Values={subnet_id}"),
    )


def core_network(identifier: str, direction: Direction) -> NetFinding:
    """Cloud WAN is not checked."""
    return make_finding(
        FindingCode.CLOUDWAN_OPAQUE,
        direction,
        f"the path runs through core network {identifier}, which hsmctl does not check.",
        evidence=(identifier,),
        fix="hsmctl net probe",
    )


def encryption_enforced(vpc_id: str, through: str, direction: Direction) -> NetFinding:
    """A VPC that enforces encryption only allows traffic through exempt types of gateways."""
    return make_finding(
        FindingCode.ENCRYPTION_CONTROL_ENFORCED,
        direction,
        f"{vpc_id} enforces encryption in transit and does not exempt {through}.",
        evidence=(vpc_id, through),
        fix=aws_command("ec2", "describe-vpc-encryption-controls", "--vpc-ids", vpc_id),
    )


def _create_command(table_id: str, cidr: Cidr, target: RouteTarget) -> str:
    return aws_command("ec2", "create-route", "--route-table-id", table_id, *_destination_option(cidr), *target)


def _delete_command(table: RouteTable, cidr: Cidr, route: Route) -> str:
    if route.prefix_list:
        destination = ("--destination-prefix-list-id", route.prefix_list)
    else:
        destination = _destination_option(cidr)
    return aws_command("ec2", "delete-route", "--route-table-id", table.id, *destination)


def _destination_option(cidr: Cidr) -> tuple[str, str]:
    if cidr.family == 4:
        return ("--destination-cidr-block", str(cidr))
    return ("--destination-ipv6-cidr-block", str(cidr))


def _describe_command(table: RouteTable) -> str:
    return aws_command("ec2", "describe-route-tables", "--route-table-ids", table.id)


UNKNOWN_TARGET: RouteTarget = ("--gateway-id", "TARGET")


def missing_route(path: PacketPath, table: RouteTable, subnet: Subnet) -> Iterator[NetFinding]:
    """No route matches the destination; if the snapshot shows why, that comes first."""
    snapshot = path.snapshot
    target = missing_route_target(path, subnet.vpc_id)
    connections_were_read = snapshot.peerings is not None and snapshot.vpc_attachments is not None
    if not path.destination.vpc_id:
        yield from why_no_route(snapshot, table, path.destination, path.flow.source)
    elif target is None and connections_were_read and not snapshot.is_shared(table.vpc_id):
        yield no_candidate_path(subnet.vpc_id, path.destination.vpc_id)
    yield no_route(
        table, subnet.id, path.destination, missing_route_prefix(path), target or UNKNOWN_TARGET, path.direction
    )


def missing_route_target(path: PacketPath, vpc_id: str) -> RouteTarget | None:
    """What connects this VPC with the destination, as the target of the missing route, or None."""
    snapshot = path.snapshot
    destination_vpc_id = path.destination.vpc_id
    if not destination_vpc_id:
        return _site_gateway_target(snapshot, vpc_id)
    for peering in (snapshot.peerings or {}).values():
        if peering.status == "active" and peering.joins(vpc_id, destination_vpc_id):
            return ("--vpc-peering-connection-id", peering.id)
    near_gateways = _transit_gateways_of(snapshot, vpc_id)
    far_gateways = _transit_gateways_of(snapshot, destination_vpc_id)
    common_gateways = near_gateways & far_gateways
    if common_gateways:
        return ("--transit-gateway-id", min(common_gateways))
    any_peered = any(attachment.kind in PEERINGS for attachment in (snapshot.attachments or {}).values())
    if near_gateways and far_gateways and any_peered:
        return ("--transit-gateway-id", min(near_gateways))
    return None


def _site_gateway_target(snapshot: Snapshot, vpc_id: str) -> RouteTarget | None:
    gateways = site_gateways(snapshot, vpc_id)
    if not gateways:
        return None
    if gateways[0].attachments:
        return ("--transit-gateway-id", gateways[0].gateway_id)
    return ("--gateway-id", gateways[0].gateway_id)


def _transit_gateways_of(snapshot: Snapshot, vpc_id: str) -> set[str]:
    return {attachment.gateway_id for attachment in snapshot.vpc_attachments or () if attachment.vpc_id == vpc_id}


def missing_route_prefix(path: PacketPath) -> Cidr:
    """The prefix for a missing route: the VPC's prefix with the destination, or its address alone."""
    destination = path.destination
    return path.snapshot.vpc_cidr_at(destination.vpc_id, destination.address) or destination.address.host
