"""Reads the subnets, flow logs and VPC endpoints of a region for the network rules of the posture check.

Each is read once for the whole region, and serves all clusters.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import aws_errors
from hsmctl.connection import Service
from hsmctl.posture.rules.account import SubnetSettings


class AwsVpcSettings(Service):
    """Reads the VPC settings that an audit needs besides routes, ACLs and security groups."""

    def subnets(self) -> Mapping[str, SubnetSettings]:
        """Return the settings of each subnet by its id."""
        with aws_errors("ec2:DescribeSubnets"):
            rows = [row for page in pages(self._ec2.describe_subnets) for row in page["Subnets"]]
        return {
            row["SubnetId"]: SubnetSettings(
                free_addresses=row["AvailableIpAddressCount"],
                gives_public_addresses=bool(row.get("MapPublicIpOnLaunch")),
                owner=row.get("OwnerId", ""),
            )
            for row in rows
            if "AvailableIpAddressCount" in row
        }

    def flow_logs(self) -> frozenset[str]:
        """Return the ids of the VPCs, subnets and interfaces whose flow log delivers accepted connections."""
        with aws_errors("ec2:DescribeFlowLogs"):
            rows = [row for page in pages(self._ec2.describe_flow_logs) for row in page["FlowLogs"]]
        delivered = (row for row in rows if row.get("DeliverLogsStatus") != "FAILED")
        return frozenset(row["ResourceId"] for row in delivered if row.get("TrafficType") != "REJECT")

    def api_endpoints(self) -> frozenset[str]:
        """Return the ids of the VPCs that have an available endpoint for CloudHSM's API, with private DNS."""
        with aws_errors("ec2:DescribeVpcEndpoints"):
            rows = [row for page in pages(self._ec2.describe_vpc_endpoints) for row in page["VpcEndpoints"]]
        ready = (
            row for row in rows if row.get("State", "").lower() == "available" and row.get("PrivateDnsEnabled", True)
        )
        return frozenset(row["VpcId"] for row in ready if ".cloudhsmv2" in row.get("ServiceName", ""))

    @cached_property
    def _ec2(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("ec2")
