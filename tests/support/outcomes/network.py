"""The VPC of the model's cluster as EC2 describes it, for client hosts that have a `source`."""

from support.net.network_world import SnapshotNetwork

_EVERYWHERE = "0.0.0.0/0"
_RANGE = "127.16.0.0/16"
_HOST_SUBNET = "subnet-app"
_HOST_BLOCK = 8


def source_of(host_name):
    return f"eni-{host_name.encode().hex()[-17:]}"


def network_of(cloud, cluster, hosts):
    """A host with the fault `no route` has left the cluster's security group. Any other fault is beyond EC2's sight."""
    described = cloud.held[cluster.cluster_id]
    vpc_id = described.vpc_id
    group_id = described.security_group
    subnet_ids = (_HOST_SUBNET, *described.subnets.values())
    members = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "UserIdGroupPairs": [{"GroupId": group_id}]}
    anything = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": _EVERYWHERE}]}
    interfaces = [_interface(hsm.eni_id, hsm.subnet_id, hsm.address, [group_id]) for hsm in described.hsms]
    for number, (name, host) in enumerate(hosts.items(), 5):
        group_ids = ["sg-app"] if "no route" in host.faults else ["sg-app", group_id]
        interfaces.append(_interface(source_of(name), _HOST_SUBNET, f"127.16.{_HOST_BLOCK}.{number}", group_ids))
    subnets = [
        {"SubnetId": subnet_id, "VpcId": vpc_id, "CidrBlock": f"127.16.{block}.0/24", "AvailabilityZoneId": subnet_id}
        for block, subnet_id in enumerate(subnet_ids, _HOST_BLOCK)
    ]
    entries = [
        {"RuleNumber": 100, "Egress": is_egress, "RuleAction": "allow", "Protocol": "-1", "CidrBlock": _EVERYWHERE}
        for is_egress in (False, True)
    ]
    return SnapshotNetwork(
        {
            "Vpcs": [
                {"VpcId": vpc_id, "_region": described.region, "CidrBlockAssociationSet": [{"CidrBlock": _RANGE}]}
            ],
            "Subnets": subnets,
            "RouteTables": [
                {
                    "RouteTableId": "rtb-main",
                    "VpcId": vpc_id,
                    "Associations": [{"Main": True}],
                    "Routes": [{"DestinationCidrBlock": _RANGE, "GatewayId": "local", "State": "active"}],
                }
            ],
            "NetworkAcls": [
                {
                    "NetworkAclId": "acl-open",
                    "VpcId": vpc_id,
                    "Associations": [{"SubnetId": subnet_id} for subnet_id in subnet_ids],
                    "Entries": entries,
                }
            ],
            "SecurityGroups": [
                {"GroupId": group_id, "IpPermissions": [members], "IpPermissionsEgress": [members]},
                {"GroupId": "sg-app", "IpPermissions": [], "IpPermissionsEgress": [anything]},
            ],
            "NetworkInterfaces": interfaces,
            "VirtualInterfaces": [],
        }
    )


def _interface(interface_id, subnet_id, address, group_ids):
    return {
        "NetworkInterfaceId": interface_id,
        "SubnetId": subnet_id,
        "PrivateIpAddress": address,
        "Groups": [{"GroupId": group_id} for group_id in group_ids],
    }
