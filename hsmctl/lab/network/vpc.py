"""Builds the VPCs, subnets, route tables, network ACLs, security groups and interfaces of the lab's network.

Each function returns a "row", one object in the format of EC2's describe operations. `topology.py` collects the rows
into the "document" that the emulated EC2 answers from. The `NetworkPlan` supplies addresses and ids; a `role` is the
name from which it derives an object's stable id.
"""

from ipaddress import ip_network
from typing import Any

from hsmctl.lab.network.address_plan import HsmInterface, NetworkPlan, Topology, zone_id
from hsmctl.lab.network.dual_stack import ipv6_block

type Row = dict[str, Any]
"""One object in the answer of a describe operation."""

type Document = dict[str, Any]
"""Rows by section, or by section and the id they belong to; `net.rules.aws_query.NetworkKind` names the sections."""

EVERYWHERE = "0.0.0.0/0"
HSM_PORTS = (2223, 2225)
"""First and last port in a cluster's security group (CloudHSM user guide, "Cluster security group")."""


def route(cidr: str, target: str, target_id: str, origin: str = "CreateRoute") -> Row:
    """Return an active route. `target` is the member that holds `target_id`, such as `GatewayId`."""
    return {"DestinationCidrBlock": cidr, target: target_id, "State": "active", "Origin": origin}


def main_table(plan: NetworkPlan, vpc_id: str, cidr: str) -> Row:
    """Return the main route table of a VPC, with only the local route."""
    associations = [{"Main": True, "AssociationState": {"State": "associated"}}]
    return {**_route_table(plan, vpc_id, cidr, "main"), "Associations": associations}


def acl(plan: NetworkPlan, vpc_id: str, role: str, subnet_ids: tuple[str, ...]) -> Row:
    """Return a network ACL for these subnets that allows everything."""
    entries = [
        {"RuleNumber": number, "Egress": egress, "RuleAction": action, "Protocol": "-1", "CidrBlock": EVERYWHERE}
        for number, action in ((100, "allow"), (32767, "deny"))
        for egress in (False, True)
    ]
    acl_id = plan.id("acl", vpc_id, role)
    associations = [{"NetworkAclId": acl_id, "SubnetId": subnet_id} for subnet_id in subnet_ids]
    return {
        "NetworkAclId": acl_id,
        "VpcId": vpc_id,
        "OwnerId": plan.account_id,
        "IsDefault": False,
        "Associations": associations,
        "Entries": entries,
    }


def subnet(plan: NetworkPlan, vpc_id: str, subnet_id: str, zone: str, cidr: str) -> Row:
    """Return an available subnet."""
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
    """Return a VPC with one CIDR block."""
    return {
        "VpcId": vpc_id,
        "OwnerId": plan.account_id,
        "State": "available",
        "IsDefault": False,
        "CidrBlock": cidr,
        "CidrBlockAssociationSet": [{"CidrBlock": cidr, "CidrBlockState": {"State": "associated"}}],
    }


def _route_table(plan: NetworkPlan, vpc_id: str, cidr: str, role: str) -> Row:
    return {
        "RouteTableId": plan.id("rtb", vpc_id, role),
        "VpcId": vpc_id,
        "OwnerId": plan.account_id,
        "Associations": [],
        "Routes": [route(cidr, "GatewayId", "local", "CreateRouteTable")],
        "PropagatingVgws": [],
    }


def hsm_subnet(plan: NetworkPlan, zone_number: int, zone: str) -> Row:
    """Return the subnet for the HSMs in a zone. `zone_number` counts from 1 and is the third octet."""
    cidr = plan.in_lab_network(f"{zone_number}.0/24")
    return subnet(plan, plan.vpc_id, plan.subnets[zone], zone, cidr) | ipv6_block(cidr)


def hsm_table(plan: NetworkPlan, zone: str) -> Row:
    """Return the route table of a zone's HSMs. Each zone has its own, so that a fault can affect a single zone."""
    associated = {"Main": False, "AssociationState": {"State": "associated"}}
    associations = [{**associated, "SubnetId": plan.subnets[zone]}]
    return {**_route_table(plan, plan.vpc_id, plan.vpc_cidr, zone), "Associations": associations}


def hsm_interface(plan: NetworkPlan, hsm: HsmInterface) -> Row:
    """Return the network interface of an HSM."""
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
    """Return a network interface with one address."""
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
    """Return a copy of the document with the security group and interfaces that KMS adds for a key store.

    `group_id` is the security group of the key store's cluster.
    """
    kms_group_id = plan.id("sg", store_id)
    # Each cluster gets its own host number at the end of the subnet; the last cluster gets 254.
    host_number = 255 - len(plan.groups) + plan.groups.index(group_id)
    interfaces = [
        interface(
            plan,
            plan.id("eni", store_id, zone),
            plan.vpc_id,
            subnet_id,
            zone,
            plan.in_lab_network(f"{zone_number}.{host_number}"),
            (kms_group_id, group_id),
        )
        | {"Description": f"KMS managed ENI for cluster {cluster_id}", "RequesterManaged": True}
        for zone_number, (zone, subnet_id) in enumerate(plan.subnets.items(), 1)
    ]
    kms_group = group(plan, kms_group_id, plan.vpc_id, [_hsm_ports_rule(group_id)], []) | {
        "GroupName": f"kms-{store_id}"
    }
    return {
        **document,
        "NetworkInterfaces": [*document["NetworkInterfaces"], *interfaces],
        "SecurityGroups": [*document["SecurityGroups"], kms_group],
    }


def cluster_group(plan: NetworkPlan, group_id: str) -> Row:
    """Return a cluster's security group, which allows its members and the client hosts outside the VPC.

    If the plan has `closed_groups`, it allows only its members.
    """
    member_rule = _hsm_ports_rule(group_id)
    outside_hosts = [host for host in plan.hosts if host.topology is not Topology.SAME_VPC]
    cidrs = [f"{host.client_address}/32" if plan.has_all_links else host.source_cidr for host in outside_hosts]
    client_rules = [] if plan.closed_groups else [_hsm_ports_rule(cidr=cidr) for cidr in cidrs]
    return group(plan, group_id, plan.vpc_id, [member_rule, *client_rules], [member_rule])


def group(plan: NetworkPlan, group_id: str, vpc_id: str, ingress: list[Row], egress: list[Row]) -> Row:
    """Return a security group with these rules."""
    return {
        "GroupId": group_id,
        "GroupName": group_id,
        "OwnerId": plan.account_id,
        "VpcId": vpc_id,
        "IpPermissions": ingress,
        "IpPermissionsEgress": egress,
    }


def _hsm_ports_rule(group_id: str = "", cidr: str = "") -> Row:
    """Return a rule that allows the HSM ports for a security group or a CIDR block."""
    return {
        "IpProtocol": "tcp",
        "FromPort": HSM_PORTS[0],
        "ToPort": HSM_PORTS[1],
        "IpRanges": [{"CidrIp": cidr}] if cidr else [],
        "UserIdGroupPairs": [{"GroupId": group_id}] if group_id else [],
    }
