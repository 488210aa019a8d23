"""Reads quotas and the addresses of client hosts, and opens the security group of a temporary cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from typing import Any

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.errors import translated
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.host.rules.probe import PORTS
from hsmctl.recovery.rules.capacity import RegionQuotas


class AwsRecoveryAccount:
    """Implements RecoveryAccount."""

    def __init__(self, client: Callable[[str, str], Any]) -> None:
        """`client` makes the client of a service in a region."""
        self._client = cache(client)

    def quotas(self, region: str) -> RegionQuotas:
        """The account's quotas in a region."""
        placement = AwsClusterPlacement(lambda service: self._client(service, region))
        return RegionQuotas(placement.quota(), placement.hsm_quota())

    def addresses(self, region: str, source: str) -> tuple[str, ...]:
        """The private addresses of an instance or interface."""
        name = "attachment.instance-id" if source.startswith("i-") else "network-interface-id"
        chosen = [{"Name": name, "Values": [source]}]
        with translated("ec2:DescribeNetworkInterfaces"):
            rows = self._client("ec2", region).describe_network_interfaces(Filters=chosen)["NetworkInterfaces"]
        return tuple(row["PrivateIpAddress"] for row in rows if "PrivateIpAddress" in row)

    def admit(self, cluster: Cluster, peers: Sequence[str]) -> None:
        """Add one rule to the cluster's security group, which AWS deletes with the cluster."""
        ec2 = self._client("ec2", cluster.region)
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
