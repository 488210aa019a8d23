"""The rule that lets a connection through a security group: one that lasts, and admits no more than is needed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.net.rules.acl import ports_to_open
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import aws_command


class GroupFix(NamedTuple):
    """A command, and who else gets access by it."""

    command: str
    remark: str = ""
    """Sentences to append to the finding, each with a space before it."""


def admit_client(hsm: Endpoint, client: Endpoint, port: int, *, by_group: bool) -> GroupFix:
    """The inbound rule: for the group that stands for the client, else for its addresses."""
    if not hsm.group_ids:
        return _without_groups(hsm)
    group_id = hsm.own_group or hsm.group_ids[0]
    if by_group and client.own_group:
        return GroupFix(_command("ingress", group_id, port, _group(client.own_group)))
    if not client.prefixes[0].bits:
        remark = " Anyone who reaches an HSM can zeroize it, so admit a narrower range."
        return GroupFix(Command("net explain", cluster=SAME_CLUSTER, options={"--client": Blank("CIDR")}), remark)
    command = _command("ingress", group_id, port, _ranges(client.prefixes))
    if client.shared_with:
        return GroupFix(command, f" The fix also admits {client.shared_with}.")
    return GroupFix(command)


def let_client_out(client: Endpoint, hsm: Endpoint, port: int, default_group: str, *, by_group: bool) -> GroupFix:
    """The outbound rule: to the cluster's group, else to all its subnets."""
    if not client.group_ids:
        return _without_groups(client)
    other_groups = (group_id for group_id in client.group_ids if group_id != default_group)
    group_id = client.own_group or next(other_groups, default_group)
    if by_group and hsm.own_group:
        destination = _group(hsm.own_group)
    else:
        destination = _ranges(hsm.prefixes)
    command = _command("egress", group_id, port, destination)
    if group_id == client.own_group:
        return GroupFix(command)
    return GroupFix(command, f" The fix also applies to any other member of {group_id}.")


def _without_groups(end: Endpoint) -> GroupFix:
    interface_id = end.interface.id if end.interface else end.name
    return GroupFix(aws_command("ec2", "describe-network-interfaces", "--network-interface-ids", interface_id))


def _group(group_id: str) -> str:
    return f"UserIdGroupPairs=[{{GroupId={group_id}}}]"


def _ranges(prefixes: Sequence[Cidr]) -> str:
    """Sorted, so that all HSMs of a cluster get the same command."""
    if prefixes[0].family == 4:
        return "IpRanges=[" + ",".join(f"{{CidrIp={prefix}}}" for prefix in sorted(prefixes)) + "]"
    return "Ipv6Ranges=[" + ",".join(f"{{CidrIpv6={prefix}}}" for prefix in sorted(prefixes)) + "]"


def _command(direction: str, group_id: str, port: int, peer: str) -> str:
    first, last = ports_to_open((port, port))
    permission = f"IpProtocol=tcp,FromPort={first},ToPort={last},{peer}"
    verb = f"authorize-security-group-{direction}"
    return aws_command("ec2", verb, "--group-id", group_id, "--ip-permissions", permission)
