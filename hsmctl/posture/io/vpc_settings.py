"""Reads settings of a region's VPCs, each with one request for all clusters."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import translated
from hsmctl.connection import Service
from hsmctl.posture.rules.account import SubnetSettings


class AwsVpcSettings(Service):
    """Settings of a region's VPCs that do not decide whether a packet arrives."""

    def subnets(self) -> Mapping[str, SubnetSettings]:
        """The subnets by their ids."""
        with translated("ec2:DescribeSubnets"):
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
        """The VPCs, subnets and interfaces with a flow log of accepted connections that is delivered."""
        with translated("ec2:DescribeFlowLogs"):
            rows = [row for page in pages(self._ec2.describe_flow_logs) for row in page["FlowLogs"]]
        delivered = (row for row in rows if row.get("DeliverLogsStatus") != "FAILED")
        return frozenset(row["ResourceId"] for row in delivered if row.get("TrafficType") != "REJECT")

    def api_endpoints(self) -> frozenset[str]:
        """The VPCs with an endpoint for CloudHSM's API that clients find under the usual name."""
        with translated("ec2:DescribeVpcEndpoints"):
            rows = [row for page in pages(self._ec2.describe_vpc_endpoints) for row in page["VpcEndpoints"]]
        ready = (
            row for row in rows if row.get("State", "").lower() == "available" and row.get("PrivateDnsEnabled", True)
        )
        return frozenset(row["VpcId"] for row in ready if ".cloudhsmv2" in row.get("ServiceName", ""))

    @cached_property
    def _ec2(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("ec2")
