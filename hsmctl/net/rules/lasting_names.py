"""Chooses the security group and prefixes by which a suggested fix refers to a client or an HSM.

A rule or route for a single address stops working when the HSM, container or instance is replaced. So before
`explain.py` follows a path, it uses these functions to *widen* each `Endpoint`, one end of the connection. That sets
`ranges`, the prefixes that a fix names instead of the address; `own_group`, a security group that means only this
client or cluster; and `shared_with`, a phrase for the other hosts that the prefixes include. The path is still checked
for the single address.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint, Interface
from hsmctl.net.rules.snapshot import Snapshot


def widen_to_cluster(snapshot: Snapshot, hsm: Endpoint, group_id: str, subnet_ids: Sequence[str]) -> Endpoint:
    """Return the HSM's endpoint with its cluster's security group and subnet prefixes.

    The next HSM can have any address in those subnets.

    Args:
        group_id: The cluster's security group. If it is empty, the HSM's only group is taken. It is used only if the
            HSM is a member.
        subnet_ids: The cluster's subnets, including those without an HSM.
    """
    own_prefix = hsm.subnet_prefix or snapshot.vpc_cidr_at(hsm.vpc_id, hsm.address) or hsm.address.host
    subnets = [snapshot.subnets[subnet_id] for subnet_id in subnet_ids if subnet_id in snapshot.subnets]
    other_prefixes = [cidr for subnet in subnets for cidr in subnet.cidrs if cidr.family == hsm.address.family]
    groups = hsm.group_ids or ()
    if not group_id and len(groups) == 1:
        group_id = groups[0]
    return replace(
        hsm,
        ranges=tuple(dict.fromkeys((own_prefix, *other_prefixes))),
        own_group=group_id if group_id in groups else "",
    )


def widen_to_client(snapshot: Snapshot, end: Endpoint, client: Client) -> Endpoint:
    """Return the endpoint with the range or security group by which a fix should name its client.

    A client that is a range is named by that range. A single host gets a security group that has no other member, if it
    has one. A client that is a security group is named by that group, unless it is a VPC's default group, and by the
    member's subnet where an address is needed.
    """
    client_vpn = snapshot.client_vpns.get(end.client_vpn)
    if client_vpn and client_vpn.cidr:  # a user gets another address in each session
        return replace(end, ranges=(client_vpn.cidr,), shared_with=f"every authorized user of {client_vpn.id}")
    if client.cidr is not None:
        return replace(end, ranges=(client.cidr,))
    if client.kind is not ClientKind.GROUP:
        return replace(end, own_group=_exclusive_group(snapshot, end))
    if not snapshot.is_default_group(client.name):
        end = replace(end, own_group=client.name)
    return widen_to_subnet(end)


def widen_to_subnet(end: Endpoint) -> Endpoint:
    """Return the endpoint with its subnet's prefix, because its replacement will have another address."""
    if end.subnet is None or end.subnet_prefix is None:
        return end
    return replace(end, ranges=(end.subnet_prefix,), shared_with=f"every other host in {end.subnet.id}")


def _exclusive_group(snapshot: Snapshot, end: Endpoint) -> str:
    """Return a security group that is known to have no member but this host; empty if there is none.

    Only groups whose members were all read (`snapshot.listed`) count, and never a default group.
    """
    if end.interface is None:
        return ""
    for group_id in end.group_ids or ():
        if group_id not in snapshot.listed or snapshot.is_default_group(group_id):
            continue
        if all(_same_host(member, end.interface) for member in snapshot.members_of(group_id)):
            return group_id
    return ""


def _same_host(interface: Interface, other: Interface) -> bool:
    if interface.instance_id:
        return interface.instance_id == other.instance_id
    return interface.id == other.id
