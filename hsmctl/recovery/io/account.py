"""Reads quotas and the addresses of client hosts, and opens the security group of a temporary cluster."""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import translated
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.connection import Service
from hsmctl.host.rules.probe import PORTS
from hsmctl.recovery.rules.capacity import RegionQuotas


class AwsRecoveryAccount(Service):
    """EC2 and Service Quotas. Methods raise Denied and Unreachable."""

    def quotas(self, region: str) -> RegionQuotas:
        """The quotas; the documented defaults if they cannot be read."""
        placement = self.use(AwsClusterPlacement)
        return RegionQuotas(placement.quota(region), placement.hsm_quota(region))

    def addresses(self, region: str, source: str) -> tuple[str, ...]:
        """The private addresses of an instance or interface; empty if it is not in this region."""
        name = "attachment.instance-id" if source.startswith("i-") else "network-interface-id"
        chosen = [{"Name": name, "Values": [source]}]
        with translated("ec2:DescribeNetworkInterfaces"):
            found = rows(
                self.aws.client("ec2", region).describe_network_interfaces, "NetworkInterfaces", Filters=chosen
            )
        return tuple(row["PrivateIpAddress"] for row in found if "PrivateIpAddress" in row)

    def admit(self, cluster: Cluster, peers: Sequence[str]) -> None:
        """Allow prefixes or security groups to reach the cluster's HSMs. It can be repeated."""
        ec2 = self.aws.client("ec2", cluster.region)
        with translated("ec2:AuthorizeSecurityGroupIngress"):
            try:
                ec2.authorize_security_group_ingress(GroupId=cluster.security_group, IpPermissions=[_rule(peers)])
            except ec2.exceptions.ClientError as error:
                if error.response["Error"]["Code"] != "InvalidPermission.Duplicate":
                    raise


def _rule(peers: Sequence[str]) -> dict[str, object]:
    return {
        "IpProtocol": "tcp",
        "FromPort": min(PORTS),
        "ToPort": max(PORTS),
        "IpRanges": [{"CidrIp": peer} for peer in peers if "/" in peer],
        "UserIdGroupPairs": [{"GroupId": peer} for peer in peers if "/" not in peer],
    }
