"""The operations of EC2 and Direct Connect that change the lab's network document; they refuse what AWS refuses."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from ipaddress import ip_network
from typing import Any

from hsmctl.lab.aws.protocol import AwsError
from hsmctl.lab.network.vpc import Document, Row

Parameters = Mapping[str, Any]
Edit = Callable[[Document, Parameters], Row]
"""Changes the document, and returns the members of the answer."""

_TARGETS = {
    "VpcPeeringConnectionId": ("VpcPeeringConnections", "VpcPeeringConnectionId"),
    "TransitGatewayId": ("TransitGateways", "TransitGatewayId"),
    "GatewayId": ("VpnGateways", "VpnGatewayId"),
}
"""For each target of a route, its section and the member with its id."""
_PROPAGATED = "EnableVgwRoutePropagation"
_LAST_RULE_NUMBER = 32766
_MOST_ACL_RULES = 20


def _create_route(document: Document, given: Parameters) -> Row:
    table = _find(document, "RouteTables", "RouteTableId", given)
    route = _route(document, given)
    if _static_route(table, given) is not None:
        raise AwsError("RouteAlreadyExists", f"The route identified by {route['DestinationCidrBlock']} already exists.")
    table["Routes"].append(route)
    return {"Return": True}


def _replace_route(document: Document, given: Parameters) -> Row:
    _route(document, given)  # a request that is refused changes nothing
    _delete_route(document, given)
    _create_route(document, given)
    return {}


def _delete_route(document: Document, given: Parameters) -> Row:
    table = _find(document, "RouteTables", "RouteTableId", given)
    route = _static_route(table, given)
    if route is None or route.get("GatewayId") == "local":
        raise AwsError("InvalidRoute.NotFound", f"No such route in route table {table['RouteTableId']}")
    table["Routes"].remove(route)
    return {}


def _route(document: Document, given: Parameters) -> Row:
    target = next((name for name in _TARGETS if name in given), None)
    if target is None:
        raise AwsError("MissingParameter", f"The request must contain one of {', '.join(_TARGETS)}")
    section, key = _TARGETS[target]
    link = _find(document, section, key, {key: given[target]})
    is_pending = target == "VpcPeeringConnectionId" and link["Status"]["Code"] != "active"
    return {
        "DestinationCidrBlock": _cidr(given, "DestinationCidrBlock"),
        target: given[target],
        "State": "blackhole" if is_pending else "active",
        "Origin": "CreateRoute",
    }


def _static_route(table: Row, given: Parameters) -> Row | None:
    cidr = _cidr(given, "DestinationCidrBlock")
    static_routes = (route for route in table["Routes"] if route["Origin"] != _PROPAGATED)
    return next((route for route in static_routes if route.get("DestinationCidrBlock") == cidr), None)


def _propagate_vgw_routes(document: Document, given: Parameters) -> Row:
    """The table gets the routes that the gateway propagates now; its VPC's main table always has them."""
    table = _find(document, "RouteTables", "RouteTableId", given)
    gateway_id = _find(document, "VpnGateways", "VpnGatewayId", {"VpnGatewayId": given.get("GatewayId")})[
        "VpnGatewayId"
    ]
    routes = [route for other in document["RouteTables"] for route in other["Routes"] if route["Origin"] == _PROPAGATED]
    table["PropagatingVgws"] = [{"GatewayId": gateway_id}]
    for route in routes:
        if route not in table["Routes"]:
            table["Routes"].append(dict(route))
    return {}


def _create_acl_entry(document: Document, given: Parameters) -> Row:
    acl = _find(document, "NetworkAcls", "NetworkAclId", given)
    entry = _acl_entry(given)
    if _numbered_entry(acl, given) is not None:
        raise AwsError(
            "NetworkAclEntryAlreadyExists", f"An entry with rule number {entry['RuleNumber']} already exists."
        )
    if sum(other["Egress"] == entry["Egress"] for other in acl["Entries"]) > _MOST_ACL_RULES:
        raise AwsError("NetworkAclEntryLimitExceeded", "The maximum number of network acl entries has been reached.")
    acl["Entries"].append(entry)
    return {}


def _replace_acl_entry(document: Document, given: Parameters) -> Row:
    _acl_entry(given)  # a request that is refused changes nothing
    _delete_acl_entry(document, given)
    return _create_acl_entry(document, given)


def _delete_acl_entry(document: Document, given: Parameters) -> Row:
    acl = _find(document, "NetworkAcls", "NetworkAclId", given)
    entry = _numbered_entry(acl, given)
    if entry is None:
        raise AwsError("InvalidNetworkAclEntry.NotFound", f"No entry with rule number {given['RuleNumber']} exists.")
    acl["Entries"].remove(entry)
    return {}


def _acl_entry(given: Parameters) -> Row:
    protocol = _need(given, "Protocol")
    action = _need(given, "RuleAction")
    if action not in ("allow", "deny"):
        raise _invalid("RuleAction", action)
    block = "Ipv6CidrBlock" if "Ipv6CidrBlock" in given else "CidrBlock"
    entry: Row = {
        "RuleNumber": _number(given, "RuleNumber", 1, _LAST_RULE_NUMBER),
        "Egress": given.get("Egress") == "true",
        "RuleAction": action,
        "Protocol": protocol,
        block: _cidr(given, block),
    }
    if protocol in ("6", "17"):
        entry["PortRange"] = {end: _number(given, f"PortRange.{end}", 0, 65535) for end in ("From", "To")}
    return entry


def _numbered_entry(acl: Row, given: Parameters) -> Row | None:
    wanted = (_number(given, "RuleNumber", 1, _LAST_RULE_NUMBER), given.get("Egress") == "true")
    return next((entry for entry in acl["Entries"] if (entry["RuleNumber"], entry["Egress"]) == wanted), None)


def _request_peering(document: Document, given: Parameters) -> Row:
    requester = _find(document, "Vpcs", "VpcId", given)
    accepter = _find(document, "Vpcs", "VpcId", {"VpcId": given.get("PeerVpcId")})
    peerings = document["VpcPeeringConnections"]
    seed = f"{requester['VpcId']} {accepter['VpcId']} {len(peerings)}"
    peering = {
        "VpcPeeringConnectionId": f"pcx-{hashlib.sha256(seed.encode()).hexdigest()[:17]}",
        "Status": {"Code": "pending-acceptance", "Message": f"Pending Acceptance by {accepter['OwnerId']}"},
        "RequesterVpcInfo": _side(requester, given["Region"]),
        "AccepterVpcInfo": _side(accepter, given["Region"]),
    }
    peerings.append(peering)
    return {"VpcPeeringConnection": peering}


def _side(vpc: Row, region: str) -> Row:
    cidr = vpc["CidrBlock"]
    owner = {"OwnerId": vpc["OwnerId"], "Region": region}
    return {**owner, "VpcId": vpc["VpcId"], "CidrBlock": cidr, "CidrBlockSet": [{"CidrBlock": cidr}]}


def _accept_peering(document: Document, given: Parameters) -> Row:
    peering = _find(document, "VpcPeeringConnections", "VpcPeeringConnectionId", given)
    if peering["Status"]["Code"] != "pending-acceptance":
        raise AwsError("InvalidStateTransition", f"Invalid state transition from {peering['Status']['Code']} to active")
    peering["Status"] = {"Code": "active", "Message": "Active"}
    for table in document["RouteTables"]:
        for route in table["Routes"]:
            if route.get("VpcPeeringConnectionId") == peering["VpcPeeringConnectionId"]:
                route["State"] = "active"
    return {"VpcPeeringConnection": peering}


def _modify_attachment(document: Document, given: Parameters) -> Row:
    attachment = _find(document, "TransitGatewayVpcAttachments", "TransitGatewayAttachmentId", given)
    zones = {
        row["SubnetId"]: row["AvailabilityZone"] for row in document["Subnets"] if row["VpcId"] == attachment["VpcId"]
    }
    kept_ids = [
        subnet_id for subnet_id in attachment["SubnetIds"] if subnet_id not in _listed(given, "RemoveSubnetIds")
    ]
    subnet_ids = [*kept_ids, *_listed(given, "AddSubnetIds")]
    if not zones.keys() >= set(subnet_ids):
        raise AwsError("InvalidSubnetID.NotFound", f"A subnet does not exist in {attachment['VpcId']}")
    if len({zones[subnet_id] for subnet_id in subnet_ids}) < len(subnet_ids):
        raise AwsError("DuplicateSubnetsInSameZone", "Duplicate Subnets for same AZ")
    attachment["SubnetIds"] = subnet_ids
    for option in attachment["Options"]:
        attachment["Options"][option] = given.get(f"Options.{option}", attachment["Options"][option])
    return {"TransitGatewayVpcAttachment": attachment}


def _propagate_attachment(document: Document, given: Parameters) -> Row:
    table_id = given["TransitGatewayRouteTableId"]
    hop = _transit_hop(document, given)
    if hop["TransitGatewayAttachmentId"] in document["TgwPropagations"][table_id]:
        raise AwsError("TransitGatewayRouteTablePropagation.Duplicate", f"The propagation to {table_id} already exists")
    cidr = _find(document, "Vpcs", "VpcId", {"VpcId": hop["ResourceId"]})["CidrBlock"]
    document["TgwPropagations"][table_id].append(hop["TransitGatewayAttachmentId"])
    document["TgwRoutes"][table_id].append(_transit_route(cidr, "propagated", hop))
    return {"Propagation": {**hop, "TransitGatewayRouteTableId": table_id, "State": "enabled"}}


def _create_transit_route(document: Document, given: Parameters) -> Row:
    routes = document["TgwRoutes"][given["TransitGatewayRouteTableId"]]
    cidr = _cidr(given, "DestinationCidrBlock")
    if any((route.get("DestinationCidrBlock"), route["Type"]) == (cidr, "static") for route in routes):
        raise AwsError("RouteAlreadyExists", f"Route {cidr} already exists in the transit gateway route table")
    route: Row = {"DestinationCidrBlock": cidr, "Type": "static", "State": "blackhole"}
    if given.get("Blackhole") != "true":
        route = _transit_route(cidr, "static", _transit_hop(document, given))
    routes.append(route)
    return {"Route": route}


def _delete_transit_route(document: Document, given: Parameters) -> Row:
    routes = document["TgwRoutes"][given["TransitGatewayRouteTableId"]]
    cidr = _cidr(given, "DestinationCidrBlock")
    for route in routes:
        if (route.get("DestinationCidrBlock"), route["Type"]) == (cidr, "static"):
            routes.remove(route)
            return {"Route": route | {"State": "deleted"}}
    raise AwsError("InvalidRoute.NotFound", f"No static route {cidr} in the transit gateway route table")


def _transit_hop(document: Document, given: Parameters) -> Row:
    attachment = _find(document, "TransitGatewayAttachments", "TransitGatewayAttachmentId", given)
    return {name: attachment[name] for name in ("TransitGatewayAttachmentId", "ResourceType", "ResourceId")}


def _transit_route(cidr: str, kind: str, hop: Row) -> Row:
    return {"DestinationCidrBlock": cidr, "Type": kind, "State": "active", "TransitGatewayAttachments": [hop]}


def _update_association(document: Document, given: Parameters) -> Row:
    """Through a virtual private gateway, a VPC's prefix is advertised if an allowed prefix is equal or wider."""
    association = _find(document, "DxAssociations", "associationId", given)
    added = [{"cidr": _cidr(entry, "cidr")} for entry in given.get("addAllowedPrefixesToDirectConnectGateway", ())]
    removed = given.get("removeAllowedPrefixesToDirectConnectGateway", ())
    kept = [entry for entry in association["allowedPrefixesToDirectConnectGateway"] if entry not in (*removed, *added)]
    association["allowedPrefixesToDirectConnectGateway"] = [*kept, *added]
    vpc_cidr = document["Vpcs"][0]["CidrBlock"]
    allowed = [ip_network(entry["cidr"]) for entry in (*kept, *added)]
    is_advertised = any(
        prefix.overlaps(ip_network(vpc_cidr)) and prefix.prefixlen <= ip_network(vpc_cidr).prefixlen
        for prefix in allowed
    )
    for routes in document["VifRoutes"].values():
        routes[:] = [route for route in routes if route["routeDirection"] == "accepted"]
        if is_advertised:
            routes.append({"cidr": vpc_cidr, "routeDirection": "advertised", "addressFamily": "ipv4"})
    return {"directConnectGatewayAssociation": association}


EC2_EDITS: Mapping[str, tuple[str, Edit]] = {
    "CreateRoute": ("RouteTableId", _create_route),
    "ReplaceRoute": ("RouteTableId", _replace_route),
    "DeleteRoute": ("RouteTableId", _delete_route),
    "EnableVgwRoutePropagation": ("RouteTableId", _propagate_vgw_routes),
    "CreateNetworkAclEntry": ("NetworkAclId", _create_acl_entry),
    "ReplaceNetworkAclEntry": ("NetworkAclId", _replace_acl_entry),
    "DeleteNetworkAclEntry": ("NetworkAclId", _delete_acl_entry),
    "CreateVpcPeeringConnection": ("VpcId PeerVpcId", _request_peering),
    "AcceptVpcPeeringConnection": ("VpcPeeringConnectionId", _accept_peering),
    "ModifyTransitGatewayVpcAttachment": ("TransitGatewayAttachmentId", _modify_attachment),
    "EnableTransitGatewayRouteTablePropagation": ("TransitGatewayRouteTableId", _propagate_attachment),
    "CreateTransitGatewayRoute": ("TransitGatewayRouteTableId", _create_transit_route),
    "DeleteTransitGatewayRoute": ("TransitGatewayRouteTableId", _delete_transit_route),
}
"""For each operation, the parameters that name what it changes, and its edit."""

DIRECT_CONNECT_EDITS: Mapping[str, Edit] = {"UpdateDirectConnectGatewayAssociation": _update_association}


def _find(document: Document, section: str, key: str, given: Parameters) -> Row:
    identifier = _need(given, key)
    row: Row
    for row in document[section]:
        if row[key] == identifier:
            return row
    raise AwsError(f"Invalid{key.removesuffix('Id')}ID.NotFound", f"The ID '{identifier}' does not exist")


def _need(given: Parameters, name: str) -> str:
    if not given.get(name):
        raise AwsError("MissingParameter", f"The request must contain the parameter {name}")
    return str(given[name])


def _listed(given: Parameters, name: str) -> list[str]:
    return [value for key, value in given.items() if key.startswith(f"{name}.")]


def _cidr(given: Parameters, name: str) -> str:
    text = _need(given, name)
    try:
        return str(ip_network(text, strict=False))
    except ValueError:
        raise _invalid(name, text) from None


def _number(given: Parameters, name: str, least: int, most: int) -> int:
    text = _need(given, name)
    if not text.isdecimal() or not least <= int(text) <= most:
        raise _invalid(name, text)
    return int(text)


def _invalid(name: str, value: str) -> AwsError:
    return AwsError("InvalidParameterValue", f"Value ({value}) for parameter {name} is invalid.")
