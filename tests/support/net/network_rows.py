"""Rows of AWS's network descriptions, with the members that the rules read."""

from collections.abc import Sequence
from typing import Any

type Row = dict[str, Any]
REGION = "us-east-1"
ANYWHERE = "0.0.0.0/0"
ANYWHERE6 = "::/0"


def vpc(vpc_id: str, cidr: str, cidr6: str) -> Row:
    ranges = [{"CidrBlock": cidr, "CidrBlockState": {"State": "associated"}}]
    return {
        "VpcId": vpc_id,
        "_region": REGION,
        "CidrBlockAssociationSet": ranges,
        "Ipv6CidrBlockAssociationSet": [{"Ipv6CidrBlock": cidr6}],
    }


def subnet(subnet_id: str, vpc_id: str, cidr: str, zone: str = "use1-az1") -> Row:
    return {"SubnetId": subnet_id, "VpcId": vpc_id, "CidrBlock": cidr, "AvailabilityZoneId": zone}


def route(cidr: str, target: str, state: str = "active", *, propagated: bool = False) -> Row:
    """A route; the kind of the target's id decides which member holds it."""
    members = {
        "tgw-": "TransitGatewayId",
        "pcx-": "VpcPeeringConnectionId",
        "eni-": "NetworkInterfaceId",
    }
    family = "DestinationIpv6CidrBlock" if ":" in cidr else "DestinationCidrBlock"
    made = "CreateRouteTable" if target == "local" else "CreateRoute"
    origin = "EnableVgwRoutePropagation" if propagated else made
    return {family: cidr, members.get(target[:4], "GatewayId"): target, "State": state, "Origin": origin}


def table(table_id: str, of: Row, subnets: Sequence[str], *routes: Row, main: bool = True) -> Row:
    """A route table of a VPC, with the local routes."""
    ranges = [each["CidrBlock"] for each in of["CidrBlockAssociationSet"]]
    ranges += [each["Ipv6CidrBlock"] for each in of["Ipv6CidrBlockAssociationSet"]]
    places = [{"SubnetId": name, "AssociationState": {"State": "associated"}} for name in subnets]
    return {
        "RouteTableId": table_id,
        "VpcId": of["VpcId"],
        "Associations": [*([{"Main": True}] if main else []), *places],
        "Routes": [*(route(cidr, "local") for cidr in ranges), *routes],
        "PropagatingVgws": [],
    }


def entry(number: int, action: str, cidr: str, ports: tuple[int, int] | None = None, *, out: bool = False) -> Row:
    """An entry of a network ACL: for all protocols, or for TCP with these ports."""
    family = "Ipv6CidrBlock" if ":" in cidr else "CidrBlock"
    made = {"RuleNumber": number, "Egress": out, "RuleAction": action, "Protocol": "6" if ports else "-1", family: cidr}
    return made | ({"PortRange": {"From": ports[0], "To": ports[1]}} if ports else {})


def denied() -> list[Row]:
    """The last entries of every ACL."""
    return [entry(32_767, "deny", ANYWHERE, out=out) for out in (False, True)]


def acl(acl_id: str, vpc_id: str, subnets: Sequence[str], entries: Sequence[Row] | None = None) -> Row:
    """A network ACL; without entries it allows everything."""
    open_to_all = [entry(100, "allow", ANYWHERE, out=out) for out in (False, True)]
    open_to_all += [entry(101, "allow", ANYWHERE6, out=out) for out in (False, True)]
    return {
        "NetworkAclId": acl_id,
        "VpcId": vpc_id,
        "IsDefault": False,
        "Associations": [{"SubnetId": name} for name in subnets],
        "Entries": [*(open_to_all if entries is None else entries), *denied()],
    }


def allowed(*, groups: Sequence[str] = (), cidrs: Sequence[str] = (), ports: tuple[int, int] | None = None) -> Row:
    """A rule of a security group for TCP ports, or for everything."""
    made = {
        "IpProtocol": "tcp" if ports else "-1",
        "UserIdGroupPairs": [{"GroupId": name} for name in groups],
        "IpRanges": [{"CidrIp": cidr} for cidr in cidrs if ":" not in cidr],
        "Ipv6Ranges": [{"CidrIpv6": cidr} for cidr in cidrs if ":" in cidr],
        "PrefixListIds": [],
    }
    return made | ({"FromPort": ports[0], "ToPort": ports[1]} if ports else {})


def group(group_id: str, *into: Row, out: Row | None = None) -> Row:
    """A security group; by default it lets everything out."""
    leaving = out or allowed(cidrs=(ANYWHERE, ANYWHERE6))
    return {"GroupId": group_id, "IpPermissions": [*into], "IpPermissionsEgress": [leaving]}


def interface(eni_id: str, subnet_id: str, address: str, *groups: str, address6: str = "", check: bool = True) -> Row:
    return {
        "NetworkInterfaceId": eni_id,
        "SubnetId": subnet_id,
        "PrivateIpAddress": address,
        "Groups": [{"GroupId": name} for name in groups],
        "SourceDestCheck": check,
        "Ipv6Addresses": [{"Ipv6Address": address6}] if address6 else [],
    }


def vpc_peering(peering_id: str, requester: tuple[str, str], accepter: tuple[str, str]) -> Row:
    """An active peering of two VPCs, each with its range."""

    def side(vpc_id: str, cidr: str) -> Row:
        return {"VpcId": vpc_id, "Region": REGION, "CidrBlockSet": [{"CidrBlock": cidr}]}

    return {
        "VpcPeeringConnectionId": peering_id,
        "Status": {"Code": "active"},
        "RequesterVpcInfo": side(*requester),
        "AccepterVpcInfo": side(*accepter),
    }


def attachment(attachment_id: str, kind: str, resource_id: str) -> Row:
    """An attachment of the transit gateway, associated with its route table."""
    return {
        "TransitGatewayAttachmentId": attachment_id,
        "TransitGatewayId": "tgw-1",
        "ResourceType": kind,
        "ResourceId": resource_id,
        "State": "available",
        "Association": {"TransitGatewayRouteTableId": "tgw-rtb-1", "State": "associated"},
    }


def vpc_attachment(attachment_id: str, vpc_id: str, subnets: Sequence[str]) -> Row:
    return {
        "TransitGatewayAttachmentId": attachment_id,
        "TransitGatewayId": "tgw-1",
        "VpcId": vpc_id,
        "State": "available",
        "SubnetIds": [*subnets],
        "Options": {"SecurityGroupReferencingSupport": "enable", "Ipv6Support": "enable"},
    }


def transit_route(cidr: str, to: Row | None) -> Row:
    """A propagated route of the transit gateway, or a static black hole."""
    names = ("TransitGatewayAttachmentId", "ResourceType", "ResourceId")
    return {
        "DestinationCidrBlock": cidr,
        "Type": "propagated" if to else "static",
        "State": "active" if to else "blackhole",
        "TransitGatewayAttachments": [{name: to[name] for name in names}] if to else [],
    }


def vpn(gateway: str, gateway_id: str) -> Row:
    """A VPN with BGP and two tunnels that are up."""
    told = {"Status": "UP", "StatusMessage": "2 BGP ROUTES", "AcceptedRouteCount": 2}
    return {
        "VpnConnectionId": "vpn-1",
        "State": "available",
        gateway: gateway_id,
        "Options": {"StaticRoutesOnly": False, "LocalIpv4NetworkCidr": ANYWHERE},
        "VgwTelemetry": [{"OutsideIpAddress": f"203.0.113.{end}", **told} for end in (1, 2)],
        "Routes": [],
    }


def virtual_interface(kind: str) -> Row:
    peer = {"bgpPeerId": "dxvif-1-p", "addressFamily": "ipv4", "bgpStatus": "up", "bgpPeerState": "available"}
    return {
        "virtualInterfaceId": "dxvif-1",
        "virtualInterfaceType": kind,
        "virtualInterfaceState": "available",
        "virtualGatewayId": None,
        "directConnectGatewayId": "dxgw-1",
        "bgpPeers": [peer],
    }
