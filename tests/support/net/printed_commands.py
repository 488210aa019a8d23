"""Carries out the fixes of an answer on a scenario's snapshot, and refuses what AWS refuses."""

import re
import shlex

from support.net.connectivity import Document, row
from support.net.network_rows import allowed

from hsmctl.lab.aws.network_edits import EC2_EDITS
from hsmctl.net.explain import explain, load


def fixes(document: Document) -> list[str]:
    """The different fixes of the findings that decide a verdict."""
    pairs = explain(load(document)).pairs
    return list(dict.fromkeys(finding.fix for pair in pairs for finding in pair.findings if finding.decides))


def run_fixes(document: Document) -> list[str]:
    """Run all fixes of one answer in turn; returns their commands."""
    commands = [command for fix in fixes(document) for command in fix.split(" && ")]
    for command in commands:
        run_command(document, command)
    return commands


def run_command(document: Document, command: str) -> None:
    """Carry out one command, with the lab's code if the lab has it."""
    snapshot = document["snapshot"]
    _, _, verb, *words = shlex.split(command)
    parameters = _parameters(words)
    cidr = parameters.get("DestinationCidrBlock")
    if verb.startswith("authorize-security-group-"):
        _authorize(document, verb, parameters)
    elif verb == "associate-transit-gateway-route-table":
        association = {"TransitGatewayRouteTableId": parameters["TransitGatewayRouteTableId"]}
        row(document, "TransitGatewayAttachments", parameters["TransitGatewayAttachmentId"])["Association"] = (
            association
        )
    elif verb == "create-vpn-connection-route":
        row(document, "VpnConnections", parameters["VpnConnectionId"])["Routes"].append({"DestinationCidrBlock": cidr})
    elif verb == "create-client-vpn-route":
        added = {"DestinationCidr": cidr, "TargetSubnet": parameters.get("TargetVpcSubnetId")}
        snapshot["ClientVpnRoutes"][parameters["ClientVpnEndpointId"]].append(added)
    elif verb == "update-direct-connect-gateway-association":
        prefixes = [{"cidr": prefix} for prefix in re.findall(r"cidr=(\S+)", command)]
        row(document, "DxAssociations", parameters["AssociationId"])["allowedPrefixesToDirectConnectGateway"] += (
            prefixes
        )
    elif "AddSubnetIds" in parameters:
        row(document, "TransitGatewayVpcAttachments", parameters["TransitGatewayAttachmentId"])["SubnetIds"].append(
            parameters["AddSubnetIds"]
        )
    else:
        for vpc in snapshot["Vpcs"]:
            vpc["CidrBlock"] = vpc["CidrBlockAssociationSet"][0]["CidrBlock"]
        for table_id in snapshot["TgwRoutes"]:
            snapshot["TgwPropagations"].setdefault(table_id, [])
        _, edit = EC2_EDITS[_camel(verb)]
        edit(snapshot, parameters)


def _authorize(document: Document, verb: str, parameters: dict[str, str]) -> None:
    permission = parameters["IpPermissions"]
    first, last = map(int, re.findall(r"Port=(\d+)", permission))
    groups = re.findall(r"GroupId=([\w-]+)", permission)
    rule = allowed(groups=groups, cidrs=re.findall(r"CidrIp=([\d./]+)", permission), ports=(first, last))
    direction = "IpPermissionsEgress" if verb.endswith("egress") else "IpPermissions"
    rules = row(document, "SecurityGroups", parameters["GroupId"])[direction]
    assert rule not in rules, "InvalidPermission.Duplicate"
    rules.append(rule)


def _parameters(words: list[str]) -> dict[str, str]:
    """The options as the AWS CLI sends them."""
    parameters = {"Egress": str("--egress" in words).lower()}
    words = [word for word in words if word not in ("--egress", "--ingress")]
    for option, value in zip(words[::2], words[1::2], strict=True):
        name = _camel(option)
        if name in ("PortRange", "Options"):
            parameters |= {f"{name}.{key}": member for key, member in re.findall(r"(\w+)=(\w+)", value)}
        else:
            parameters[name] = {"tcp": "6"}.get(value, value)
    return parameters


def _camel(name: str) -> str:
    return name.title().replace("-", "")
