"""The describe operations of EC2 and Direct Connect, answered from the lab's network document.

Rows are selected by ids, by filters with wildcards, or by the id of the object they belong to. Page sizes are ignored:
an answer always has all rows.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from hsmctl.lab.aws.protocol import AwsError
from hsmctl.lab.network.vpc import Document, Row
from hsmctl.net.rules.aws_query import NetworkKind

Answer = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class DescribeRequest:
    """The selection in a describe request."""

    parameters: Mapping[str, str] = field(default_factory=dict)
    """Parameters with a single value."""
    ids: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Requested ids, by the member that has them."""
    filters: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Requested values, by the name of the filter."""


Describe = Callable[[Document, DescribeRequest], Answer]


def _listed_rows(kind: NetworkKind, *path: str) -> Describe:
    """An operation that returns the selected rows of a section, nested below these members of the answer."""

    def describe(document: Document, parse_request: DescribeRequest) -> Answer:
        rows = select_rows(document[kind], parse_request)
        answer: Any = rows
        for key in reversed(path):
            if key == path[0]:
                answer = {key: answer}
            elif rows:
                answer = [{key: answer}]
            else:
                answer = []
        found: Answer = answer
        return found

    return describe


def _rows_of_object(kind: NetworkKind, key: str, parameter: str) -> Describe:
    """An operation that returns the rows that belong to the id in a parameter."""

    def describe(document: Document, parse_request: DescribeRequest) -> Answer:
        wanted = parse_request.parameters.get(parameter, "")
        if wanted not in document[kind]:
            raise AwsError(f"Invalid{parameter.removesuffix('Id')}ID.NotFound", f"{parameter} {wanted} does not exist.")
        return {key: select_rows(document[kind][wanted], parse_request)}

    return describe


def _propagations(document: Document, parse_request: DescribeRequest) -> Answer:
    """The attachments that propagate routes into a transit gateway route table; the document has only their ids."""
    ids = _rows_of_object(NetworkKind.TRANSIT_PROPAGATIONS, "ids", "TransitGatewayRouteTableId")
    names = ids(document, DescribeRequest(parameters=parse_request.parameters))["ids"]
    rows = [{"TransitGatewayAttachmentId": name, "State": "enabled"} for name in names]
    return {"TransitGatewayRouteTablePropagations": rows}


def _direct_connect_rows(parameter: str, kind: NetworkKind, key: str, *member: str) -> Describe:
    """A Direct Connect operation that returns all rows or, if the parameter is given, those with its value."""

    def describe(document: Document, parse_request: DescribeRequest) -> Answer:
        wanted = parse_request.parameters.get(parameter)
        path = member or (parameter,)
        return {key: [row for row in document[kind] if wanted is None or wanted in values(row, path)]}

    return describe


def _interface_routes(document: Document, parse_request: DescribeRequest) -> Answer:
    return {
        "routes": document[NetworkKind.VIRTUAL_INTERFACE_ROUTES].get(parse_request.parameters["virtualInterfaceId"], [])
    }


EC2: Mapping[str, Describe] = {
    "DescribeVpcs": _listed_rows(NetworkKind.VPCS, "Vpcs"),
    "DescribeSubnets": _listed_rows(NetworkKind.SUBNETS, "Subnets"),
    "DescribeRouteTables": _listed_rows(NetworkKind.ROUTE_TABLES, "RouteTables"),
    "DescribeNetworkAcls": _listed_rows(NetworkKind.NETWORK_ACLS, "NetworkAcls"),
    "DescribeSecurityGroups": _listed_rows(NetworkKind.SECURITY_GROUPS, "SecurityGroups"),
    "DescribeNetworkInterfaces": _listed_rows(NetworkKind.INTERFACES, "NetworkInterfaces"),
    "DescribeInstances": _listed_rows(NetworkKind.INSTANCES, "Reservations", "Instances"),
    "DescribeVpcPeeringConnections": _listed_rows(NetworkKind.PEERINGS, "VpcPeeringConnections"),
    "DescribeTransitGateways": _listed_rows(NetworkKind.TRANSIT_GATEWAYS, "TransitGateways"),
    "DescribeTransitGatewayAttachments": _listed_rows(NetworkKind.TRANSIT_ATTACHMENTS, "TransitGatewayAttachments"),
    "DescribeTransitGatewayVpcAttachments": _listed_rows(NetworkKind.VPC_ATTACHMENTS, "TransitGatewayVpcAttachments"),
    "DescribeTransitGatewayPeeringAttachments": _listed_rows(
        NetworkKind.TRANSIT_PEERINGS, "TransitGatewayPeeringAttachments"
    ),
    "SearchTransitGatewayRoutes": _rows_of_object(NetworkKind.TRANSIT_ROUTES, "Routes", "TransitGatewayRouteTableId"),
    "GetTransitGatewayRouteTablePropagations": _propagations,
    "DescribeVpnGateways": _listed_rows(NetworkKind.VPN_GATEWAYS, "VpnGateways"),
    "DescribeVpnConnections": _listed_rows(NetworkKind.VPNS, "VpnConnections"),
    "DescribeNatGateways": _listed_rows(NetworkKind.NAT_GATEWAYS, "NatGateways"),
    "GetManagedPrefixListEntries": _rows_of_object(NetworkKind.PREFIX_LISTS, "Entries", "PrefixListId"),
}
"""The EC2 operations that are answered from the document."""

DIRECT_CONNECT: Mapping[str, Describe] = {
    "DescribeConnections": _direct_connect_rows("connectionId", NetworkKind.DX_CONNECTIONS, "connections"),
    "DescribeVirtualInterfaces": _direct_connect_rows(
        "virtualInterfaceId", NetworkKind.VIRTUAL_INTERFACES, "virtualInterfaces"
    ),
    "ListVirtualInterfaceRoutes": _interface_routes,
    "DescribeDirectConnectGateways": _direct_connect_rows(
        "directConnectGatewayId", NetworkKind.DX_GATEWAYS, "directConnectGateways"
    ),
    "DescribeDirectConnectGatewayAssociations": _direct_connect_rows(
        "associatedGatewayId",
        NetworkKind.DX_ASSOCIATIONS,
        "directConnectGatewayAssociations",
        "associatedGateway",
        "id",
    ),
    "DescribeDirectConnectGatewayAttachments": _direct_connect_rows(
        "directConnectGatewayId", NetworkKind.DX_ATTACHMENTS, "directConnectGatewayAttachments"
    ),
}
"""The Direct Connect operations that are answered from the document."""

ROWS: Mapping[str, tuple[str, ...]] = {
    **{name: (name.removeprefix("Describe"),) for name in EC2},
    "DescribeInstances": ("Reservations", "Instances"),
    "SearchTransitGatewayRoutes": ("Routes",),
    "GetTransitGatewayRouteTablePropagations": ("TransitGatewayRouteTablePropagations",),
    "GetManagedPrefixListEntries": ("Entries",),
}
"""The members below which EC2's answers have their rows."""

_OTHER_NAMES: Mapping[str, str] = {
    "addresses": "PrivateIpAddresses",
    "association": "Associations",
    "attachment.vpc-id": "VpcAttachments.VpcId",
    "attachment.state": "VpcAttachments.State",
    "entry": "Entries",
    "instance-state-name": "State.Name",
    "ip-permission": "IpPermissions",
    "route": "Routes",
    "route-search.exact-match": "DestinationCidrBlock",
    "status-code": "Status.Code",
}
"""Filters, or their first parts, whose name is not that of the member in lower case with hyphens."""


def select_rows(rows: Sequence[Row], parse_request: DescribeRequest) -> list[Row]:
    """The rows that have a requested id and match every filter."""
    found = list(rows)
    for member, wanted in parse_request.ids.items():
        there = {row.get(member) for row in rows}
        if missing := [name for name in wanted if name not in there]:
            kind = "Group" if member == "GroupId" else f"{member.removesuffix('Id')}ID"
            raise AwsError(f"Invalid{kind}.NotFound", f"The ID '{', '.join(missing)}' does not exist")
        found = [row for row in found if row.get(member) in wanted]
    for name, patterns in parse_request.filters.items():
        found = [row for row in found if _matches_filter(row, name, patterns)]
    return found


def values(row: object, path: Sequence[str]) -> Iterator[object]:
    """All values at a path of members; lists on the path are searched item by item."""
    if isinstance(row, list):
        for item in row:
            yield from values(item, path)
    elif not path:
        yield row
    elif isinstance(row, dict) and path[0] in row:
        yield from values(row[path[0]], path[1:])


def member_paths(name: str) -> tuple[tuple[str, ...], ...]:
    """The member paths for a filter: `vpc-id` is VpcId; `group-id` is GroupId, also below Groups."""
    first, dot, rest = name.partition(".")
    spelt = _OTHER_NAMES.get(name) or f"{_OTHER_NAMES.get(first, _camel(first))}{dot}{_camel(rest)}"
    path = tuple(spelt.split("."))
    if name == "group-id":
        return (path, ("Groups", *path))
    return (path,)


def _matches_filter(row: Row, name: str, patterns: Sequence[str]) -> bool:
    if name.startswith("tag:") or name in ("tag-key", "tag-value"):
        return False  # the document has no tags
    texts = [_text(value) for path in member_paths(name) for value in values(row, path)]
    return any(_pattern(pattern).fullmatch(text) for pattern in patterns for text in texts)


def _pattern(wildcards: str) -> re.Pattern[str]:
    """The pattern for a filter value, in which `*` and `?` are wildcards (EC2 user guide, "List and filter")."""
    return re.compile(re.escape(wildcards).replace(r"\*", ".*").replace(r"\?", "."), re.DOTALL)


def _text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return str(value)


def _camel(words: str) -> str:
    """`vpc-id` as VpcId; works on each part between dots."""
    return ".".join("".join(word[:1].upper() + word[1:] for word in part.split("-")) for part in words.split("."))
