"""The members of a client that is more than one host: a security group, a subnet or a range."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint, Interface
from hsmctl.net.rules.snapshot import Snapshot


def as_range(snapshot: Snapshot, client: Client, family: int) -> Client:
    """A subnet as the range of its addresses in its VPC; any other client, or an unknown subnet, as it is."""
    subnet = snapshot.subnets.get(client.name)
    if client.kind is not ClientKind.SUBNET or subnet is None:
        return client
    cidr = next((cidr for cidr in subnet.cidrs if cidr.family == family), None)
    return replace(client, cidr=cidr, vpc_id=subnet.vpc_id)


def members_of_group(snapshot: Snapshot, group_id: str, family: int, hsms: Collection[str]) -> list[Endpoint]:
    """The members with an address of the family; `hsms` are the interfaces of the cluster, which are no clients."""
    members = snapshot.members_of(group_id)
    return _endpoints(snapshot, ((member, member.address(family)) for member in members), hsms)


def members_of_range(snapshot: Snapshot, client: Client, part: Cidr, hsms: Collection[str]) -> list[Endpoint]:
    """The interfaces with an address in this part of the client's range, in the subnets whose interfaces were read."""
    interfaces = [
        interface
        for interface in (snapshot.interfaces or {}).values()
        if interface.subnet_id in snapshot.listed and client.vpc_id in ("", snapshot.vpc_of(interface))
    ]
    return _endpoints(snapshot, ((interface, interface.address_in(part)) for interface in interfaces), hsms)


def _endpoints(
    snapshot: Snapshot, candidates: Iterable[tuple[Interface, Address | None]], hsms: Collection[str]
) -> list[Endpoint]:
    """Interfaces without a security group belong to gateways of AWS, which open no connections of their own."""
    members = []
    for interface, address in candidates:
        subnet = snapshot.subnets.get(interface.subnet_id)
        is_client = interface.id not in hsms and interface.group_ids != ()
        if is_client and address is not None and subnet is not None:
            members.append(Endpoint(name=interface.id, address=address, interface=interface, subnet=subnet))
    return members
