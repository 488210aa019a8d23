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
from hsmctl.net.rules.transit_gateway import PEERINGS

RouteTarget = tuple[str, str]
"""The option and the id that name a route's target in `aws ec2 create-route`."""

_PRIVATE = frozenset({TargetKind.PEERING, TargetKind.TRANSIT_GATEWAY, TargetKind.VPN_GATEWAY})


def check_route_state(table: RouteTable, choice: RouteChoice, direction: Direction) -> Iterator[NetFinding]:
    """A route works only while it is active; EC2 does not explain its other state `filtered`."""
    if choice.route.state == "active":
        return
    route, words = choice.route, f"route {choice.cidr} -> {choice.route.target} of {table.id}"
    shown = (table.id, str(choice.cidr), route.target)
    if route.state == "blackhole":
        sentence = f"{words} is a blackhole route: its target does not exist or is not ready."
        yield make_finding(FindingCode.RT_BLACKHOLE, direction, sentence, evidence=shown, fix=_describe_command(table))
    elif route.state == "filtered":
        yield make_finding(
            FindingCode.RT_FILTERED, direction, f"{words} is filtered.", evidence=shown, fix=_describe_command(table)
        )
    else:
        yield not_read("RouteTables", f"the state of {words}", direction)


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
    if route.kind in _PRIVATE:
        yield make_finding(
            FindingCode.RT_SHADOWED,
            direction,
            f"in {table.id} {choice.cidr} -> {choice.route.target} takes precedence over {cidr} -> {route.target}.",
            evidence=(table.id, str(choice.cidr), choice.route.target, str(cidr), route.target),
            fix=_delete_command(table, choice.cidr, choice.route),
        )


def no_route(
    table: RouteTable, subnet_id: str, to: Endpoint, cidr: Cidr, way: RouteTarget, direction: Direction
) -> NetFinding:
    """A packet without a matching route is dropped."""
    return make_finding(
        FindingCode.RT_NO_ROUTE,
        direction,
        f"{table.id} of {subnet_id} has no route to {to}.",
        evidence=(table.id, subnet_id, str(cidr)),
        fix=_create_command(table.id, cidr, way),
    )


def unsuitable_target(
    table_id: str, route: Route, to: Endpoint, cidr: Cidr, way: RouteTarget, direction: Direction
) -> NetFinding:
    """Internet, carrier and local gateways drop packets for private addresses; NAT gateways carry no replies."""
    return make_finding(
        FindingCode.RT_TARGET_UNSUITABLE,
        direction,
        f"{table_id} sends packets for {to} to {route.target} ({route.kind}), which cannot deliver them:"
        f" a separate route for {cidr} is missing.",
        evidence=(table_id, route.target, str(cidr)),
        fix=_create_command(table_id, cidr, way),
    )


def local_route_captures(vpc_id: str, cidr: Cidr | None, to: Endpoint, direction: Direction) -> NetFinding:
    """The local route matches all addresses of the VPC's own range, even if another network has them too."""
    where = f"{cidr or 'a range'} of {vpc_id}"
    help_ = aws_command("ec2", "create-nat-gateway", "help")
    shown = (vpc_id, *(() if cidr is None else (str(cidr),)), str(to.address.host))
    if not to.vpc_id:
        sentence = f"{to} is outside AWS, but its address is also in {where}: the replies never leave the VPC."
        return make_finding(FindingCode.ONPREM_CIDR_OVERLAPS_VPC, direction, sentence, evidence=shown, fix=help_)
    sentence = f"{to} is also in {where}: the packets never leave that VPC."
    return make_finding(FindingCode.RT_LOCAL_CAPTURE, direction, sentence, evidence=shown, fix=help_)


def vgw_not_attached(vgw_id: str, vpc_id: str, direction: Direction) -> NetFinding:
    """A virtual private gateway serves only the VPC it is attached to."""
    fix = aws_command("ec2", "attach-vpn-gateway", "--vpn-gateway-id", vgw_id, "--vpc-id", vpc_id)
    words = f"{vgw_id} is not attached to {vpc_id}."
    return make_finding(FindingCode.VGW_NOT_ATTACHED, direction, words, evidence=(vgw_id, vpc_id), fix=fix)


def vgw_not_a_transit(vgw_id: str, near_vpc: str, to: Endpoint, direction: Direction) -> NetFinding:
    """A virtual private gateway connects its VPC to on-premises networks, not to other VPCs."""
    return make_finding(
        FindingCode.VGW_NOT_A_TRANSIT,
        direction,
        f"{vgw_id} leads only to networks outside AWS, but {to.name} is in {to.vpc_id}.",
        evidence=(vgw_id, to.vpc_id),
        fix=aws_command("ec2", "create-vpc-peering-connection", "--vpc-id", near_vpc, "--peer-vpc-id", to.vpc_id),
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


def middlebox(identifier: str, what: TargetKind, direction: Direction) -> NetFinding:
    """No AWS API shows what an appliance, firewall endpoint or NAT gateway does with a packet."""
    sentence = f"the path runs through {identifier} ({what}), whose rules are not visible."
    fix = "hsmctl net probe"
    return make_finding(FindingCode.RT_MIDDLEBOX, direction, sentence, evidence=(identifier,), fix=fix)


def routing_loop(subnet_id: str, to: Endpoint, direction: Direction) -> NetFinding:
    """A packet that returns to a subnet takes the same route again, until its hop limit ends it."""
    return make_finding(
        FindingCode.RT_LOOP,
        direction,
        f"routing loop: packets for {to} return to {subnet_id}, whose route table sends them on again.",
        evidence=(subnet_id, str(to.address.host)),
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


def _create_command(table_id: str, cidr: Cidr, way: RouteTarget) -> str:
    flag = "--destination-cidr-block" if cidr.family == 4 else "--destination-ipv6-cidr-block"
    return aws_command("ec2", "create-route", "--route-table-id", table_id, flag, str(cidr), *way)


def _delete_command(table: RouteTable, cidr: Cidr, route: Route) -> str:
    flag = "--destination-cidr-block" if cidr.family == 4 else "--destination-ipv6-cidr-block"
    words = ("--destination-prefix-list-id", route.prefix_list) if route.prefix_list else (flag, str(cidr))
    return aws_command("ec2", "delete-route", "--route-table-id", table.id, *words)


def _describe_command(table: RouteTable) -> str:
    return aws_command("ec2", "describe-route-tables", "--route-table-ids", table.id)


UNKNOWN_TARGET: RouteTarget = ("--gateway-id", "TARGET")


def missing_route(path: PacketPath, table: RouteTable, subnet: Subnet) -> Iterator[NetFinding]:
    """No route matches the destination; if the snapshot shows why, that comes first."""
    snapshot, way = path.snapshot, missing_route_target(path, subnet.vpc_id)
    if not path.destination.vpc_id:
        yield from why_no_route(snapshot, table, path.destination, path.flow.source)
    elif (
        way is None
        and None not in (snapshot.peerings, snapshot.vpc_attachments)
        and not snapshot.is_shared(table.vpc_id)
    ):
        yield no_candidate_path(subnet.vpc_id, path.destination.vpc_id)
    yield no_route(
        table, subnet.id, path.destination, missing_route_prefix(path), way or UNKNOWN_TARGET, path.direction
    )


def missing_route_target(path: PacketPath, vpc_id: str) -> RouteTarget | None:
    """What connects this VPC with the destination, as the target of the missing route, or None."""
    snapshot, other = path.snapshot, path.destination.vpc_id
    if not other:
        to_sites = site_gateways(snapshot, vpc_id)
        flags = (
            ("--transit-gateway-id" if gateway.attachments else "--gateway-id", gateway.gateway_id)
            for gateway in to_sites
        )
        return next(flags, None)
    for peering in (snapshot.peerings or {}).values():
        if peering.status == "active" and peering.joins(vpc_id, other):
            return ("--vpc-peering-connection-id", peering.id)
    near, far = ({a.gateway_id for a in snapshot.vpc_attachments or () if a.vpc_id == one} for one in (vpc_id, other))
    peered = far and any(found.kind in PEERINGS for found in (snapshot.attachments or {}).values())
    gateways = sorted(near & far) or (sorted(near) if peered else [])
    return ("--transit-gateway-id", gateways[0]) if gateways else None


def missing_route_prefix(path: PacketPath) -> Cidr:
    """The prefix for a missing route: the VPC's prefix with the destination, or its address alone."""
    vpc = path.snapshot.vpcs.get(path.destination.vpc_id)
    return (vpc.cidr_of(path.destination.address) if vpc else None) or path.destination.address.host
