"""Builds the AWS CLI command that adds the security group rule which a blocked connection lacks.

`security_group.py` puts the command into its finding; hsmctl does not run it. The rule should keep working when an HSM
or a host is replaced, and allow no more than is needed. So it names an end's `own_group` (a security group that means
only that client or cluster) where possible, and otherwise the end's `prefixes`.
"""

from collections.abc import Sequence
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.net.rules.acl import ports_to_open
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import aws_command


class GroupFix(NamedTuple):
    """The command of a fix, with a remark on who else would get access through it."""

    command: str
    remark: str = ""
    """Sentences to append to the finding, each with a space before it."""


def inbound_rule_fix(hsm: Endpoint, client: Endpoint, port: int, *, by_group: bool) -> GroupFix:
    """Return the fix that allows the client in the HSM's security group.

    No rule is offered for a client range of length 0, which is every address. If a rule by address admits other hosts
    too, `client.shared_with` describes them for the remark.

    Args:
        by_group: Whether the rule may name the client's security group instead of its addresses.
    """
    if not hsm.group_ids:
        return _describe_interface_fix(hsm)
    group_id = hsm.own_group or hsm.group_ids[0]
    if by_group and client.own_group:
        remark = f" The fix admits every authorized user of {client.name}." if client.is_gateway else ""
        return GroupFix(_authorize_command("ingress", group_id, port, _group_argument(client.own_group)), remark)
    if not client.prefixes[0].bits:
        remark = " Anyone who reaches an HSM can zeroize it, so admit a narrower range."
        return GroupFix(Command("net explain", cluster=SAME_CLUSTER, options={"--client": Blank("CIDR")}), remark)
    command = _authorize_command("ingress", group_id, port, _ranges_argument(client.prefixes))
    if client.shared_with:
        return GroupFix(command, f" The fix also admits {client.shared_with}.")
    if client.interface and client.interface.of_lambda and not client.ranges:
        return GroupFix(command, " Lambda changes its addresses, so give the function's group or subnet as the source.")
    return GroupFix(command)


def outbound_rule_fix(client: Endpoint, hsm: Endpoint, port: int, default_group: str, *, by_group: bool) -> GroupFix:
    """Return the fix that lets the client's security group send to the cluster.

    Args:
        default_group: The id of the VPC's default group, which is changed only if the client has no other.
        by_group: Whether the rule may name the cluster's security group instead of its subnets.
    """
    if not client.group_ids:
        return _describe_interface_fix(client)
    other_groups = (group_id for group_id in client.group_ids if group_id != default_group)
    group_id = client.own_group or next(other_groups, default_group)
    if by_group and hsm.own_group:
        destination = _group_argument(hsm.own_group)
    else:
        destination = _ranges_argument(hsm.prefixes)
    command = _authorize_command("egress", group_id, port, destination)
    if group_id == client.own_group:
        return GroupFix(command)
    return GroupFix(command, f" The fix also applies to any other member of {group_id}.")


def _describe_interface_fix(end: Endpoint) -> GroupFix:
    """Return a command that only shows the interface, for an end without a known security group."""
    interface_id = end.interface.id if end.interface else end.name
    return GroupFix(aws_command("ec2", "describe-network-interfaces", "--network-interface-ids", interface_id))


def _group_argument(group_id: str) -> str:
    return f"UserIdGroupPairs=[{{GroupId={group_id}}}]"


def _ranges_argument(prefixes: Sequence[Cidr]) -> str:
    """Format prefixes for `--ip-permissions`, sorted so that all HSMs of a cluster get the same command."""
    if prefixes[0].family == 4:
        return "IpRanges=[" + ",".join(f"{{CidrIp={prefix}}}" for prefix in sorted(prefixes)) + "]"
    return "Ipv6Ranges=[" + ",".join(f"{{CidrIpv6={prefix}}}" for prefix in sorted(prefixes)) + "]"


def _authorize_command(direction: str, group_id: str, port: int, peer: str) -> str:
    first, last = ports_to_open((port, port))
    permission = f"IpProtocol=tcp,FromPort={first},ToPort={last},{peer}"
    verb = f"authorize-security-group-{direction}"
    return aws_command("ec2", verb, "--group-id", group_id, "--ip-permissions", permission)
