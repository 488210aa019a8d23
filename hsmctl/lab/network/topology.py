"""Builds the description of the lab's healthy network, from which the emulated EC2 and Direct Connect answer.

The description is a "document": a dict whose sections hold rows in the format of AWS's describe operations.
`healthy_network` builds it for each request from a `NetworkPlan`, which supplies addresses and ids; `faults/network.py`
then adds the injected faults.

`lab up --network NAME` selects the link: the first client host is in the HSMs' VPC, in a VPC behind a peering or a
transit gateway, or outside AWS behind a VPN, Direct Connect or Client VPN. `all` combines four of them.
"""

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


def _add_no_link(_: Document, __: NetworkPlan) -> None:
    """Add nothing: the local route of the VPC is enough."""


def _add_peering(document: Document, plan: NetworkPlan) -> None:
    peering_id = plan.client_id("pcx")
    _add_routes_both_ways(document, plan, "VpcPeeringConnectionId", peering_id)
    document["VpcPeeringConnections"] += [
        {
            "VpcPeeringConnectionId": peering_id,
            "Status": {"Code": "active", "Message": "Active"},
            "RequesterVpcInfo": _peering_vpc_info(plan, plan.client_vpc_id, plan.client_cidr),
            "AccepterVpcInfo": _peering_vpc_info(plan, plan.vpc_id, plan.vpc_cidr),
        }
    ]


def _add_transit_gateway(document: Document, plan: NetworkPlan) -> None:
    """Add a transit gateway with attachments for the HSMs' VPC and the client's VPC or VPN, and one route table.

    A VPC's attachment has a subnet in every zone that its VPC uses.
    """
    gateway_id = plan.id("tgw", "client")
    table_id = plan.id("tgw-rtb", "client")
    _add_routes_both_ways(document, plan, "TransitGatewayId", gateway_id)
    zones = tuple(plan.subnets)
    subnets_by_vpc = {plan.vpc_id: _add_attachment_subnets(document, plan, "", zones)}
    attachments = [(plan.id("tgw-attach", "hsm"), "vpc", plan.vpc_id, plan.vpc_cidr)]
    if plan.topology is Topology.VPN:
        attachments.append((plan.id("tgw-attach", "client"), "vpn", plan.id("vpn", "client"), plan.client_cidr))
    else:
        attachments.append((plan.id("tgw-attach", "client"), "vpc", plan.client_vpc_id, plan.client_cidr))
        subnets_by_vpc[plan.client_vpc_id] = _add_attachment_subnets(document, plan, "client", zones[:1])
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
            "ResourceType": kind,
            "ResourceId": resource_id,
            "State": "available",
            "Association": {"TransitGatewayRouteTableId": table_id, "State": "associated"},
        }
        for attachment_id, kind, resource_id, _ in attachments
    ]
    document["TransitGatewayVpcAttachments"] = [
        {
            "TransitGatewayAttachmentId": attachment_id,
            "TransitGatewayId": gateway_id,
            "VpcId": vpc_id,
            "VpcOwnerId": owner,
            "State": "available",
            "SubnetIds": list(subnets_by_vpc[vpc_id]),
            "Options": {"Ipv6Support": "disable", "ApplianceModeSupport": "disable"},
        }
        for attachment_id, kind, vpc_id, _ in attachments
        if kind == "vpc"
    ]
    document["TgwRoutes"] = {table_id: [_propagated_route(*attachment) for attachment in attachments]}
    document["TgwPropagations"] = {table_id: [attachment_id for attachment_id, _, _, _ in attachments]}


def _add_vpn(document: Document, plan: NetworkPlan) -> None:
    if plan.has_all_links:
        _add_transit_gateway(document, plan)
        gateway = {"TransitGatewayId": plan.id("tgw", "client")}
    else:
        gateway = {"VpnGatewayId": _add_vpn_gateway(document, plan)}
    addresses = ("203.0.113.1", "203.0.113.2")
    tunnels = [
        {"OutsideIpAddress": address, "Status": "UP", "StatusMessage": "1 BGP ROUTES", "AcceptedRouteCount": 1}
        for address in addresses
    ]
    keys = [{"OutsideIpAddress": address, "PreSharedKey": plan.secret(address)} for address in addresses]
    document["VpnConnections"] = [
        {
            "VpnConnectionId": plan.id("vpn", "client"),
            **gateway,
            "State": "available",
            "Options": {"StaticRoutesOnly": False, "LocalIpv4NetworkCidr": "0.0.0.0/0", "TunnelOptions": keys},
            "CustomerGatewayConfiguration": f"<vpn_connection>{plan.secret('configuration')}</vpn_connection>",
            "VgwTelemetry": tunnels,
            "Routes": [],
        }
    ]


def _add_direct_connect(document: Document, plan: NetworkPlan) -> None:
    """Add a private virtual interface to a Direct Connect gateway that is associated with the VPC's gateway."""
    gateway_id = _add_vpn_gateway(document, plan)
    dx_id = plan.id("dxgw", "client")
    connection_id = plan.id("dxcon", "client")
    interface_id = plan.id("dxvif", "client")
    common_ids = {"directConnectGatewayId": dx_id, "virtualInterfaceId": interface_id}
    auth_key = {"authKey": plan.secret("bgp")}
    peer = {"addressFamily": "ipv4", "bgpStatus": "up", "bgpPeerState": "available", **auth_key}
    document["DxConnections"] = [{"connectionId": connection_id, "connectionState": "available", "region": plan.region}]
    document["VirtualInterfaces"] = [
        {
            **common_ids,
            "connectionId": connection_id,
            "virtualInterfaceType": "private",
            "virtualInterfaceState": "available",
            "ownerAccount": plan.account_id,
            "region": plan.region,
            "mtu": 1500,
            **auth_key,
            "customerRouterConfig": f"<logical_connection>{plan.secret('bgp')}</logical_connection>",
            "bgpPeers": [{**peer, "bgpPeerId": plan.id("dxpeer", "client")}],
        }
    ]
    bgp_routes = (("accepted", plan.client_cidr), ("advertised", plan.vpc_cidr))
    document["VifRoutes"] = {
        interface_id: [
            {"cidr": cidr, "routeDirection": direction, "addressFamily": "ipv4"} for direction, cidr in bgp_routes
        ]
    }
    document["DxGateways"] = [
        {
            "directConnectGatewayId": dx_id,
            "directConnectGatewayState": "available",
            "ownerAccount": plan.account_id,
        }
    ]
    document["DxAssociations"] = [_gateway_association(plan, dx_id, gateway_id)]
    document["DxAttachments"] = [
        {
            **common_ids,
            "virtualInterfaceRegion": plan.region,
            "attachmentState": "attached",
            "attachmentType": "PrivateVirtualInterface",
        }
    ]


def _add_client_vpn(document: Document, plan: NetworkPlan) -> None:
    """Add a Client VPN endpoint with a subnet and a security group of its own, which authorizes all its users."""
    endpoint_id = plan.client_id("cvpn-endpoint")
    subnet_id = plan.client_id("subnet")
    group_id = plan.client_id("sg")
    zone = next(iter(plan.subnets))
    allow_all_rule = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": EVERYWHERE}]}
    own_interface = interface(
        plan, plan.client_id("eni"), plan.vpc_id, subnet_id, zone, plan.in_lab_network("11.9"), (group_id,)
    )
    document["Subnets"].append(subnet(plan, plan.vpc_id, subnet_id, zone, plan.source_cidr))
    document["NetworkAcls"].append(acl(plan, plan.vpc_id, "client", (subnet_id,)))
    document["SecurityGroups"].append(group(plan, group_id, plan.vpc_id, [], [allow_all_rule]))
    document["NetworkInterfaces"].append(own_interface | {"Description": f"ClientVPN Endpoint resource {endpoint_id}"})
    document["ClientVpnEndpoints"] = [
        {
            "ClientVpnEndpointId": endpoint_id,
            "Status": {"Code": "available"},
            "ClientCidrBlock": plan.client_cidr,
            "VpcId": plan.vpc_id,
            "SecurityGroupIds": [group_id],
        }
    ]
    target = {"TargetNetworkId": subnet_id, "Status": {"Code": "associated"}, "SecurityGroups": [group_id]}
    to_vpc = {"DestinationCidr": plan.vpc_cidr, "Status": {"Code": "active"}}
    document["ClientVpnTargetNetworks"] = {endpoint_id: [target]}
    document["ClientVpnRoutes"] = {endpoint_id: [{**to_vpc, "TargetSubnet": subnet_id}]}
    document["ClientVpnAuthorizationRules"] = {endpoint_id: [{**to_vpc, "AccessAll": True}]}


LINKS: Mapping[Topology, Callable[[Document, NetworkPlan], None]] = {
    Topology.SAME_VPC: _add_no_link,
    Topology.PEERING: _add_peering,
    Topology.TGW: _add_transit_gateway,
    Topology.VPN: _add_vpn,
    Topology.DX: _add_direct_connect,
    Topology.CLIENT_VPN: _add_client_vpn,
}
"""For each topology, the function that adds its link between the client host and the HSMs to a document."""


def _add_routes_both_ways(document: Document, plan: NetworkPlan, target: str, target_id: str) -> None:
    """Add a route to the other VPC to all route tables of both VPCs. `target` is the member for `target_id`."""
    for table in document["RouteTables"]:
        if table["VpcId"] == plan.vpc_id:
            table["Routes"].append(route(plan.client_cidr, target, target_id))
        elif table["VpcId"] == plan.client_vpc_id:
            table["Routes"].append(route(plan.vpc_cidr, target, target_id))


def _peering_vpc_info(plan: NetworkPlan, vpc_id: str, cidr: str) -> Row:
    blocks = [{"CidrBlock": cidr}]
    owner = {"OwnerId": plan.account_id, "Region": plan.region}
    return {**owner, "VpcId": vpc_id, "CidrBlock": cidr, "CidrBlockSet": blocks}


def _add_attachment_subnets(
    document: Document, plan: NetworkPlan, side: str, zones: tuple[str, ...]
) -> tuple[str, ...]:
    """Add the subnets of a transit gateway attachment, one per zone as AWS recommends; return their ids.

    `side` is "client" for the client's VPC, and empty for that of the HSMs.
    """
    vpc_id, first_third_octet = (plan.client_vpc_id, 96) if side else (plan.vpc_id, 32)
    subnet_ids = {zone: plan.id("subnet", "tgw", vpc_id, zone) for zone in zones}
    for index, (zone, subnet_id) in enumerate(subnet_ids.items()):
        cidr = plan.in_lab_network(f"{first_third_octet + index}.0/28")
        document["Subnets"].append(subnet(plan, vpc_id, subnet_id, zone, cidr))
    document["NetworkAcls"].append(acl(plan, vpc_id, "tgw", tuple(subnet_ids.values())))
    return tuple(subnet_ids.values())


def _propagated_route(attachment_id: str, kind: str, resource_id: str, cidr: str) -> Row:
    attachment = {"TransitGatewayAttachmentId": attachment_id, "ResourceType": kind, "ResourceId": resource_id}
    return {
        "DestinationCidrBlock": cidr,
        "Type": "propagated",
        "State": "active",
        "TransitGatewayAttachments": [attachment],
    }


def _add_vpn_gateway(document: Document, plan: NetworkPlan) -> str:
    """Add a virtual private gateway that propagates the client's route into the HSMs' VPC; returns its id."""
    gateway_id = plan.id("vgw", "client")
    attachment = {"VpcId": plan.vpc_id, "State": "attached"}
    document["VpnGateways"] = [{"VpnGatewayId": gateway_id, "State": "available", "VpcAttachments": [attachment]}]
    for table in document["RouteTables"]:
        if table["VpcId"] == plan.vpc_id:
            table["PropagatingVgws"] = [{"GatewayId": gateway_id}]
            table["Routes"].append(route(plan.client_cidr, "GatewayId", gateway_id, "EnableVgwRoutePropagation"))
    return gateway_id


def _gateway_association(plan: NetworkPlan, dx_id: str, gateway_id: str) -> Row:
    gateway = {"id": gateway_id, "type": "virtualPrivateGateway", "region": plan.region}
    return {
        "associationId": plan.id("dxassoc", "client"),
        "directConnectGatewayId": dx_id,
        "directConnectGatewayOwnerAccount": plan.account_id,
        "associationState": "associated",
        "associatedGateway": {**gateway, "ownerAccount": plan.account_id},
        "allowedPrefixesToDirectConnectGateway": [{"cidr": plan.vpc_cidr}],
    }


def healthy_network(plan: NetworkPlan) -> Document:
    """Return the document of the network without faults."""
    # The sections in READ_ONE_BY_ONE map an owner's id to its rows, such as a route table's to its routes.
    document: Document = {str(kind): {} if kind in READ_ONE_BY_ONE else [] for kind in NetworkKind}
    document |= {
        "Vpcs": [vpc(plan, plan.vpc_id, plan.vpc_cidr)],
        "Subnets": [hsm_subnet(plan, zone_number, zone) for zone_number, zone in enumerate(plan.subnets, 1)],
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
    """Add a client host as an EC2 instance, with its subnet, security group and, if needed, its own VPC.

    A host in the HSMs' VPC is also a member of the clusters' security groups, unless the plan has `closed_groups`.
    """
    vpc_id = plan.client_vpc_id
    subnet_id = plan.client_id("subnet")
    group_id = plan.client_id("sg")
    eni_id = plan.client_id("eni")
    zone = next(iter(plan.subnets))
    has_own_vpc = plan.topology is not Topology.SAME_VPC
    cidr = plan.client_address.rpartition(".")[0] + ".0/24"
    groups = (group_id,) if has_own_vpc or plan.closed_groups else (group_id, *plan.groups)
    allow_all_rule = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": EVERYWHERE}]}
    document["Subnets"].append(subnet(plan, vpc_id, subnet_id, zone, cidr))
    document["NetworkAcls"].append(acl(plan, vpc_id, "client" if plan.host == 1 else subnet_id, (subnet_id,)))
    document["SecurityGroups"].append(group(plan, group_id, vpc_id, [], [allow_all_rule]))
    document["NetworkInterfaces"].append(
        {
            **interface(plan, eni_id, vpc_id, subnet_id, zone, plan.client_address, groups),
            "Attachment": {"InstanceId": plan.client_name, "DeviceIndex": 0, "Status": "attached"},
        }
    )
    document["Instances"].append(
        {
            "InstanceId": plan.client_name,
            "InstanceType": "t3.micro",
            "PrivateIpAddress": plan.client_address,
            "State": {"Name": "running"},
            "PlatformDetails": "Linux/UNIX",
            "Tags": [{"Key": "Name", "Value": host_name(plan.host)}],
        }
    )
    if has_own_vpc:
        document["Vpcs"].append(vpc(plan, vpc_id, plan.client_cidr))
        document["RouteTables"].append(main_table(plan, vpc_id, plan.client_cidr))
