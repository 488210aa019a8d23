"""Parses VPC route tables, and chooses the route that a packet to a given address takes.

The path analysis and the snapshot collector both call `choose_route`, so they follow the same paths. Source: VPC user
guide, "Route priority".
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from hsmctl.net.rules.cidr import Address, Cidr, PrefixMap
from hsmctl.net.rules.json_row import Row, incomplete_row_error
from hsmctl.net.rules.security_group import PrefixLists


class TargetKind(StrEnum):
    """The type of a route's target."""

    LOCAL = "local"
    PEERING = "peering"
    TRANSIT_GATEWAY = "transit gateway"
    VPN_GATEWAY = "virtual private gateway"
    INTERFACE = "interface"
    NAT = "NAT gateway"
    ENDPOINT = "VPC endpoint"
    CORE_NETWORK = "core network"
    INTERNET = "internet, carrier or local gateway"
    OTHER = "target of an unknown kind"


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """A route; the routes of a prefix list count as one."""

    cidrs: tuple[Cidr, ...]
    prefix_list: str
    kind: TargetKind
    target: str
    state: str
    propagated: bool
    unread: bool
    """Whether it is for a prefix list whose entries could not be read."""

    @property
    def inspects(self) -> bool:
        """Whether it leads to an appliance or a firewall; an endpoint for a prefix list is that of S3 or DynamoDB."""
        return self.kind is TargetKind.INTERFACE or (self.kind is TargetKind.ENDPOINT and not self.prefix_list)

    @classmethod
    def read(cls, row: Row, lists: PrefixLists) -> Route:
        """Parse a route of DescribeRouteTables; `lists` has the entries of the prefix lists that were read."""
        kind, target = _read_target(row)
        list_id = row.text("DestinationPrefixListId")
        cidr = row.cidr("DestinationCidrBlock") or row.cidr("DestinationIpv6CidrBlock")
        if cidr is None and not list_id:
            raise incomplete_row_error(row.place, "it names no destination")
        if cidr is None:
            cidrs = lists.get(list_id, ())
        else:
            cidrs = (cidr,)
        return cls(
            cidrs=cidrs,
            prefix_list=list_id,
            kind=kind,
            target=target,
            state=row.text("State"),
            propagated=row.text("Origin") == "EnableVgwRoutePropagation",
            unread=bool(list_id) and list_id not in lists,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteTable:
    """A VPC route table."""

    id: str
    vpc_id: str
    users: tuple[str, ...]
    """The subnets and gateways that use it, and the VPC if it is the VPC's main table."""
    propagating: tuple[str, ...]
    """The virtual private gateways that propagate routes to it."""
    routes: tuple[Route, ...]
    by_prefix: PrefixMap[Route] = field(compare=False, repr=False)

    @classmethod
    def read(cls, row: Row, lists: PrefixLists) -> RouteTable:
        """Parse a row of DescribeRouteTables. An association with a public IPv4 pool adds nothing to `users`."""
        routes = tuple(Route.read(route_row, lists) for route_row in row.need_rows("Routes"))
        vpc_id = row.need("VpcId")
        return cls(
            id=row.need("RouteTableId"),
            vpc_id=vpc_id,
            users=table_users(row),
            propagating=tuple(gateway.text("GatewayId") for gateway in row.rows("PropagatingVgws")),
            routes=routes,
            by_prefix=PrefixMap((cidr, route) for route in routes for cidr in route.cidrs),
        )


def table_users(row: Row) -> tuple[str, ...]:
    """Return the ids of the subnets and gateways associated with a table, and the VPC's for a main table."""
    users = []
    for association in row.need_rows("Associations"):
        if association.row("AssociationState").text("State") not in ("", "associated"):
            continue
        if association.flag("Main"):
            users.append(row.text("VpcId"))
        else:
            users.append(association.text("SubnetId") or association.text("GatewayId"))
    return tuple(filter(None, users))


class RouteChoice(NamedTuple):
    """The route that a packet takes, and the other candidates."""

    cidr: Cidr
    route: Route
    runner_up: tuple[Cidr, Route] | None = None
    """The next best route with another target."""
    rival: Route | None = None
    """An equally good route of another prefix list: AWS may use either."""


def choose_route(table: RouteTable, address: Address) -> RouteChoice | None:
    """Return the route for an address, or None if no route matches.

    A matching local route excludes propagated routes. Then the longest prefix wins, and then the type of route.
    """
    matches = list(table.by_prefix.matches(address))
    if any(route.kind is TargetKind.LOCAL for _, route in matches):
        matches = [(cidr, route) for cidr, route in matches if not route.propagated]
    if not matches:
        return None
    matches.sort(key=lambda match: (-match[0].bits, _rank(match[1])))
    cidr, route = matches[0]
    other_matches = [(prefix, other) for prefix, other in matches[1:] if other.target != route.target]
    rivals = (other for prefix, other in other_matches if prefix == cidr and other.prefix_list and route.prefix_list)
    return RouteChoice(cidr=cidr, route=route, runner_up=next(iter(other_matches), None), rival=next(rivals, None))


def unread_lists(table: RouteTable) -> Iterator[str]:
    """Yield the table's prefix lists that could not be read; any of them may contain a better route."""
    return (route.prefix_list for route in table.routes if route.unread)


def private_target(table: RouteTable, address: Address) -> str:
    """Return the target for a private address; empty if the table drops it or sends it to the internet."""
    choice = choose_route(table, address)
    if choice is None or choice.route.kind is TargetKind.INTERNET or choice.route.state == "blackhole":
        return ""
    return choice.route.target


def _rank(route: Route) -> int:
    """Return the priority among equal prefixes, lowest first: static, then prefix list, then propagated."""
    if route.propagated:
        return 2
    if route.prefix_list:
        return 1
    return 0


_TARGETS = (
    ("NetworkInterfaceId", TargetKind.INTERFACE),
    ("InstanceId", TargetKind.INTERFACE),
    ("NatGatewayId", TargetKind.NAT),
    ("TransitGatewayId", TargetKind.TRANSIT_GATEWAY),
    ("VpcPeeringConnectionId", TargetKind.PEERING),
    ("CoreNetworkArn", TargetKind.CORE_NETWORK),
    ("EgressOnlyInternetGatewayId", TargetKind.INTERNET),
    ("CarrierGatewayId", TargetKind.INTERNET),
    ("LocalGatewayId", TargetKind.INTERNET),
)
_GATEWAYS = (
    ("local", TargetKind.LOCAL),
    ("vgw-", TargetKind.VPN_GATEWAY),
    ("igw-", TargetKind.INTERNET),
    ("vpce-", TargetKind.ENDPOINT),
)


def _read_target(row: Row) -> tuple[TargetKind, str]:
    for key, kind in _TARGETS:
        if row.has(key):
            return kind, row.text(key)
    gateway = row.text("GatewayId")
    for id_prefix, kind in _GATEWAYS:
        if gateway.startswith(id_prefix):
            return kind, gateway
    return TargetKind.OTHER, gateway
