"""Findings about data that is missing in the snapshot, with the IAM action that would read it.

Missing data is never an answer: it makes a verdict unknown.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, make_finding

ACTIONS: Mapping[str, str] = {
    "Hsms": "cloudhsm:DescribeClusters",
    "Vpcs": "ec2:DescribeVpcs",
    "Subnets": "ec2:DescribeSubnets",
    "RouteTables": "ec2:DescribeRouteTables",
    "NetworkAcls": "ec2:DescribeNetworkAcls",
    "SecurityGroups": "ec2:DescribeSecurityGroups",
    "NetworkInterfaces": "ec2:DescribeNetworkInterfaces",
    "Instances": "ec2:DescribeInstances",
    "NatGateways": "ec2:DescribeNatGateways",
    "VpcEndpoints": "ec2:DescribeVpcEndpoints",
    "PrefixLists": "ec2:GetManagedPrefixListEntries",
    "VpcPeeringConnections": "ec2:DescribeVpcPeeringConnections",
    "TransitGateways": "ec2:DescribeTransitGateways",
    "TransitGatewayAttachments": "ec2:DescribeTransitGatewayAttachments",
    "TransitGatewayVpcAttachments": "ec2:DescribeTransitGatewayVpcAttachments",
    "TgwRoutes": "ec2:SearchTransitGatewayRoutes",
    "VpnGateways": "ec2:DescribeVpnGateways",
    "VpnConnections": "ec2:DescribeVpnConnections",
    "VirtualInterfaces": "directconnect:DescribeVirtualInterfaces",
    "DxGateways": "directconnect:DescribeDirectConnectGateways",
    "DxAssociations": "directconnect:DescribeDirectConnectGatewayAssociations",
}
"""The IAM action that reads each section of a snapshot (service authorization reference)."""


def not_read(section: str, what: str, direction: Direction) -> NetFinding:
    """Finding: `what` could not be checked because the snapshot lacks it; `add_reason` says why."""
    action = ACTIONS[section]
    finding = make_finding(
        FindingCode.PERMISSION_GAP,
        direction,
        f"{what} was not checked.",
        evidence=(what.split()[-1],),
        fix=Command("net collect", cluster=SAME_CLUSTER, options={"-o": Blank("FILE")}),
    )
    return replace(finding, action=action)


def of_other_account(what: str, identifier: str, direction: Direction) -> NetFinding:
    """Finding: the path uses something in an account or region that was not read."""
    return make_finding(
        FindingCode.CROSS_ACCOUNT_OPAQUE,
        direction,
        f"{what} {identifier} belongs to another account or region and is not in the snapshot.",
        evidence=(identifier,),
        fix=Command("net collect", cluster=SAME_CLUSTER, options={"-o": Blank("FILE")}),
    )
