"""The describe operations of EC2 and Direct Connect, answered from the lab's network document.

The document is a dict that describes the whole emulated network. Each section, such as `Subnets`, holds "rows": objects
in the format of AWS's answers. The tables `EC2` and `DIRECT_CONNECT` map each operation to a function that selects rows
by id, by filters with wildcards, or by the id of the object they belong to; `network_operations.py` calls these
functions. Page sizes are ignored, so an answer always has all rows.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from hsmctl.lab.aws.protocol import AwsError
from hsmctl.lab.network.vpc import Document, Row
from hsmctl.net.rules.aws_query import NetworkKind

type Answer = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class DescribeRequest:
    """The parameters of a describe request that select rows."""

    parameters: Mapping[str, str] = field(default_factory=dict)
    """Parameters with a single value."""
    ids: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The requested ids, by the name of the row member that holds such an id, such as `VpcId`."""
    filters: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Requested values, by the name of the filter."""


type Describe = Callable[[Document, DescribeRequest], Answer]


def _section_operation(kind: NetworkKind, *path: str) -> Describe:
    """Build an operation that returns the selected rows of a section, nested below the members in `path`.

    The path `"Vpcs"` gives `{"Vpcs": rows}`. The path `"Reservations", "Instances"` gives `{"Reservations":
    [{"Instances": rows}]}`, or `{"Reservations": []}` if no row is selected.

    Args:
        kind: The name of the document's section.
    """

    def describe(document: Document, request: DescribeRequest) -> Answer:
        rows = select_rows(document[kind], request)
        answer: Any = rows
        for key in reversed(path):
            if key == path[0]:
                answer = {key: answer}
            elif rows:
                answer = [{key: answer}]
            else:
                answer = []
        typed_answer: Answer = answer
        return typed_answer

    return describe


def _child_rows_operation(kind: NetworkKind, key: str, parameter: str) -> Describe:
    """Build an operation that returns the rows of one object, such as the entries of a prefix list.

    Args:
        kind: The section, which maps each object's id to its rows.
        key: The member of the answer that holds the rows.
        parameter: The parameter of the request that holds the object's id.
    """

    def describe(document: Document, request: DescribeRequest) -> Answer:
        object_id = request.parameters.get(parameter, "")
        if object_id not in document[kind]:
            raise AwsError(
                f"Invalid{parameter.removesuffix('Id')}ID.NotFound", f"{parameter} {object_id} does not exist."
            )
        return {key: select_rows(document[kind][object_id], request)}

    return describe


def _describe_propagations(document: Document, request: DescribeRequest) -> Answer:
    """Return the attachments that propagate routes into a transit gateway route table.

    The document stores only their ids, so the rows are built here.
    """
    describe_ids = _child_rows_operation(NetworkKind.TRANSIT_PROPAGATIONS, "ids", "TransitGatewayRouteTableId")
    attachment_ids = describe_ids(document, DescribeRequest(parameters=request.parameters))["ids"]
    rows = [{"TransitGatewayAttachmentId": attachment_id, "State": "enabled"} for attachment_id in attachment_ids]
    return {"TransitGatewayRouteTablePropagations": rows}


def _direct_connect_operation(parameter: str, kind: NetworkKind, key: str, *member: str) -> Describe:
    """Build a Direct Connect operation that returns a section's rows, filtered by one optional parameter.

    Args:
        parameter: The parameter of the request to filter by.
        kind: The section.
        key: The member of the answer that holds the rows.
        *member: The path of the row member that is compared; by default the parameter's name.
    """

    def describe(document: Document, request: DescribeRequest) -> Answer:
        requested_value = request.parameters.get(parameter)
        path = member or (parameter,)
        return {
            key: [
                row for row in document[kind] if requested_value is None or requested_value in values_at_path(row, path)
            ]
        }

    return describe


def _list_interface_routes(document: Document, request: DescribeRequest) -> Answer:
    return {"routes": document[NetworkKind.VIRTUAL_INTERFACE_ROUTES].get(request.parameters["virtualInterfaceId"], [])}


EC2: Mapping[str, Describe] = {
    "DescribeVpcs": _section_operation(NetworkKind.VPCS, "Vpcs"),
    "DescribeSubnets": _section_operation(NetworkKind.SUBNETS, "Subnets"),
    "DescribeRouteTables": _section_operation(NetworkKind.ROUTE_TABLES, "RouteTables"),
    "DescribeNetworkAcls": _section_operation(NetworkKind.NETWORK_ACLS, "NetworkAcls"),
    "DescribeSecurityGroups": _section_operation(NetworkKind.SECURITY_GROUPS, "SecurityGroups"),
    "DescribeNetworkInterfaces": _section_operation(NetworkKind.INTERFACES, "NetworkInterfaces"),
    "DescribeInstances": _section_operation(NetworkKind.INSTANCES, "Reservations", "Instances"),
    "DescribeVpcPeeringConnections": _section_operation(NetworkKind.PEERINGS, "VpcPeeringConnections"),
    "DescribeTransitGateways": _section_operation(NetworkKind.TRANSIT_GATEWAYS, "TransitGateways"),
    "DescribeTransitGatewayAttachments": _section_operation(
        NetworkKind.TRANSIT_ATTACHMENTS, "TransitGatewayAttachments"
    ),
    "DescribeTransitGatewayVpcAttachments": _section_operation(
        NetworkKind.VPC_ATTACHMENTS, "TransitGatewayVpcAttachments"
    ),
    "DescribeTransitGatewayPeeringAttachments": _section_operation(
        NetworkKind.TRANSIT_PEERINGS, "TransitGatewayPeeringAttachments"
    ),
    "SearchTransitGatewayRoutes": _child_rows_operation(
        NetworkKind.TRANSIT_ROUTES, "Routes", "TransitGatewayRouteTableId"
    ),
    "GetTransitGatewayRouteTablePropagations": _describe_propagations,
    "DescribeVpnGateways": _section_operation(NetworkKind.VPN_GATEWAYS, "VpnGateways"),
    "DescribeVpnConnections": _section_operation(NetworkKind.VPNS, "VpnConnections"),
    "DescribeClientVpnEndpoints": _section_operation(NetworkKind.CLIENT_VPNS, "ClientVpnEndpoints"),
    "DescribeClientVpnTargetNetworks": _child_rows_operation(
        NetworkKind.CLIENT_VPN_TARGETS, "ClientVpnTargetNetworks", "ClientVpnEndpointId"
    ),
    "DescribeClientVpnRoutes": _child_rows_operation(NetworkKind.CLIENT_VPN_ROUTES, "Routes", "ClientVpnEndpointId"),
    "DescribeClientVpnAuthorizationRules": _child_rows_operation(
        NetworkKind.CLIENT_VPN_RULES, "AuthorizationRules", "ClientVpnEndpointId"
    ),
    "DescribeNatGateways": _section_operation(NetworkKind.NAT_GATEWAYS, "NatGateways"),
    "GetManagedPrefixListEntries": _child_rows_operation(NetworkKind.PREFIX_LISTS, "Entries", "PrefixListId"),
}
"""The EC2 operations that are answered from the document."""

DIRECT_CONNECT: Mapping[str, Describe] = {
    "DescribeConnections": _direct_connect_operation("connectionId", NetworkKind.DX_CONNECTIONS, "connections"),
    "DescribeVirtualInterfaces": _direct_connect_operation(
        "virtualInterfaceId", NetworkKind.VIRTUAL_INTERFACES, "virtualInterfaces"
    ),
    "ListVirtualInterfaceRoutes": _list_interface_routes,
    "DescribeDirectConnectGateways": _direct_connect_operation(
        "directConnectGatewayId", NetworkKind.DX_GATEWAYS, "directConnectGateways"
    ),
    "DescribeDirectConnectGatewayAssociations": _direct_connect_operation(
        "associatedGatewayId",
        NetworkKind.DX_ASSOCIATIONS,
        "directConnectGatewayAssociations",
        "associatedGateway",
        "id",
    ),
    "DescribeDirectConnectGatewayAttachments": _direct_connect_operation(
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
    "DescribeClientVpnRoutes": ("Routes",),
    "DescribeClientVpnAuthorizationRules": ("AuthorizationRules",),
}
"""For each EC2 operation, the path of members at which its answer has the rows."""

_IRREGULAR_FILTER_MEMBERS: Mapping[str, str] = {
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
"""The row members for those filter names, or first parts of names, that do not simply convert to PascalCase."""


def select_rows(rows: Sequence[Row], request: DescribeRequest) -> list[Row]:
    """Return the rows that have a requested id and match every filter; raise AwsError for an unknown id."""
    selected = list(rows)
    for member, requested_ids in request.ids.items():
        existing_ids = {row.get(member) for row in rows}
        if missing := [name for name in requested_ids if name not in existing_ids]:
            kind = "Group" if member == "GroupId" else f"{member.removesuffix('Id')}ID"
            raise AwsError(f"Invalid{kind}.NotFound", f"The ID '{', '.join(missing)}' does not exist")
        selected = [row for row in selected if row.get(member) in requested_ids]
    for name, patterns in request.filters.items():
        selected = [row for row in selected if _matches_filter(row, name, patterns)]
    return selected


def values_at_path(row: object, path: Sequence[str]) -> Iterator[object]:
    """Yield all values at a path of members. Lists on the path are searched item by item."""
    if isinstance(row, list):
        for item in row:
            yield from values_at_path(item, path)
    elif not path:
        yield row
    elif isinstance(row, dict) and path[0] in row:
        yield from values_at_path(row[path[0]], path[1:])


def member_paths(name: str) -> tuple[tuple[str, ...], ...]:
    """Return the paths of the row members that a filter tests.

    For example, `vpc-id` tests `VpcId`, and `group-id` tests both `GroupId` and `Groups.GroupId`.
    """
    first, dot, rest = name.partition(".")
    dotted_path = (
        _IRREGULAR_FILTER_MEMBERS.get(name)
        or f"{_IRREGULAR_FILTER_MEMBERS.get(first, _to_pascal_case(first))}{dot}{_to_pascal_case(rest)}"
    )
    path = tuple(dotted_path.split("."))
    if name == "group-id":
        return (path, ("Groups", *path))
    return (path,)


def _matches_filter(row: Row, name: str, patterns: Sequence[str]) -> bool:
    if name.startswith("tag:") or name in ("tag-key", "tag-value"):
        return False  # the document has no tags
    texts = [_filter_text(value) for path in member_paths(name) for value in values_at_path(row, path)]
    return any(_wildcard_regex(pattern).fullmatch(text) for pattern in patterns for text in texts)


def _wildcard_regex(wildcards: str) -> re.Pattern[str]:
    """Compile a filter value, in which `*` and `?` are wildcards (EC2 user guide, "List and filter")."""
    return re.compile(re.escape(wildcards).replace(r"\*", ".*").replace(r"\?", "."), re.DOTALL)


def _filter_text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return str(value)


def _to_pascal_case(words: str) -> str:
    """Convert `vpc-id` to `VpcId`, separately for each part between dots."""
    return ".".join("".join(word[:1].upper() + word[1:] for word in part.split("-")) for part in words.split("."))
