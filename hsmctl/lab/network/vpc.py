"""Subnets, route tables, network ACLs, security groups and interfaces in the format of EC2's describe operations."""

from __future__ import annotations

from ipaddress import ip_network
from typing import Any

from hsmctl.lab.network.address_plan import HsmInterface, NetworkPlan, Topology, zone_id
from hsmctl.lab.network.dual_stack import ipv6_block

Row = dict[str, Any]
"""One object in the answer of a describe operation."""

Document = dict[str, Any]
"""Rows by section, or by section and the id they belong to; `net.rules.aws_query.NetworkKind` names the sections."""

EVERYWHERE = "0.0.0.0/0"
HSM_PORTS = (2223, 2225)
"""First and last port in a cluster's security group (CloudHSM user guide, "Cluster security group")."""


def route(cidr: str, target: str, target_id: str, origin: str = "CreateRoute") -> Row:
    """An active route."""
    return {"DestinationCidrBlock": cidr, target: target_id, "State": "active", "Origin": origin}


def main_table(plan: NetworkPlan, vpc_id: str, cidr: str) -> Row:
    """The main route table of a VPC, with only the local route."""
    associations = [{"Main": True, "AssociationState": {"State": "associated"}}]
    return {**_table(plan, vpc_id, cidr, "main"), "Associations": associations}


def acl(plan: NetworkPlan, vpc_id: str, role: str, subnet_ids: tuple[str, ...]) -> Row:
    """A network ACL that allows everything."""
    entries = [
        {"RuleNumber": number, "Egress": egress, "RuleAction": action, "Protocol": "-1", "CidrBlock": EVERYWHERE}
        for number, action in ((100, "allow"), (32767, "deny"))
        for egress in (False, True)
    ]
    name = plan.id("acl", vpc_id, role)
    associations = [{"NetworkAclId": name, "SubnetId": subnet_id} for subnet_id in subnet_ids]
    return {
        "NetworkAclId": name,
        "VpcId": vpc_id,
        "OwnerId": plan.account_id,
        "IsDefault": False,
        "Associations": associations,
        "Entries": entries,
    }


def subnet(plan: NetworkPlan, vpc_id: str, subnet_id: str, zone: str, cidr: str) -> Row:
    """A subnet."""
    return {
        "SubnetId": subnet_id,
        "VpcId": vpc_id,
        "OwnerId": plan.account_id,
        "AvailabilityZone": zone,
        "AvailabilityZoneId": zone_id(zone),
        "CidrBlock": cidr,
        # AWS reserves five addresses in each subnet; those of the lab's HSMs are not subtracted.
        "AvailableIpAddressCount": ip_network(cidr).num_addresses - 5,
        "State": "available",
    }


def vpc(plan: NetworkPlan, vpc_id: str, cidr: str) -> Row:
    """A VPC with one CIDR block."""
    return {
        "VpcId": vpc_id,
        "OwnerId": plan.account_id,
        "State": "available",
        "IsDefault": False,
        "CidrBlock": cidr,
        "CidrBlockAssociationSet": [{"CidrBlock": cidr, "CidrBlockState": {"State": "associated"}}],
    }


def _table(plan: NetworkPlan, vpc_id: str, cidr: str, role: str) -> Row:
    return {
        "RouteTableId": plan.id("rtb", vpc_id, role),
        "VpcId": vpc_id,
        "OwnerId": plan.account_id,
        "Associations": [],
        "Routes": [route(cidr, "GatewayId", "local", "CreateRouteTable")],
        "PropagatingVgws": [],
    }


def hsm_subnet(plan: NetworkPlan, place: int, zone: str) -> Row:
    """The subnet for HSMs in a zone."""
    cidr = plan.within(f"{place}.0/24")
    return subnet(plan, plan.vpc_id, plan.subnets[zone], zone, cidr) | ipv6_block(cidr)


def hsm_table(plan: NetworkPlan, zone: str) -> Row:
    """The route table of a zone's HSMs; each zone has its own, so that faults can affect a single zone."""
    associated = {"Main": False, "AssociationState": {"State": "associated"}}
    associations = [{**associated, "SubnetId": plan.subnets[zone]}]
    return {**_table(plan, plan.vpc_id, plan.vpc_cidr, zone), "Associations": associations}


def hsm_interface(plan: NetworkPlan, hsm: HsmInterface) -> Row:
    """The network interface of an HSM."""
    subnet_id = plan.subnets[hsm.zone]
    groups = (hsm.group_id,)
    return {
        **interface(plan, hsm.eni_id, plan.vpc_id, subnet_id, hsm.zone, hsm.address, groups),
        "Description": f"CloudHSM {hsm.hsm_id}",
        "RequesterManaged": True,
    }


def interface(
    plan: NetworkPlan, eni_id: str, vpc_id: str, subnet_id: str, zone: str, address: str, groups: tuple[str, ...]
) -> Row:
    """A network interface with one address."""
    return {
        "NetworkInterfaceId": eni_id,
        "VpcId": vpc_id,
        "SubnetId": subnet_id,
        "OwnerId": plan.account_id,
        "AvailabilityZone": zone,
        "InterfaceType": "interface",
        "Status": "in-use",
        "SourceDestCheck": True,
        "PrivateIpAddress": address,
        "PrivateIpAddresses": [{"PrivateIpAddress": address, "Primary": True}],
        "Groups": [{"GroupId": group_id} for group_id in groups],
    }


def with_key_store(document: Document, plan: NetworkPlan, store_id: str, cluster_id: str, group_id: str) -> Document:
    """The document with the group and the interfaces that KMS makes when it connects a key store."""
    own = plan.id("sg", store_id)
    host = 255 - len(plan.groups) + plan.groups.index(group_id)
    interfaces = [
        interface(
            plan,
            plan.id("eni", store_id, zone),
            plan.vpc_id,
            subnet_id,
            zone,
            plan.within(f"{place}.{host}"),
            (own, group_id),
        )
        | {"Description": f"KMS managed ENI for cluster {cluster_id}", "RequesterManaged": True}
        for place, (zone, subnet_id) in enumerate(plan.subnets.items(), 1)
    ]
    named = group(plan, own, plan.vpc_id, [_permission(group_id)], []) | {"GroupName": f"kms-{store_id}"}
    return {
        **document,
        "NetworkInterfaces": [*document["NetworkInterfaces"], *interfaces],
        "SecurityGroups": [*document["SecurityGroups"], named],
    }


def cluster_group(plan: NetworkPlan, group_id: str) -> Row:
    """A cluster's security group; allows its members and, unless it is closed, clients outside the VPC."""
    members = _permission(group_id)
    outside = [host for host in plan.hosts if host.topology is not Topology.SAME_VPC]
    clients = [] if plan.closed_groups else [_permission(cidr=host.client_cidr) for host in outside]
    return group(plan, group_id, plan.vpc_id, [members, *clients], [members])


def group(plan: NetworkPlan, group_id: str, vpc_id: str, ingress: list[Row], egress: list[Row]) -> Row:
    """A security group with these rules."""
    return {
        "GroupId": group_id,
        "GroupName": group_id,
        "OwnerId": plan.account_id,
        "VpcId": vpc_id,
        "IpPermissions": ingress,
        "IpPermissionsEgress": egress,
    }


def _permission(group_id: str = "", cidr: str = "") -> Row:
    return {
        "IpProtocol": "tcp",
        "FromPort": HSM_PORTS[0],
        "ToPort": HSM_PORTS[1],
        "IpRanges": [{"CidrIp": cidr}] if cidr else [],
        "UserIdGroupPairs": [{"GroupId": group_id}] if group_id else [],
    }
