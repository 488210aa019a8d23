"""The operations of EC2 and Direct Connect that change the lab's emulated network. They refuse what AWS refuses.

Each edit takes the network document and a request's parameters, changes the document in place, and returns the members
of the answer. `network_changes.py` calls the edits, and replays them whenever the document is rebuilt.
"""

import hashlib
from collections.abc import Callable, Mapping
from ipaddress import ip_network
from typing import Any

from hsmctl.lab.aws.protocol import AwsError
from hsmctl.lab.network.vpc import Document, Row

type Parameters = Mapping[str, Any]
type Edit = Callable[[Document, Parameters], Row]
"""Changes the document, and returns the members of the answer."""

_ROUTE_TARGETS = {
    "VpcPeeringConnectionId": ("VpcPeeringConnections", "VpcPeeringConnectionId"),
    "TransitGatewayId": ("TransitGateways", "TransitGatewayId"),
    "GatewayId": ("VpnGateways", "VpnGatewayId"),
}
"""For each parameter that can name a route's target, the target's section and the row member with its id."""
_PROPAGATED_ORIGIN = "EnableVgwRoutePropagation"
_LAST_RULE_NUMBER = 32766
_MAX_ACL_RULES = 20


def _create_route(document: Document, parameters: Parameters) -> Row:
    table = _find_row(document, "RouteTables", "RouteTableId", parameters)
    route = _build_route(document, parameters)
    if _find_static_route(table, parameters) is not None:
        raise AwsError("RouteAlreadyExists", f"The route identified by {route['DestinationCidrBlock']} already exists.")
    table["Routes"].append(route)
    return {"Return": True}


def _replace_route(document: Document, parameters: Parameters) -> Row:
    _build_route(document, parameters)  # a request that is refused changes nothing
    _delete_route(document, parameters)
    _create_route(document, parameters)
    return {}


def _delete_route(document: Document, parameters: Parameters) -> Row:
    table = _find_row(document, "RouteTables", "RouteTableId", parameters)
    route = _find_static_route(table, parameters)
    if route is None or route.get("GatewayId") == "local":
        raise AwsError("InvalidRoute.NotFound", f"No such route in route table {table['RouteTableId']}")
    table["Routes"].remove(route)
    return {}


def _build_route(document: Document, parameters: Parameters) -> Row:
    """Validate a request and return the route that it describes; via an inactive peering it is a black hole."""
    target = next((name for name in _ROUTE_TARGETS if name in parameters), None)
    if target is None:
        raise AwsError("MissingParameter", f"The request must contain one of {', '.join(_ROUTE_TARGETS)}")
    section, id_member = _ROUTE_TARGETS[target]
    link = _find_row(document, section, id_member, {id_member: parameters[target]})
    is_pending = target == "VpcPeeringConnectionId" and link["Status"]["Code"] != "active"
    return {
        "DestinationCidrBlock": _cidr_parameter(parameters, "DestinationCidrBlock"),
        target: parameters[target],
        "State": "blackhole" if is_pending else "active",
        "Origin": "CreateRoute",
    }


def _find_static_route(table: Row, parameters: Parameters) -> Row | None:
    cidr = _cidr_parameter(parameters, "DestinationCidrBlock")
    static_routes = (route for route in table["Routes"] if route["Origin"] != _PROPAGATED_ORIGIN)
    return next((route for route in static_routes if route.get("DestinationCidrBlock") == cidr), None)


def _propagate_vgw_routes(document: Document, parameters: Parameters) -> Row:
    """Enable propagation for a route table, and copy in the routes that the gateway now propagates.

    They are taken from the other tables; the VPC's main table always has them.
    """
    table = _find_row(document, "RouteTables", "RouteTableId", parameters)
    gateway_id = _find_row(document, "VpnGateways", "VpnGatewayId", {"VpnGatewayId": parameters.get("GatewayId")})[
        "VpnGatewayId"
    ]
    routes = [
        route
        for other_table in document["RouteTables"]
        for route in other_table["Routes"]
        if route["Origin"] == _PROPAGATED_ORIGIN
    ]
    table["PropagatingVgws"] = [{"GatewayId": gateway_id}]
    for route in routes:
        if route not in table["Routes"]:
            table["Routes"].append(dict(route))
    return {}


def _create_acl_entry(document: Document, parameters: Parameters) -> Row:
    acl = _find_row(document, "NetworkAcls", "NetworkAclId", parameters)
    entry = _build_acl_entry(parameters)
    if _find_acl_entry(acl, parameters) is not None:
        raise AwsError(
            "NetworkAclEntryAlreadyExists", f"An entry with rule number {entry['RuleNumber']} already exists."
        )
    # The count includes the default deny rule of this direction, which is outside the limit.
    if sum(other_entry["Egress"] == entry["Egress"] for other_entry in acl["Entries"]) > _MAX_ACL_RULES:
        raise AwsError("NetworkAclEntryLimitExceeded", "The maximum number of network acl entries has been reached.")
    acl["Entries"].append(entry)
    return {}


def _replace_acl_entry(document: Document, parameters: Parameters) -> Row:
    _build_acl_entry(parameters)  # a request that is refused changes nothing
    _delete_acl_entry(document, parameters)
    return _create_acl_entry(document, parameters)


def _delete_acl_entry(document: Document, parameters: Parameters) -> Row:
    acl = _find_row(document, "NetworkAcls", "NetworkAclId", parameters)
    entry = _find_acl_entry(acl, parameters)
    if entry is None:
        raise AwsError(
            "InvalidNetworkAclEntry.NotFound", f"No entry with rule number {parameters['RuleNumber']} exists."
        )
    acl["Entries"].remove(entry)
    return {}


def _build_acl_entry(parameters: Parameters) -> Row:
    protocol = _require_parameter(parameters, "Protocol")
    action = _require_parameter(parameters, "RuleAction")
    if action not in ("allow", "deny"):
        raise _invalid_value_error("RuleAction", action)
    cidr_member = "Ipv6CidrBlock" if "Ipv6CidrBlock" in parameters else "CidrBlock"
    entry: Row = {
        "RuleNumber": _integer_parameter(parameters, "RuleNumber", 1, _LAST_RULE_NUMBER),
        "Egress": parameters.get("Egress") == "true",
        "RuleAction": action,
        "Protocol": protocol,
        cidr_member: _cidr_parameter(parameters, cidr_member),
    }
    if protocol in ("6", "17"):
        entry["PortRange"] = {
            end: _integer_parameter(parameters, f"PortRange.{end}", 0, 65535) for end in ("From", "To")
        }
    return entry


def _find_acl_entry(acl: Row, parameters: Parameters) -> Row | None:
    number_and_direction = (
        _integer_parameter(parameters, "RuleNumber", 1, _LAST_RULE_NUMBER),
        parameters.get("Egress") == "true",
    )
    return next(
        (entry for entry in acl["Entries"] if (entry["RuleNumber"], entry["Egress"]) == number_and_direction), None
    )


def _request_peering(document: Document, parameters: Parameters) -> Row:
    requester = _find_row(document, "Vpcs", "VpcId", parameters)
    accepter = _find_row(document, "Vpcs", "VpcId", {"VpcId": parameters.get("PeerVpcId")})
    peerings = document["VpcPeeringConnections"]
    seed = f"{requester['VpcId']} {accepter['VpcId']} {len(peerings)}"
    peering = {
        "VpcPeeringConnectionId": f"pcx-{hashlib.sha256(seed.encode()).hexdigest()[:17]}",
        "Status": {"Code": "pending-acceptance", "Message": f"Pending Acceptance by {accepter['OwnerId']}"},
        "RequesterVpcInfo": _peering_vpc_info(requester, parameters["Region"]),
        "AccepterVpcInfo": _peering_vpc_info(accepter, parameters["Region"]),
    }
    peerings.append(peering)
    return {"VpcPeeringConnection": peering}


def _peering_vpc_info(vpc: Row, region: str) -> Row:
    cidr = vpc["CidrBlock"]
    owner = {"OwnerId": vpc["OwnerId"], "Region": region}
    return {**owner, "VpcId": vpc["VpcId"], "CidrBlock": cidr, "CidrBlockSet": [{"CidrBlock": cidr}]}


def _accept_peering(document: Document, parameters: Parameters) -> Row:
    peering = _find_row(document, "VpcPeeringConnections", "VpcPeeringConnectionId", parameters)
    if peering["Status"]["Code"] != "pending-acceptance":
        raise AwsError("InvalidStateTransition", f"Invalid state transition from {peering['Status']['Code']} to active")
    peering["Status"] = {"Code": "active", "Message": "Active"}
    for table in document["RouteTables"]:
        for route in table["Routes"]:
            if route.get("VpcPeeringConnectionId") == peering["VpcPeeringConnectionId"]:
                route["State"] = "active"
    return {"VpcPeeringConnection": peering}


def _modify_attachment(document: Document, parameters: Parameters) -> Row:
    attachment = _find_row(document, "TransitGatewayVpcAttachments", "TransitGatewayAttachmentId", parameters)
    zones_by_subnet = {
        row["SubnetId"]: row["AvailabilityZone"] for row in document["Subnets"] if row["VpcId"] == attachment["VpcId"]
    }
    kept_ids = [
        subnet_id
        for subnet_id in attachment["SubnetIds"]
        if subnet_id not in _list_parameter(parameters, "RemoveSubnetIds")
    ]
    subnet_ids = [*kept_ids, *_list_parameter(parameters, "AddSubnetIds")]
    if not zones_by_subnet.keys() >= set(subnet_ids):
        raise AwsError("InvalidSubnetID.NotFound", f"A subnet does not exist in {attachment['VpcId']}")
    if len({zones_by_subnet[subnet_id] for subnet_id in subnet_ids}) < len(subnet_ids):
        raise AwsError("DuplicateSubnetsInSameZone", "Duplicate Subnets for same AZ")
    attachment["SubnetIds"] = subnet_ids
    for option in attachment["Options"]:
        attachment["Options"][option] = parameters.get(f"Options.{option}", attachment["Options"][option])
    return {"TransitGatewayVpcAttachment": attachment}


def _propagate_attachment(document: Document, parameters: Parameters) -> Row:
    """Let a VPC attachment propagate into a transit gateway route table, and add the route to its VPC.

    The sections `TgwPropagations` and `TgwRoutes` map a route table's id to its propagating attachment ids and to its
    routes.
    """
    table_id = parameters["TransitGatewayRouteTableId"]
    hop = _transit_hop(document, parameters)
    if hop["TransitGatewayAttachmentId"] in document["TgwPropagations"][table_id]:
        raise AwsError("TransitGatewayRouteTablePropagation.Duplicate", f"The propagation to {table_id} already exists")
    cidr = _find_row(document, "Vpcs", "VpcId", {"VpcId": hop["ResourceId"]})["CidrBlock"]
    document["TgwPropagations"][table_id].append(hop["TransitGatewayAttachmentId"])
    document["TgwRoutes"][table_id].append(_transit_route(cidr, "propagated", hop))
    return {"Propagation": {**hop, "TransitGatewayRouteTableId": table_id, "State": "enabled"}}


def _create_transit_route(document: Document, parameters: Parameters) -> Row:
    routes = document["TgwRoutes"][parameters["TransitGatewayRouteTableId"]]
    cidr = _cidr_parameter(parameters, "DestinationCidrBlock")
    if any((route.get("DestinationCidrBlock"), route["Type"]) == (cidr, "static") for route in routes):
        raise AwsError("RouteAlreadyExists", f"Route {cidr} already exists in the transit gateway route table")
    route: Row = {"DestinationCidrBlock": cidr, "Type": "static", "State": "blackhole"}
    if parameters.get("Blackhole") != "true":
        route = _transit_route(cidr, "static", _transit_hop(document, parameters))
    routes.append(route)
    return {"Route": route}


def _delete_transit_route(document: Document, parameters: Parameters) -> Row:
    routes = document["TgwRoutes"][parameters["TransitGatewayRouteTableId"]]
    cidr = _cidr_parameter(parameters, "DestinationCidrBlock")
    for route in routes:
        if (route.get("DestinationCidrBlock"), route["Type"]) == (cidr, "static"):
            routes.remove(route)
            return {"Route": route | {"State": "deleted"}}
    raise AwsError("InvalidRoute.NotFound", f"No static route {cidr} in the transit gateway route table")


def _transit_hop(document: Document, parameters: Parameters) -> Row:
    """Return the attachment that a request names, in the form that a transit gateway route has it."""
    attachment = _find_row(document, "TransitGatewayAttachments", "TransitGatewayAttachmentId", parameters)
    return {name: attachment[name] for name in ("TransitGatewayAttachmentId", "ResourceType", "ResourceId")}


def _transit_route(cidr: str, kind: str, hop: Row) -> Row:
    return {"DestinationCidrBlock": cidr, "Type": kind, "State": "active", "TransitGatewayAttachments": [hop]}


def _update_association(document: Document, parameters: Parameters) -> Row:
    """Change the allowed prefixes of a Direct Connect gateway association, and the advertised routes.

    Through a virtual private gateway, a VPC's prefix is advertised if an allowed prefix is equal to it or wider.
    """
    association = _find_row(document, "DxAssociations", "associationId", parameters)
    added = [
        {"cidr": _cidr_parameter(entry, "cidr")}
        for entry in parameters.get("addAllowedPrefixesToDirectConnectGateway", ())
    ]
    removed = parameters.get("removeAllowedPrefixesToDirectConnectGateway", ())
    kept = [entry for entry in association["allowedPrefixesToDirectConnectGateway"] if entry not in (*removed, *added)]
    association["allowedPrefixesToDirectConnectGateway"] = [*kept, *added]
    # The first VPC is that of the HSMs.
    vpc_cidr = document["Vpcs"][0]["CidrBlock"]
    allowed = [ip_network(entry["cidr"]) for entry in (*kept, *added)]
    is_advertised = any(
        prefix.overlaps(ip_network(vpc_cidr)) and prefix.prefixlen <= ip_network(vpc_cidr).prefixlen
        for prefix in allowed
    )
    # Each virtual interface keeps the routes that it "accepted" from on premises.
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
"""For each operation, the parameters that hold the ids of what it changes (separated by spaces), and its edit."""

DIRECT_CONNECT_EDITS: Mapping[str, Edit] = {"UpdateDirectConnectGatewayAssociation": _update_association}


def _find_row(document: Document, section: str, id_member: str, parameters: Parameters) -> Row:
    """Return the row of a section whose `id_member` equals the parameter of that name, or raise AwsError."""
    identifier = _require_parameter(parameters, id_member)
    rows: list[Row] = document[section]
    for row in rows:
        if row[id_member] == identifier:
            return row
    raise AwsError(f"Invalid{id_member.removesuffix('Id')}ID.NotFound", f"The ID '{identifier}' does not exist")


def _require_parameter(parameters: Parameters, name: str) -> str:
    if not parameters.get(name):
        raise AwsError("MissingParameter", f"The request must contain the parameter {name}")
    return str(parameters[name])


def _list_parameter(parameters: Parameters, name: str) -> list[str]:
    """Return the values of a list parameter, which a form sends as `NAME.1`, `NAME.2` and so on."""
    return [value for key, value in parameters.items() if key.startswith(f"{name}.")]


def _cidr_parameter(parameters: Parameters, name: str) -> str:
    text = _require_parameter(parameters, name)
    try:
        return str(ip_network(text, strict=False))
    except ValueError:
        raise _invalid_value_error(name, text) from None


def _integer_parameter(parameters: Parameters, name: str, minimum: int, maximum: int) -> int:
    text = _require_parameter(parameters, name)
    if not text.isdecimal() or not minimum <= int(text) <= maximum:
        raise _invalid_value_error(name, text)
    return int(text)


def _invalid_value_error(name: str, value: str) -> AwsError:
    return AwsError("InvalidParameterValue", f"Value ({value}) for parameter {name} is invalid.")
