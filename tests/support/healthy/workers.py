"""Clients of which AWS can never show the whole path, each added to the network of a healthy cluster."""

from support.net.network_cases import PORTS
from support.net.network_rows import Row, acl, allowed, group, interface, route, subnet, table, vpc, vpc_peering

_HSM_SUBNETS = ("10.0.1.0/24", "10.0.2.0/24", "10.0.3.0/24")


def _admit(snapshot: Row, group_id: str, **peers: list[str]) -> None:
    (row,) = (row for row in snapshot["SecurityGroups"] if row["GroupId"] == group_id)
    row["IpPermissions"].append(allowed(**peers, ports=PORTS))


def behind_firewall(snapshot: Row, group_id: str) -> str:
    """Add a subnet with one host, whose packets pass a firewall in both directions; return the client's source."""
    home = snapshot["Vpcs"][0]
    snapshot["Subnets"] += [subnet("subnet-workers", "vpc-h", "10.0.21.0/24"), subnet("sn-fw", "vpc-h", "10.0.30.0/28")]
    snapshot["NetworkAcls"].append(acl("acl-workers", "vpc-h", ["subnet-workers", "sn-fw"]))
    snapshot["RouteTables"][0]["Routes"].append(route("10.0.21.0/24", "vpce-1"))
    to_hsms = (route(cidr, "vpce-1") for cidr in _HSM_SUBNETS)
    snapshot["RouteTables"].append(table("rtb-workers", home, ["subnet-workers"], *to_hsms, main=False))
    snapshot["RouteTables"].append(table("rtb-fw", home, ["sn-fw"], main=False))
    snapshot["VpcEndpoints"] = [{"VpcEndpointId": "vpce-1", "VpcId": "vpc-h", "SubnetIds": ["sn-fw"]}]
    snapshot["SecurityGroups"].append(group("sg-workers"))
    snapshot["NetworkInterfaces"].append(interface("eni-worker", "subnet-workers", "10.0.21.5", "sg-workers"))
    _admit(snapshot, group_id, cidrs=["10.0.21.0/24"])
    return "subnet-workers"


def group_at_zero(snapshot: Row, group_id: str) -> str:
    """Add an admitted security group that nothing has; return the client's source."""
    snapshot["SecurityGroups"].append(group("sg-workers"))
    _admit(snapshot, group_id, groups=["sg-workers"])
    return "sg-workers"


def start_worker(snapshot: Row) -> None:
    """Give the group at zero a host."""
    snapshot["NetworkInterfaces"].append(interface("eni-worker", "sn-app", "10.0.11.200", "sg-workers"))


def eks_with_leak(snapshot: Row, group_id: str) -> str:
    """Add a peered VPC with a node, its pods in a range that is not routed, and a leaked interface."""
    there = vpc("vpc-eks", "10.1.0.0/16", "2600:bb::/56")
    snapshot["Vpcs"].append(there)
    snapshot["Subnets"] += [subnet("sn-nodes", "vpc-eks", "10.1.1.0/24"), subnet("sn-pods", "vpc-eks", "10.1.64.0/19")]
    snapshot["NetworkAcls"].append(acl("acl-eks", "vpc-eks", ["sn-nodes", "sn-pods"]))
    snapshot["VpcPeeringConnections"].append(vpc_peering("pcx-1", ("vpc-eks", "10.1.0.0/16"), ("vpc-h", "10.0.0.0/16")))
    snapshot["RouteTables"][0]["Routes"].append(route("10.1.1.0/24", "pcx-1"))
    snapshot["RouteTables"].append(table("rtb-eks", there, ["sn-nodes", "sn-pods"], route("10.0.0.0/16", "pcx-1")))
    snapshot["SecurityGroups"].append(group("sg-workers"))
    node = {"Attachment": {"InstanceId": "i-node", "DeviceIndex": 0}}
    pods = {"Attachment": {"InstanceId": "i-node", "DeviceIndex": 1}, "Description": "aws-K8S-i-node"}
    leaked = {"Status": "available", "Description": "aws-K8S-i-gone"}
    snapshot["NetworkInterfaces"] += [
        interface("eni-node", "sn-nodes", "10.1.1.5", "sg-workers") | node,
        interface("eni-pods", "sn-pods", "10.1.64.5", "sg-workers") | pods,
        interface("eni-leaked", "sn-pods", "10.1.64.6", "sg-workers") | leaked,
    ]
    _admit(snapshot, group_id, groups=["sg-workers"])
    return "sg-workers"


def block_workers(snapshot: Row) -> None:
    """Take away the outbound rules of the workers' group."""
    (row,) = (row for row in snapshot["SecurityGroups"] if row["GroupId"] == "sg-workers")
    row["IpPermissionsEgress"] = []


WORKERS = {"firewall": behind_firewall, "group-at-zero": group_at_zero, "eks-with-leak": eks_with_leak}
