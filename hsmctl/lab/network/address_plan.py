"""The plan of the lab's network: the type of connection, the HSMs, and all addresses and ids.

Ids are derived from the role of an object, so they are the same each time the network is described.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from ipaddress import IPv4Network

from hsmctl.net.rules.cidr import Address
from hsmctl.net.rules.endpoint import Client, ClientKind

SECRET = "labsecret."  # noqa: S105 - a marker, not a secret
"""Prefix of every secret in the lab's network, so that tests can search for them."""
_RESERVED_HOSTS = 3
"""Addresses that AWS reserves at the start of each subnet, from .1 (VPC user guide, subnet sizing)."""
_FIRST_HOST = 10
"""The first address that is assigned automatically."""


class Topology(StrEnum):
    """The types of connection between the client host and the HSMs."""

    SAME_VPC = "same-vpc"
    PEERING = "peering"
    TGW = "tgw"
    VPN = "vpn"
    DX = "dx"

    @property
    def on_premises(self) -> bool:
        """Whether the client host is outside AWS."""
        return self in (Topology.VPN, Topology.DX)


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmInterface:
    """One HSM and its network interface."""

    hsm_id: str
    zone: str
    eni_id: str
    address: str
    group_id: str
    dual_stack: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkPlan:
    """The data from which the network document is created."""

    topology: Topology
    region: str
    account_id: str
    vpc_id: str
    network: int
    """X of the lab's network 127.X.0.0/16."""
    subnets: Mapping[str, str]
    """Ids of the HSMs' subnets, by zone."""
    groups: tuple[str, ...] = ()
    """Ids of the clusters' security groups."""
    hsms: tuple[HsmInterface, ...] = ()
    clients: int = 1
    """The number of client hosts."""
    closed_groups: bool = False
    """Whether the clusters' security groups admit no client host by themselves."""
    host: int = 1
    """The number of the client host that `topology` and the `client` properties are about."""

    @property
    def hosts(self) -> tuple[NetworkPlan, ...]:
        """The plan for each client host. After the first, every other one is in a peered VPC of its own."""
        further = (
            replace(self, host=number, topology=Topology.SAME_VPC if number % 2 else Topology.PEERING)
            for number in range(2, self.clients + 1)
        )
        return (self, *further)

    def client_id(self, kind: str) -> str:
        """The id of an object that belongs to the client host."""
        if self.host == 1:
            return self.id(kind, "client")
        return self.id(kind, "client", str(self.host))

    def within(self, rest: str) -> str:
        """An address or prefix in the lab's network, from its last parts."""
        return f"127.{self.network}.{rest}"

    def id(self, kind: str, *role: str) -> str:
        """The id of the object with this role; always the same in one lab, different in another."""
        digest = hashlib.sha256(" ".join((self.vpc_id, kind, *role)).encode()).hexdigest()
        return f"{kind}-0{digest[:16]}"

    def secret(self, role: str) -> str:
        """A fake secret, like those in AWS's descriptions of VPN and Direct Connect links; hsmctl must hide it."""
        return f"{SECRET}{self.id('key', role)}"

    @property
    def vpc_cidr(self) -> str:
        """The CIDR block of the HSMs' VPC."""
        return self.within("0.0/18")

    @property
    def client_vpc_id(self) -> str:
        """The VPC of the client host; with same-vpc, that of the HSMs."""
        if self.topology is Topology.SAME_VPC:
            return self.vpc_id
        return self.client_id("vpc")

    @property
    def client_cidr(self) -> str:
        """The CIDR block of clients: a subnet of the HSMs' VPC, another VPC, or an on-premises network."""
        if self.topology is Topology.SAME_VPC:
            return self.within(f"{10 + self.host}.0/24")
        if self.host > 1:
            return self.within(f"{128 + self.host}.0/24")
        return self.within("192.0/18" if self.topology.on_premises else "64.0/18")

    @property
    def client_address(self) -> str:
        """The address of the client host."""
        if self.host > 1:
            return self.client_cidr.replace(".0/24", ".5")
        rests = {Topology.SAME_VPC: "11.5", Topology.PEERING: "75.5", Topology.TGW: "75.5"}
        return self.within(rests.get(self.topology, "203.5"))

    @property
    def client_name(self) -> str:
        """The instance id of the client host, or its address if it is on premises."""
        if self.topology.on_premises:
            return self.client_address
        return self.client_id("i")

    @property
    def client(self) -> Client:
        """The client host, as a parameter for hsmctl's network analysis."""
        if self.topology.on_premises:
            address = Address.parse(self.client_address)
            return Client(kind=ClientKind.IP, name=self.client_name, address=address, platform="linux")
        return Client(kind=ClientKind.INSTANCE, name=self.client_name, platform="linux")


def host_name(number: int) -> str:
    """The name of a client host, in contexts and in the SSH configuration."""
    return f"app{number}"


def zone_id(zone: str) -> str:
    """The Availability Zone id of a zone in us-east-1."""
    return f"use1-az{'abcdef'.index(zone[-1]) + 1}"


def free_address(subnet: IPv4Network, used: Collection[str], wanted: str | None) -> str | None:
    """A free address of the subnet, or None; if an address is wanted, only that one."""
    hosts = [str(host) for host in subnet.hosts()]
    choice = hosts[_RESERVED_HOSTS:] if wanted else hosts[_FIRST_HOST - 1 :]
    return next((host for host in choice if host not in used and wanted in (None, host)), None)
