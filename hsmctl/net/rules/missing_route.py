"""A route table without a route to the destination: why, and the prefix and target of the route that it needs."""

from __future__ import annotations

from collections.abc import Iterator

from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Subnet
from hsmctl.net.rules.finding import NetFinding
from hsmctl.net.rules.on_premises import no_candidate_path, site_gateways, why_no_route
from hsmctl.net.rules.packet_path import PacketPath
from hsmctl.net.rules.route import RouteTable
from hsmctl.net.rules.route_findings import (
    RouteTarget,
    no_route,
)
from hsmctl.net.rules.transit_gateway import PEERINGS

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
        doors = site_gateways(snapshot, vpc_id)
        flags = (("--transit-gateway-id" if door.attachments else "--gateway-id", door.gateway_id) for door in doors)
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
