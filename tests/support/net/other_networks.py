"""Adds other sites, VPCs and Client VPN endpoints to a scenario."""

from support.net.network_cases import PORTS, tunnelled
from support.net.network_rows import (
    Row,
    acl,
    allowed,
    attachment,
    group,
    interface,
    route,
    subnet,
    table,
    transit_route,
    vpc,
    vpc_attachment,
    vpc_peering,
    vpn,
)

PARTNER = "172.20.0.0/16"
SUMMARY = "10.0.0.0/8"
USERS = "10.200.0.0/22"
"""The client range of Client VPN."""


def admit(document: Row, cidr: str) -> Row:
    document["snapshot"]["SecurityGroups"][0]["IpPermissions"].append(allowed(cidrs=[cidr], ports=PORTS))
    return document


def _route_from_hsms(snapshot: Row, added: Row) -> None:
    for route_table in snapshot["RouteTables"]:
        is_static = added["Origin"] == "CreateRoute"
        if route_table["VpcId"] == "vpc-h" and (is_static or route_table["PropagatingVgws"]):
            route_table["Routes"].append(dict(added))


def _attach(snapshot: Row, attached: Row, cidr: str, kind: str = "propagated") -> None:
    snapshot["TransitGatewayAttachments"].insert(0, attached)
    snapshot["TgwPropagations"]["tgw-rtb-1"].append(attached["TransitGatewayAttachmentId"])
    if snapshot["TgwRoutes"]["tgw-rtb-1"] is not None:
        snapshot["TgwRoutes"]["tgw-rtb-1"].append(transit_route(cidr, attached) | {"Type": kind})
    _route_from_hsms(snapshot, route(cidr, "tgw-1"))


def add_partner(document: Row, *, is_up: bool = True, static: bool = True) -> Row:
    """A partner's VPN at the transit gateway, or else at a virtual private gateway."""
    snapshot = document["snapshot"]
    if snapshot["TransitGateways"]:
        connection = vpn("TransitGatewayId", "tgw-1")
        _attach(
            snapshot, attachment("att-partner", "vpn", "vpn-partner"), PARTNER, "static" if static else "propagated"
        )
    else:
        connection = vpn("VpnGatewayId", "vgw-1")
        connection["Routes"] = [{"DestinationCidrBlock": PARTNER}] if static else []
        snapshot["VpnGateways"] = [
            {"VpnGatewayId": "vgw-1", "VpcAttachments": [{"VpcId": "vpc-h", "State": "attached"}]}
        ]
        _route_from_hsms(snapshot, route(PARTNER, "vgw-1", propagated=not static))
    connection["Options"]["StaticRoutesOnly"] = static
    for tunnel in connection["VgwTelemetry"]:
        tunnel |= {"Status": "UP" if is_up else "DOWN", "AcceptedRouteCount": 1}
    snapshot["VpnConnections"].insert(0, connection | {"VpnConnectionId": "vpn-partner"})
    return admit(document, PARTNER)


def add_summary(document: Row) -> Row:
    """A data centre that announces `SUMMARY` over `vpn-dc`, at the transit gateway if there is one."""
    snapshot = document["snapshot"]
    if snapshot["TransitGateways"]:
        connection = vpn("TransitGatewayId", "tgw-1")
        _attach(snapshot, attachment("att-dc", "vpn", "vpn-dc"), SUMMARY)
    else:
        connection = vpn("VpnGatewayId", "vgw-1")
        snapshot["VpnGateways"] = tunnelled()["snapshot"]["VpnGateways"]
        _route_from_hsms(snapshot, route(SUMMARY, "vgw-1"))
    snapshot["VpnConnections"].append(connection | {"VpnConnectionId": "vpn-dc"})
    return document


def add_mute_interface(document: Row, subnet_id: str, address: str, fields: Row) -> Row:
    """`eni-mute`, whose security group has no outbound rule."""
    document["snapshot"]["SecurityGroups"].append(group("sg-mute") | {"IpPermissionsEgress": []})
    document["snapshot"]["NetworkInterfaces"].append(interface("eni-mute", subnet_id, address, "sg-mute") | fields)
    return document


def add_vpc(document: Row, start: str = "10.44", *, is_up: bool = True) -> Row:
    """`vpc-n` with the host `eni-n`, attached or else peered. It takes over its range's routes."""
    snapshot = document["snapshot"]
    cidr = f"{start}.0.0/16"
    for routes in (
        *(own["Routes"] for own in snapshot["RouteTables"] if own["VpcId"] == "vpc-h"),
        snapshot["TgwRoutes"].get("tgw-rtb-1") or [],
    ):
        routes[:] = [kept for kept in routes if kept.get("DestinationCidrBlock") != cidr]
    if snapshot["TransitGateways"]:
        target = "tgw-1"
        state = {"State": "available" if is_up else "failing"}
        _attach(snapshot, attachment("att-n", "vpc", "vpc-n") | state, cidr)
        snapshot["TransitGatewayVpcAttachments"].append(vpc_attachment("att-n", "vpc-n", ["sn-n"]) | state)
    else:
        target = "pcx-n"
        status = {"Status": {"Code": "active" if is_up else "deleted"}}
        snapshot["VpcPeeringConnections"].insert(
            0, vpc_peering(target, ("vpc-n", cidr), ("vpc-h", "10.0.0.0/16")) | status
        )
        _route_from_hsms(snapshot, route(cidr, target))
    added = vpc("vpc-n", cidr, "2600:dd::/56")
    snapshot["Vpcs"].append(added)
    snapshot["Subnets"].append(subnet("sn-n", "vpc-n", f"{start}.11.0/24"))
    snapshot["RouteTables"].append(table("rtb-n", added, ["sn-n"], route("10.0.0.0/16", target)))
    snapshot["NetworkAcls"].append(acl("acl-n", "vpc-n", ["sn-n"]))
    snapshot["SecurityGroups"].append(group("sg-n"))
    snapshot["NetworkInterfaces"].append(interface("eni-n", "sn-n", f"{start}.11.5", "sg-n"))
    return admit(document, cidr)


def add_client_vpn(document: Row, *, at_gateway: bool = False, vpc_id: str = "vpc-h") -> Row:
    """`cvpn-1`, which authorizes everybody: with two subnets in a VPC, or at the transit gateway."""
    snapshot = document["snapshot"]
    endpoint = {"ClientVpnEndpointId": "cvpn-1", "ClientCidrBlock": USERS, "Status": {"Code": "available"}}
    to_hsms = {"DestinationCidr": "10.0.0.0/16", "Status": {"Code": "active"}}
    subnet_ids = [] if at_gateway else ["sn-v1", "sn-v2"]
    snapshot["ClientVpnEndpoints"] = [endpoint]
    snapshot["ClientVpnAuthorizationRules"] = {"cvpn-1": [to_hsms | {"AccessAll": True}]}
    snapshot["ClientVpnTargetNetworks"] = {"cvpn-1": [{"TargetNetworkId": name} for name in subnet_ids]}
    snapshot["ClientVpnRoutes"] = {
        "cvpn-1": [to_hsms | {"TargetSubnet": name, "RouteAction": "include"} for name in subnet_ids or [None]]
    }
    if at_gateway:
        endpoint["TransitGatewayConfiguration"] = {"TransitGatewayId": "tgw-1"}
        _attach(snapshot, attachment("att-cvpn", "client-vpn", "cvpn-1"), USERS)
        return admit(document, USERS)
    endpoint |= {"VpcId": vpc_id, "SecurityGroupIds": ["sg-v"]}
    start = "10.0" if vpc_id == "vpc-h" else "10.1"
    for number, name in enumerate(subnet_ids, 1):
        snapshot["Subnets"].append(subnet(name, vpc_id, f"{start}.2{number}.0/24", f"use1-az{number}"))
        own = interface(f"eni-v{number}", name, f"{start}.2{number}.9", "sg-v")
        snapshot["NetworkInterfaces"].append(own | {"Description": "ClientVPN Endpoint resource"})
    snapshot["NetworkAcls"].append(acl("acl-v", vpc_id, subnet_ids))
    snapshot["SecurityGroups"].append(group("sg-v"))
    snapshot["SecurityGroups"][0]["IpPermissions"].append(allowed(groups=["sg-v"], ports=PORTS))
    return document
