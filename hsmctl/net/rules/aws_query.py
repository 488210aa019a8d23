"""Defines queries about network resources and their responses, independently of the AWS API.

The snapshot collector builds the queries, and `io/aws_network.py` runs them. A query names one kind of resource in one
region, and how to select the resources. The response has the rows of the describe_* calls without secrets, or the
reason why there are none.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

type JsonObject = Mapping[str, object]
"""One resource from a describe_* response, as parsed JSON."""


class NetworkKind(StrEnum):
    """Kinds of objects; the values are the sections of a snapshot."""

    VPCS = "Vpcs"
    SUBNETS = "Subnets"
    ROUTE_TABLES = "RouteTables"
    NETWORK_ACLS = "NetworkAcls"
    SECURITY_GROUPS = "SecurityGroups"
    INTERFACES = "NetworkInterfaces"
    INSTANCES = "Instances"
    NAT_GATEWAYS = "NatGateways"
    VPC_ENDPOINTS = "VpcEndpoints"
    PREFIX_LISTS = "PrefixLists"
    PEERINGS = "VpcPeeringConnections"
    TRANSIT_GATEWAYS = "TransitGateways"
    TRANSIT_ATTACHMENTS = "TransitGatewayAttachments"
    VPC_ATTACHMENTS = "TransitGatewayVpcAttachments"
    TRANSIT_PEERINGS = "TransitGatewayPeeringAttachments"
    TRANSIT_ROUTES = "TgwRoutes"
    TRANSIT_PROPAGATIONS = "TgwPropagations"
    VPN_GATEWAYS = "VpnGateways"
    VPNS = "VpnConnections"
    VIRTUAL_INTERFACES = "VirtualInterfaces"
    VIRTUAL_INTERFACE_ROUTES = "VifRoutes"
    DX_GATEWAYS = "DxGateways"
    DX_ASSOCIATIONS = "DxAssociations"
    DX_ATTACHMENTS = "DxAttachments"
    DX_CONNECTIONS = "DxConnections"
    CLIENT_VPNS = "ClientVpnEndpoints"
    CLIENT_VPN_TARGETS = "ClientVpnTargetNetworks"
    CLIENT_VPN_ROUTES = "ClientVpnRoutes"
    CLIENT_VPN_RULES = "ClientVpnAuthorizationRules"


CLIENT_VPN_DETAILS = (NetworkKind.CLIENT_VPN_TARGETS, NetworkKind.CLIENT_VPN_ROUTES, NetworkKind.CLIENT_VPN_RULES)


READ_ONE_BY_ONE = frozenset(
    {
        NetworkKind.PREFIX_LISTS,
        NetworkKind.TRANSIT_ROUTES,
        NetworkKind.TRANSIT_PROPAGATIONS,
        NetworkKind.VIRTUAL_INTERFACE_ROUTES,
        *CLIENT_VPN_DETAILS,
    }
)
"""Kinds that are read for one id at a time and stored under it."""


class SelectBy(StrEnum):
    """How a query selects its objects."""

    BY_ID = "id"
    BY_VPC = "vpc"
    BY_SUBNET = "subnet"
    BETWEEN_VPCS = "vpcs"
    """Peerings that have both ends in these VPCs."""
    BY_GATEWAY = "gateway"
    """Resources that belong to these virtual private gateways or transit gateways."""
    BY_INSTANCE = "instance"
    BY_GROUP = "group"
    """Interfaces with one of these security groups."""
    BY_ADDRESS = "address"
    ALL = "all"
    """Everything that the account has in the region."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkQuery:
    """The objects of one kind in one region that match any of the values."""

    kind: NetworkKind
    region: str
    select_by: SelectBy
    values: tuple[str, ...] = ()
    account: str = ""
    """The account to ask; "" for the context's own."""

    def __str__(self) -> str:
        return f"{self.kind} of {self.region}"


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkAnswer:
    """The objects of a query that exist and are visible to the account."""

    rows: tuple[JsonObject, ...]
    fetched_at: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkFailure:
    """Why a query has no answer: the IAM action it needs, and AWS's reason."""

    action: str
    why: str
    denied: bool
    """Whether IAM denied it; otherwise a retry may work."""
