"""The lab's network, with each type of connection to the client host, as a document for AWS's describe operations.

`lab up --network NAME` selects the connection: the first client host is in the HSMs' VPC, in a VPC behind a peering or
a transit gateway, or on premises behind a VPN or Direct Connect. The document is created for each request. Faults are
added by `faults.network`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from hsmctl.lab.network.address_plan import NetworkPlan, Topology, host_name
from hsmctl.lab.network.dual_stack import add_ipv6
from hsmctl.lab.network.vpc import (
    EVERYWHERE,
    Document,
    Row,
    acl,
    cluster_group,
    group,
    hsm_interface,
    hsm_subnet,
    hsm_table,
    interface,
    main_table,
    route,
    subnet,
    vpc,
)
from hsmctl.net.rules.aws_query import READ_ONE_BY_ONE, NetworkKind


def _same_vpc(_: Document, __: NetworkPlan) -> None:
    """Add nothing: the local route of the VPC is enough."""


def _peering(document: Document, plan: NetworkPlan) -> None:
    peering_id = plan.client_id("pcx")
    _route_both(document, plan, "VpcPeeringConnectionId", peering_id)
    document["VpcPeeringConnections"] += [
        {
            "VpcPeeringConnectionId": peering_id,
            "Status": {"Code": "active", "Message": "Active"},
            "RequesterVpcInfo": _side(plan, plan.client_vpc_id, plan.client_cidr),
            "AccepterVpcInfo": _side(plan, plan.vpc_id, plan.vpc_cidr),
        }
    ]


def _transit_gateway(document: Document, plan: NetworkPlan) -> None:
    """A transit gateway with an attachment for each VPC, in all its zones, and one route table with their routes."""
    gateway_id = plan.id("tgw", "client")
    table_id = plan.id("tgw-rtb", "client")
    _route_both(document, plan, "TransitGatewayId", gateway_id)
    zones = tuple(plan.subnets)
    ends = [
        (plan.id("tgw-attach", "hsm"), plan.vpc_id, plan.vpc_cidr, _attach_subnets(document, plan, "", zones)),
        (
            plan.id("tgw-attach", "client"),
            plan.client_vpc_id,
            plan.client_cidr,
            _attach_subnets(document, plan, "client", zones[:1]),
        ),
    ]
    options = {"SecurityGroupReferencingSupport": "disable", "VpnEcmpSupport": "enable"}
    owner = plan.account_id
    document["TransitGateways"] = [
        {"TransitGatewayId": gateway_id, "OwnerId": owner, "State": "available", "Options": options}
    ]
    document["TransitGatewayAttachments"] = [
        {
            "TransitGatewayAttachmentId": attachment_id,
            "TransitGatewayId": gateway_id,
            "TransitGatewayOwnerId": owner,
            "ResourceOwnerId": owner,
            "ResourceType": "vpc",
            "ResourceId": vpc_id,
            "State": "available",
            "Association": {"TransitGatewayRouteTableId": table_id, "State": "associated"},
        }
        for attachment_id, vpc_id, _, _ in ends
    ]
    document["TransitGatewayVpcAttachments"] = [
        {
            "TransitGatewayAttachmentId": attachment_id,
            "TransitGatewayId": gateway_id,
            "VpcId": vpc_id,
            "VpcOwnerId": owner,
            "State": "available",
            "SubnetIds": list(subnet_ids),
            "Options": {"Ipv6Support": "disable", "ApplianceModeSupport": "disable"},
        }
        for attachment_id, vpc_id, _, subnet_ids in ends
    ]
    document["TgwRoutes"] = {table_id: [_propagated(cidr, name, vpc_id) for name, vpc_id, cidr, _ in ends]}
    document["TgwPropagations"] = {table_id: [name for name, _, _, _ in ends]}


def _vpn(document: Document, plan: NetworkPlan) -> None:
    gateway_id = _vpn_gateway(document, plan)
    addresses = ("203.0.113.1", "203.0.113.2")
    tunnels = [
        {"OutsideIpAddress": address, "Status": "UP", "StatusMessage": "1 BGP ROUTES", "AcceptedRouteCount": 1}
        for address in addresses
    ]
    keys = [{"OutsideIpAddress": address, "PreSharedKey": plan.secret(address)} for address in addresses]
    document["VpnConnections"] = [
        {
            "VpnConnectionId": plan.id("vpn", "client"),
            "VpnGatewayId": gateway_id,
            "State": "available",
            "Options": {"StaticRoutesOnly": False, "LocalIpv4NetworkCidr": "0.0.0.0/0", "TunnelOptions": keys},
            "CustomerGatewayConfiguration": f"<vpn_connection>{plan.secret('configuration')}</vpn_connection>",
            "VgwTelemetry": tunnels,
            "Routes": [],
        }
    ]


def _direct_connect(document: Document, plan: NetworkPlan) -> None:
    """A private virtual interface to a Direct Connect gateway that is associated with the VPC's gateway."""
    gateway_id = _vpn_gateway(document, plan)
    dx_id = plan.id("dxgw", "client")
    connection_id = plan.id("dxcon", "client")
    interface_id = plan.id("dxvif", "client")
    shared = {"directConnectGatewayId": dx_id, "virtualInterfaceId": interface_id}
    key = {"authKey": plan.secret("bgp")}
    peer = {"addressFamily": "ipv4", "bgpStatus": "up", "bgpPeerState": "available", **key}
    document["DxConnections"] = [{"connectionId": connection_id, "connectionState": "available", "region": plan.region}]
    document["VirtualInterfaces"] = [
        {
            **shared,
            "connectionId": connection_id,
            "virtualInterfaceType": "private",
            "virtualInterfaceState": "available",
            "ownerAccount": plan.account_id,
            "region": plan.region,
            "mtu": 1500,
            **key,
            "customerRouterConfig": f"<logical_connection>{plan.secret('bgp')}</logical_connection>",
            "bgpPeers": [{**peer, "bgpPeerId": plan.id("dxpeer", "client")}],
        }
    ]
    exchanged = (("accepted", plan.client_cidr), ("advertised", plan.vpc_cidr))
    document["VifRoutes"] = {
        interface_id: [
            {"cidr": cidr, "routeDirection": direction, "addressFamily": "ipv4"} for direction, cidr in exchanged
        ]
    }
    document["DxGateways"] = [
        {
            "directConnectGatewayId": dx_id,
            "directConnectGatewayState": "available",
            "ownerAccount": plan.account_id,
        }
    ]
    document["DxAssociations"] = [_association(plan, dx_id, gateway_id)]
    document["DxAttachments"] = [
        {
            **shared,
            "virtualInterfaceRegion": plan.region,
            "attachmentState": "attached",
            "attachmentType": "PrivateVirtualInterface",
        }
    ]


LINKS: Mapping[Topology, Callable[[Document, NetworkPlan], None]] = {
    Topology.SAME_VPC: _same_vpc,
    Topology.PEERING: _peering,
    Topology.TGW: _transit_gateway,
    Topology.VPN: _vpn,
    Topology.DX: _direct_connect,
}


def _route_both(document: Document, plan: NetworkPlan, target: str, target_id: str) -> None:
    """Add routes over a connection to all route tables of both VPCs."""
    for table in document["RouteTables"]:
        if table["VpcId"] == plan.vpc_id:
            table["Routes"].append(route(plan.client_cidr, target, target_id))
        elif table["VpcId"] == plan.client_vpc_id:
            table["Routes"].append(route(plan.vpc_cidr, target, target_id))


def _side(plan: NetworkPlan, vpc_id: str, cidr: str) -> Row:
    blocks = [{"CidrBlock": cidr}]
    who = {"OwnerId": plan.account_id, "Region": plan.region}
    return {**who, "VpcId": vpc_id, "CidrBlock": cidr, "CidrBlockSet": blocks}


def _attach_subnets(document: Document, plan: NetworkPlan, side: str, zones: tuple[str, ...]) -> tuple[str, ...]:
    """Add the subnets of a transit gateway attachment, one in each zone as AWS recommends; returns their ids."""
    vpc_id, first = (plan.client_vpc_id, 96) if side else (plan.vpc_id, 32)
    made = {zone: plan.id("subnet", "tgw", vpc_id, zone) for zone in zones}
    for place, (zone, subnet_id) in enumerate(made.items()):
        cidr = plan.within(f"{first + place}.0/28")
        document["Subnets"].append(subnet(plan, vpc_id, subnet_id, zone, cidr))
    document["NetworkAcls"].append(acl(plan, vpc_id, "tgw", tuple(made.values())))
    return tuple(made.values())


def _propagated(cidr: str, attachment_id: str, vpc_id: str) -> Row:
    attachment = {"TransitGatewayAttachmentId": attachment_id, "ResourceType": "vpc", "ResourceId": vpc_id}
    return {
        "DestinationCidrBlock": cidr,
        "Type": "propagated",
        "State": "active",
        "TransitGatewayAttachments": [attachment],
    }


def _vpn_gateway(document: Document, plan: NetworkPlan) -> str:
    """Add a virtual private gateway that propagates the client's route into all route tables; returns its id."""
    gateway_id = plan.id("vgw", "client")
    attachment = {"VpcId": plan.vpc_id, "State": "attached"}
    document["VpnGateways"] = [{"VpnGatewayId": gateway_id, "State": "available", "VpcAttachments": [attachment]}]
    for table in document["RouteTables"]:
        table["PropagatingVgws"] = [{"GatewayId": gateway_id}]
        table["Routes"].append(route(plan.client_cidr, "GatewayId", gateway_id, "EnableVgwRoutePropagation"))
    return gateway_id


def _association(plan: NetworkPlan, dx_id: str, gateway_id: str) -> Row:
    associated = {"id": gateway_id, "type": "virtualPrivateGateway", "region": plan.region}
    return {
        "associationId": plan.id("dxassoc", "client"),
        "directConnectGatewayId": dx_id,
        "directConnectGatewayOwnerAccount": plan.account_id,
        "associationState": "associated",
        "associatedGateway": {**associated, "ownerAccount": plan.account_id},
        "allowedPrefixesToDirectConnectGateway": [{"cidr": plan.vpc_cidr}],
    }


def healthy_network(plan: NetworkPlan) -> Document:
    """The document of the network without faults."""
    document: Document = {str(kind): {} if kind in READ_ONE_BY_ONE else [] for kind in NetworkKind}
    document |= {
        "Vpcs": [vpc(plan, plan.vpc_id, plan.vpc_cidr)],
        "Subnets": [hsm_subnet(plan, place, zone) for place, zone in enumerate(plan.subnets, 1)],
        "RouteTables": [hsm_table(plan, zone) for zone in plan.subnets],
        "NetworkAcls": [acl(plan, plan.vpc_id, zone, (subnet,)) for zone, subnet in plan.subnets.items()],
        "SecurityGroups": [cluster_group(plan, group_id) for group_id in plan.groups],
        "NetworkInterfaces": [hsm_interface(plan, hsm) for hsm in plan.hsms],
    }
    document["RouteTables"].append(main_table(plan, plan.vpc_id, plan.vpc_cidr))
    for host in plan.hosts:
        if not host.topology.on_premises:
            _add_client(document, host)
        LINKS[host.topology](document, host)
    if any(hsm.dual_stack for hsm in plan.hsms):
        add_ipv6(document, plan.vpc_id, {hsm.eni_id for hsm in plan.hsms if not hsm.dual_stack})
    return document


def _add_client(document: Document, plan: NetworkPlan) -> None:
    """Add a client host as an EC2 instance; in the HSMs' VPC it is a member of the clusters' groups, if open."""
    vpc_id = plan.client_vpc_id
    subnet_id = plan.client_id("subnet")
    group_id = plan.client_id("sg")
    eni_id = plan.client_id("eni")
    zone = next(iter(plan.subnets))
    outside = plan.topology is not Topology.SAME_VPC
    cidr = plan.client_address.rpartition(".")[0] + ".0/24"
    groups = (group_id,) if outside or plan.closed_groups else (group_id, *plan.groups)
    everywhere = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": EVERYWHERE}]}
    document["Subnets"].append(subnet(plan, vpc_id, subnet_id, zone, cidr))
    document["NetworkAcls"].append(acl(plan, vpc_id, "client" if plan.host == 1 else subnet_id, (subnet_id,)))
    document["SecurityGroups"].append(group(plan, group_id, vpc_id, [], [everywhere]))
    document["NetworkInterfaces"].append(
        {
            **interface(plan, eni_id, vpc_id, subnet_id, zone, plan.client_address, groups),
            "Attachment": {"InstanceId": plan.client_name, "DeviceIndex": 0, "Status": "attached"},
        }
    )
    document["Instances"].append(
        {
            "InstanceId": plan.client_name,
            "State": {"Name": "running"},
            "PlatformDetails": "Linux/UNIX",
            "Tags": [{"Key": "Name", "Value": host_name(plan.host)}],
        }
    )
    if outside:
        document["Vpcs"].append(vpc(plan, vpc_id, plan.client_cidr))
        document["RouteTables"].append(main_table(plan, vpc_id, plan.client_cidr))
