"""Lists the hosts of a client that is a security group, a subnet or an address range.

`explain.py` checks the path of each such member separately. The members are the network interfaces in the snapshot,
without those of the HSMs (`hsm_interface_ids`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint, Interface
from hsmctl.net.rules.snapshot import Snapshot


def resolve_subnet_to_range(snapshot: Snapshot, client: Client, family: int) -> Client:
    """Return a subnet client with its prefix and VPC filled in; any other client is returned unchanged.

    So is a subnet that the snapshot does not have.
    """
    subnet = snapshot.subnets.get(client.name)
    if client.kind is not ClientKind.SUBNET or subnet is None:
        return client
    cidr = next((cidr for cidr in subnet.cidrs if cidr.family == family), None)
    return replace(client, cidr=cidr, vpc_id=subnet.vpc_id)


def members_of_group(
    snapshot: Snapshot, group_id: str, family: int, hsm_interface_ids: Collection[str]
) -> list[Endpoint]:
    """Return the members of a security group that have an address of this IP version."""
    members = snapshot.members_of(group_id)
    return _client_endpoints(snapshot, ((member, member.address(family)) for member in members), hsm_interface_ids)


def members_of_range(
    snapshot: Snapshot, client: Client, part: Cidr, hsm_interface_ids: Collection[str]
) -> list[Endpoint]:
    """Return the interfaces with an address in `part`, a part of the client's range.

    Only subnets whose interfaces were all read (`snapshot.listed`) are searched, and only in the client's VPC if it
    names one.
    """
    interfaces = [
        interface
        for interface in (snapshot.interfaces or {}).values()
        if interface.subnet_id in snapshot.listed and client.vpc_id in ("", snapshot.vpc_of(interface))
    ]
    return _client_endpoints(
        snapshot, ((interface, interface.address_in(part)) for interface in interfaces), hsm_interface_ids
    )


def _client_endpoints(
    snapshot: Snapshot, candidates: Iterable[tuple[Interface, Address | None]], hsm_interface_ids: Collection[str]
) -> list[Endpoint]:
    """Return endpoints for the interfaces that can be clients.

    Interfaces without a security group are left out: they belong to AWS's gateways, which open no connections.
    """
    members = []
    for interface, address in candidates:
        subnet = snapshot.subnets.get(interface.subnet_id)
        is_client = interface.id not in hsm_interface_ids and interface.group_ids != ()
        if is_client and address is not None and subnet is not None:
            members.append(Endpoint(name=interface.id, address=address, interface=interface, subnet=subnet))
    return members
