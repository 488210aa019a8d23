"""Builds the findings for data that the network analysis needs but the snapshot lacks.

A rule that misses something reports one of these findings, which makes the verdict unknown: missing data never counts
as open or as blocked. `add_reason` in `hidden_owners.py` later adds why the data is missing.
"""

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
    "ClientVpnEndpoints": "ec2:DescribeClientVpnEndpoints",
    "ClientVpnTargetNetworks": "ec2:DescribeClientVpnTargetNetworks",
    "ClientVpnRoutes": "ec2:DescribeClientVpnRoutes",
    "ClientVpnAuthorizationRules": "ec2:DescribeClientVpnAuthorizationRules",
    "VirtualInterfaces": "directconnect:DescribeVirtualInterfaces",
    "DxGateways": "directconnect:DescribeDirectConnectGateways",
    "DxAssociations": "directconnect:DescribeDirectConnectGatewayAssociations",
}
"""The IAM action that reads each section of a snapshot (service authorization reference)."""


def not_read_finding(section: str, what: str, direction: Direction) -> NetFinding:
    """Return a finding that something was not checked, with the IAM action that reads its section.

    Args:
        section: The section that lacks the data, as a key of `ACTIONS`.
        what: A noun phrase for the missing data. Its last word becomes the finding's `evidence`, the ids that it is
            about, and so should be the resource's id.
        direction: Whether the request's path or the reply's needs the data.
    """
    action = ACTIONS[section]
    finding = make_finding(
        FindingCode.PERMISSION_GAP,
        direction,
        f"{what} was not checked.",
        evidence=(what.split()[-1],),
        fix=Command("net collect", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
    )
    return replace(finding, action=action)


def other_account_finding(what: str, identifier: str, direction: Direction) -> NetFinding:
    """Return a finding that the path uses a resource in an account or region that was not read.

    Args:
        what: The words that precede the resource's id in the sentence, such as "VPC".
    """
    return make_finding(
        FindingCode.CROSS_ACCOUNT_OPAQUE,
        direction,
        f"{what} {identifier} belongs to another account or region and is not in the snapshot.",
        evidence=(identifier,),
        fix=Command("net collect", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
    )
