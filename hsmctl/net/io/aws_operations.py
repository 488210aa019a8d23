"""Lists, for each kind of network resource, the AWS operation that returns it and the fields to keep.

`aws_network.py` makes its requests from this table. Every kept field is named here, and a name applies at every depth
of the response. All other fields are dropped as soon as they are read: pre-shared keys, configurations of customer
gateways, BGP keys, router configurations, tags, descriptions.

Filters are used even where a list of ids would work, because one unknown id in such a list fails the whole call.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import Any

from hsmctl.net.rules.aws_query import NetworkKind, SelectBy

type Request = Mapping[str, Any]
"""The parameters of one call."""

type MakeRequests = Callable[[Sequence[str]], Iterator[Request]]
"""A function that turns filter values, such as ids, into the parameters of one or more calls."""

MAX_VALUES = 200
"""Most values in one EC2 filter (EC2 API reference, "Query requests")."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AwsOperation:
    """One operation of EC2 or Direct Connect; its IAM action has the same name."""

    service: str = "ec2"
    operation: str
    rows: tuple[str, ...]
    """Keys that lead to the rows, outermost first."""
    ask: Mapping[SelectBy, MakeRequests]
    """For each supported way of selecting resources, the function that builds the requests."""
    kept: frozenset[str]
    """The names of the response fields to keep, at any depth."""
    fixed: Request = field(default_factory=dict)
    """The parameters that are added to every call."""
    hides_managed: bool = False
    """Whether it lists what other services manage only on request."""

    @property
    def action(self) -> str:
        """The IAM action (service authorization reference)."""
        return f"{self.service}:{self.operation}"


def _fields(text: str) -> frozenset[str]:
    return frozenset(text.split())


def _by_filters(*names: str, parameter: str = "Filters") -> MakeRequests:
    """Return a request builder that sets each of the named filters to the values, in chunks."""

    def ask(values: Sequence[str]) -> Iterator[Request]:
        for batch in batched(values, MAX_VALUES):
            yield {parameter: [{"Name": name, "Values": list(batch)} for name in names]}

    return ask


def _one_call_each(parameter: str) -> MakeRequests:
    """Return a request builder that makes one call per value, for operations that accept no list."""

    def ask(values: Sequence[str]) -> Iterator[Request]:
        for value in values:
            yield {parameter: value}

    return ask


def _request_all(_: Sequence[str]) -> Iterator[Request]:
    yield {}


def _requests_by_address(values: Sequence[str]) -> Iterator[Request]:
    """Yield requests for interfaces by address; EC2 has one filter for IPv4 and another for IPv6."""
    yield from _by_filters("addresses.private-ip-address")([value for value in values if ":" not in value])
    yield from _by_filters("ipv6-addresses.ipv6-address")([value for value in values if ":" in value])


def _requests_by_gateway(values: Sequence[str]) -> Iterator[Request]:
    """Yield requests for VPN connections; virtual private and transit gateways each have their own filter."""
    yield from _by_filters("vpn-gateway-id")([value for value in values if value.startswith("vgw-")])
    yield from _by_filters("transit-gateway-id")([value for value in values if not value.startswith("vgw-")])


def _requests_by_either_side(values: Sequence[str]) -> Iterator[Request]:
    """Yield requests for the peerings of VPCs, one per side, because EC2 joins filters with "and"."""
    for side in _BOTH_SIDES_OF_PEERING:
        yield from _by_filters(side)(values)


_BOTH_SIDES_OF_PEERING = ("requester-vpc-info.vpc-id", "accepter-vpc-info.vpc-id")
_PERMISSION = """IpProtocol FromPort ToPort IpRanges CidrIp Ipv6Ranges CidrIpv6 PrefixListIds PrefixListId
    UserIdGroupPairs UserId VpcId PeeringStatus VpcPeeringConnectionId"""
_TARGETS = """GatewayId NatGatewayId TransitGatewayId VpcPeeringConnectionId NetworkInterfaceId InstanceId
    CoreNetworkArn EgressOnlyInternetGatewayId CarrierGatewayId LocalGatewayId"""

OPERATIONS: Mapping[NetworkKind, AwsOperation] = {
    NetworkKind.VPCS: AwsOperation(
        operation="DescribeVpcs",
        rows=("Vpcs",),
        ask={SelectBy.BY_ID: _by_filters("vpc-id"), SelectBy.ALL: _request_all},
        kept=_fields("""VpcId OwnerId CidrBlockAssociationSet CidrBlock CidrBlockState Ipv6CidrBlockAssociationSet
            Ipv6CidrBlock Ipv6CidrBlockState State EncryptionControl Mode ResourceExclusions VpcPeering
            VirtualPrivateGateway IsDefault"""),
    ),
    NetworkKind.SUBNETS: AwsOperation(
        operation="DescribeSubnets",
        rows=("Subnets",),
        ask={SelectBy.BY_ID: _by_filters("subnet-id"), SelectBy.BY_VPC: _by_filters("vpc-id")},
        kept=_fields("""SubnetId VpcId OwnerId AvailabilityZoneId AvailabilityZone CidrBlock
            Ipv6CidrBlockAssociationSet Ipv6CidrBlock Ipv6CidrBlockState State"""),
    ),
    NetworkKind.ROUTE_TABLES: AwsOperation(
        operation="DescribeRouteTables",
        rows=("RouteTables",),
        ask={SelectBy.BY_VPC: _by_filters("vpc-id")},
        kept=_fields(f"""RouteTableId VpcId OwnerId Associations SubnetId Main AssociationState State Routes
            DestinationCidrBlock DestinationIpv6CidrBlock DestinationPrefixListId Origin PropagatingVgws {_TARGETS}"""),
    ),
    NetworkKind.NETWORK_ACLS: AwsOperation(
        operation="DescribeNetworkAcls",
        rows=("NetworkAcls",),
        ask={SelectBy.BY_VPC: _by_filters("vpc-id")},
        kept=_fields("""NetworkAclId VpcId IsDefault Associations SubnetId Entries RuleNumber Egress Protocol RuleAction
            CidrBlock Ipv6CidrBlock PortRange From To"""),
    ),
    NetworkKind.SECURITY_GROUPS: AwsOperation(
        operation="DescribeSecurityGroups",
        rows=("SecurityGroups",),
        ask={SelectBy.BY_ID: _by_filters("group-id")},
        kept=_fields(f"GroupId GroupName OwnerId IpPermissions IpPermissionsEgress {_PERMISSION}"),
    ),
    NetworkKind.INTERFACES: AwsOperation(
        operation="DescribeNetworkInterfaces",
        rows=("NetworkInterfaces",),
        ask={
            SelectBy.BY_ID: _by_filters("network-interface-id"),
            SelectBy.BY_SUBNET: _by_filters("subnet-id"),
            SelectBy.BY_INSTANCE: _by_filters("attachment.instance-id"),
            SelectBy.BY_GROUP: _by_filters("group-id"),
            SelectBy.BY_ADDRESS: _requests_by_address,
        },
        # In an account with very many interfaces, a request without pages fails.
        fixed={"MaxResults": 1000},
        hides_managed=True,
        kept=_fields("""NetworkInterfaceId SubnetId VpcId OwnerId AvailabilityZoneId InterfaceType Status
            SourceDestCheck PrivateIpAddress PrivateIpAddresses Ipv6Addresses Ipv6Address Ipv4Prefixes Ipv4Prefix
            Ipv6Prefixes Ipv6Prefix Groups GroupId Attachment InstanceId DeviceIndex RequesterManaged Association
            PublicIp"""),
    ),
    NetworkKind.INSTANCES: AwsOperation(
        operation="DescribeInstances",
        rows=("Reservations", "Instances"),
        ask={SelectBy.BY_ID: _by_filters("instance-id"), SelectBy.BY_SUBNET: _by_filters("subnet-id")},
        hides_managed=True,
        kept=_fields("InstanceId State Name Platform PlatformDetails"),
    ),
    NetworkKind.NAT_GATEWAYS: AwsOperation(
        operation="DescribeNatGateways",
        rows=("NatGateways",),
        ask={SelectBy.BY_ID: _by_filters("nat-gateway-id", parameter="Filter")},
        kept=_fields("""NatGatewayId SubnetId VpcId State ConnectivityType NatGatewayAddresses PrivateIp Status
            AvailabilityMode RouteTableId"""),
    ),
    NetworkKind.VPC_ENDPOINTS: AwsOperation(
        operation="DescribeVpcEndpoints",
        rows=("VpcEndpoints",),
        ask={SelectBy.BY_ID: _by_filters("vpc-endpoint-id")},
        kept=_fields("VpcEndpointId VpcEndpointType VpcId State SubnetIds"),
    ),
    NetworkKind.PREFIX_LISTS: AwsOperation(
        operation="GetManagedPrefixListEntries",
        rows=("Entries",),
        ask={SelectBy.BY_ID: _one_call_each("PrefixListId")},
        kept=_fields("Cidr"),
    ),
    NetworkKind.PEERINGS: AwsOperation(
        operation="DescribeVpcPeeringConnections",
        rows=("VpcPeeringConnections",),
        ask={
            SelectBy.BY_ID: _by_filters("vpc-peering-connection-id"),
            SelectBy.BY_VPC: _requests_by_either_side,
            SelectBy.BETWEEN_VPCS: _by_filters(*_BOTH_SIDES_OF_PEERING),
        },
        kept=_fields("""VpcPeeringConnectionId Status Code RequesterVpcInfo AccepterVpcInfo VpcId OwnerId Region
            CidrBlock CidrBlockSet Ipv6CidrBlockSet Ipv6CidrBlock"""),
    ),
    NetworkKind.TRANSIT_GATEWAYS: AwsOperation(
        operation="DescribeTransitGateways",
        rows=("TransitGateways",),
        ask={SelectBy.BY_ID: _by_filters("transit-gateway-id")},
        kept=_fields("TransitGatewayId OwnerId State Options SecurityGroupReferencingSupport VpnEcmpSupport"),
    ),
    NetworkKind.TRANSIT_ATTACHMENTS: AwsOperation(
        operation="DescribeTransitGatewayAttachments",
        rows=("TransitGatewayAttachments",),
        ask={SelectBy.BY_GATEWAY: _by_filters("transit-gateway-id")},
        kept=_fields("""TransitGatewayAttachmentId TransitGatewayId TransitGatewayOwnerId ResourceOwnerId ResourceType
            ResourceId State Association TransitGatewayRouteTableId TransitGatewayPolicyTableId NatGatewaySupport"""),
    ),
    NetworkKind.VPC_ATTACHMENTS: AwsOperation(
        operation="DescribeTransitGatewayVpcAttachments",
        rows=("TransitGatewayVpcAttachments",),
        ask={SelectBy.BY_GATEWAY: _by_filters("transit-gateway-id"), SelectBy.BY_VPC: _by_filters("vpc-id")},
        kept=_fields("""TransitGatewayAttachmentId TransitGatewayId VpcId VpcOwnerId State SubnetIds Options Ipv6Support
            ApplianceModeSupport SecurityGroupReferencingSupport"""),
    ),
    NetworkKind.TRANSIT_PEERINGS: AwsOperation(
        operation="DescribeTransitGatewayPeeringAttachments",
        rows=("TransitGatewayPeeringAttachments",),
        ask={SelectBy.BY_ID: _by_filters("transit-gateway-attachment-id")},
        kept=_fields("""TransitGatewayAttachmentId RequesterTgwInfo AccepterTgwInfo TransitGatewayId OwnerId Region
            State"""),
    ),
    NetworkKind.TRANSIT_ROUTES: AwsOperation(
        operation="SearchTransitGatewayRoutes",
        rows=("Routes",),
        ask={SelectBy.BY_ID: _one_call_each("TransitGatewayRouteTableId")},
        kept=_fields("""DestinationCidrBlock PrefixListId Type State TransitGatewayAttachments ResourceId ResourceType
            TransitGatewayAttachmentId"""),
        fixed={"Filters": [{"Name": "state", "Values": ["active", "blackhole"]}]},
    ),
    NetworkKind.TRANSIT_PROPAGATIONS: AwsOperation(
        operation="GetTransitGatewayRouteTablePropagations",
        rows=("TransitGatewayRouteTablePropagations",),
        ask={SelectBy.BY_ID: _one_call_each("TransitGatewayRouteTableId")},
        kept=_fields("TransitGatewayAttachmentId State"),
    ),
    NetworkKind.VPN_GATEWAYS: AwsOperation(
        operation="DescribeVpnGateways",
        rows=("VpnGateways",),
        ask={SelectBy.BY_ID: _by_filters("vpn-gateway-id"), SelectBy.BY_VPC: _by_filters("attachment.vpc-id")},
        kept=_fields("VpnGatewayId State VpcAttachments VpcId"),
    ),
    NetworkKind.VPNS: AwsOperation(
        operation="DescribeVpnConnections",
        rows=("VpnConnections",),
        ask={SelectBy.BY_GATEWAY: _requests_by_gateway, SelectBy.BY_ID: _by_filters("vpn-connection-id")},
        kept=_fields("""VpnConnectionId VpnGatewayId TransitGatewayId CoreNetworkArn State Options StaticRoutesOnly
            LocalIpv4NetworkCidr RemoteIpv4NetworkCidr LocalIpv6NetworkCidr RemoteIpv6NetworkCidr TunnelInsideIpVersion
            TransportTransitGatewayAttachmentId Routes DestinationCidrBlock VgwTelemetry OutsideIpAddress Status
            StatusMessage AcceptedRouteCount LastStatusChange"""),
    ),
    NetworkKind.CLIENT_VPNS: AwsOperation(
        operation="DescribeClientVpnEndpoints",
        rows=("ClientVpnEndpoints",),
        # EC2 cannot filter by VPC. The values only choose the account.
        ask={SelectBy.BY_VPC: _request_all, SelectBy.BY_ID: _request_all},
        kept=_fields("""ClientVpnEndpointId Status Code ClientCidrBlock VpcId SecurityGroupIds ClientConnectOptions
            Enabled TransitGatewayConfiguration TransitGatewayId DevicePostureOptions TrustProviders SplitTunnel"""),
    ),
    NetworkKind.CLIENT_VPN_TARGETS: AwsOperation(
        operation="DescribeClientVpnTargetNetworks",
        rows=("ClientVpnTargetNetworks",),
        ask={SelectBy.BY_ID: _one_call_each("ClientVpnEndpointId")},
        kept=_fields("TargetNetworkId SecurityGroups Status Code"),
    ),
    NetworkKind.CLIENT_VPN_ROUTES: AwsOperation(
        operation="DescribeClientVpnRoutes",
        rows=("Routes",),
        ask={SelectBy.BY_ID: _one_call_each("ClientVpnEndpointId")},
        kept=_fields("DestinationCidr TargetSubnet RouteAction Status Code"),
    ),
    NetworkKind.CLIENT_VPN_RULES: AwsOperation(
        operation="DescribeClientVpnAuthorizationRules",
        rows=("AuthorizationRules",),
        ask={SelectBy.BY_ID: _one_call_each("ClientVpnEndpointId")},
        kept=_fields("DestinationCidr AccessAll Status Code"),
    ),
    NetworkKind.VIRTUAL_INTERFACES: AwsOperation(
        service="directconnect",
        operation="DescribeVirtualInterfaces",
        rows=("virtualInterfaces",),
        ask={SelectBy.ALL: _request_all},
        kept=_fields("""virtualInterfaceId virtualInterfaceType virtualInterfaceState virtualGatewayId connectionId
            directConnectGatewayId ownerAccount region mtu siteLinkEnabled bgpPeers bgpPeerId addressFamily bgpStatus
            bgpPeerState"""),
    ),
    NetworkKind.VIRTUAL_INTERFACE_ROUTES: AwsOperation(
        service="directconnect",
        operation="ListVirtualInterfaceRoutes",
        rows=("routes",),
        ask={SelectBy.BY_ID: _one_call_each("virtualInterfaceId")},
        kept=_fields("cidr routeDirection addressFamily"),
    ),
    NetworkKind.DX_GATEWAYS: AwsOperation(
        service="directconnect",
        operation="DescribeDirectConnectGateways",
        rows=("directConnectGateways",),
        ask={SelectBy.BY_ID: _one_call_each("directConnectGatewayId")},
        kept=_fields("directConnectGatewayId directConnectGatewayState stateChangeError ownerAccount"),
    ),
    NetworkKind.DX_ASSOCIATIONS: AwsOperation(
        service="directconnect",
        operation="DescribeDirectConnectGatewayAssociations",
        rows=("directConnectGatewayAssociations",),
        ask={
            SelectBy.BY_GATEWAY: _one_call_each("associatedGatewayId"),
            SelectBy.BY_ID: _one_call_each("directConnectGatewayId"),
        },
        kept=_fields("""associationId directConnectGatewayId directConnectGatewayOwnerAccount associationState
            stateChangeError associatedGateway id type region ownerAccount allowedPrefixesToDirectConnectGateway cidr
            virtualGatewayId associatedCoreNetwork"""),
    ),
    NetworkKind.DX_ATTACHMENTS: AwsOperation(
        service="directconnect",
        operation="DescribeDirectConnectGatewayAttachments",
        rows=("directConnectGatewayAttachments",),
        ask={SelectBy.BY_ID: _one_call_each("directConnectGatewayId")},
        kept=_fields("""directConnectGatewayId virtualInterfaceId virtualInterfaceRegion virtualInterfaceOwnerAccount
            attachmentState attachmentType"""),
    ),
    NetworkKind.DX_CONNECTIONS: AwsOperation(
        service="directconnect",
        operation="DescribeConnections",
        rows=("connections",),
        ask={SelectBy.ALL: _request_all},
        kept=_fields("connectionId connectionState lagId region"),
    ),
}
"""All operations that are used, and so all IAM actions needed besides cloudhsm:DescribeClusters."""
