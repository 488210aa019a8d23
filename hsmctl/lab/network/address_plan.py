"""The addresses and resource ids of the lab's emulated network.

A `NetworkPlan` holds the few facts from which `topology.py` builds the "network document", the full description that
the emulated EC2 answers from. All addresses are in a loopback network 127.X.0.0/16, so the lab's processes can really
use them. Ids are hashes of an object's role, so they are the same each time the document is built.
"""

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from ipaddress import IPv4Network

from hsmctl.net.rules.cidr import Address
from hsmctl.net.rules.endpoint import Client, ClientKind

FAKE_SECRET_PREFIX = "labsecret."  # noqa: S105 - a marker, not a secret
"""Prefix of every secret in the lab's network, so that tests can search for them."""
_RESERVED_HOSTS = 3
"""Addresses that AWS reserves at the start of each subnet, from .1 (VPC user guide, subnet sizing)."""
_FIRST_HOST = 10
"""The host number of the first address that is assigned automatically."""


class Topology(StrEnum):
    """How a client host is connected to the HSMs."""

    SAME_VPC = "same-vpc"
    PEERING = "peering"
    TGW = "tgw"
    VPN = "vpn"
    DX = "dx"
    CLIENT_VPN = "client-vpn"

    @property
    def on_premises(self) -> bool:
        """Whether the client host is outside AWS."""
        return self in (Topology.VPN, Topology.DX, Topology.CLIENT_VPN)

    @property
    def has_group(self) -> bool:
        """Whether the client host's packets come with a security group."""
        return self not in (Topology.VPN, Topology.DX)


ALL_LINKS = "all"
"""The value of `--network` for a lab with a client host in each of `TOPOLOGIES_OF_ALL`."""
TOPOLOGIES_OF_ALL = (Topology.SAME_VPC, Topology.PEERING, Topology.VPN, Topology.DX)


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
    """The facts from which the network is described, as seen from one client host (see `host`)."""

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
    """Whether the clusters' security groups admit no client host until a user adds a rule, as on AWS."""
    has_all_links: bool = False
    """Whether the first hosts have `TOPOLOGIES_OF_ALL`. The VPN then ends at a transit gateway."""
    host: int = 1
    """The number, from 1, of the client host that `topology` and the `client…` members describe."""

    @property
    def hosts(self) -> tuple[NetworkPlan, ...]:
        """The plan for each client host. Of the further ones, every second has a peered VPC of its own."""
        first = TOPOLOGIES_OF_ALL if self.has_all_links else (self.topology,)
        numbers = range(len(first) + 1, self.clients + 1)
        further = (Topology.SAME_VPC if number % 2 else Topology.PEERING for number in numbers)
        return tuple(replace(self, host=number, topology=kind) for number, kind in enumerate((*first, *further), 1))

    def client_id(self, kind: str) -> str:
        """Return the id of the client host's resource of this kind, which is an id prefix such as `sg`."""
        if self.host == 1:
            return self.id(kind, "client")
        return self.id(kind, "client", str(self.host))

    def in_lab_network(self, last_octets: str) -> str:
        """Return an address or CIDR block in the lab's network: `1.0/24` becomes `127.X.1.0/24`."""
        return f"127.{self.network}.{last_octets}"

    def id(self, kind: str, *role: str) -> str:
        """Return an id with the prefix `kind` for the resource with this role; stable, and unique to this lab."""
        digest = hashlib.sha256(" ".join((self.vpc_id, kind, *role)).encode()).hexdigest()
        return f"{kind}-0{digest[:16]}"

    def secret(self, role: str) -> str:
        """Return a fake secret like those in AWS's descriptions of VPN and Direct Connect. hsmctl must hide it."""
        return f"{FAKE_SECRET_PREFIX}{self.id('key', role)}"

    @property
    def vpc_cidr(self) -> str:
        """The CIDR block of the HSMs' VPC."""
        return self.in_lab_network("0.0/18")

    @property
    def client_vpc_id(self) -> str:
        """The VPC of the client host; with same-vpc, that of the HSMs."""
        if self.topology is Topology.SAME_VPC:
            return self.vpc_id
        return self.client_id("vpc")

    @property
    def client_cidr(self) -> str:
        """The CIDR block of clients: a subnet of the HSMs' VPC, another VPC, or an on-premises network.

        The third octet divides the lab's /16 into four ranges, so that no blocks overlap. 0 to 63 is the HSMs' VPC, in
        which host N has the /24 at 10 + N. 64 to 127 is the first host's own VPC. From 128, each further outside host N
        has the /24 at 128 + N. 192 to 255 is the first host's site.
        """
        if self.topology is Topology.SAME_VPC:
            return self.in_lab_network(f"{10 + self.host}.0/24")
        if self.host > 1:
            return self.in_lab_network(f"{128 + self.host}.0/24")
        return self.in_lab_network("192.0/18" if self.topology.on_premises else "64.0/18")

    @property
    def source_cidr(self) -> str:
        """The CIDR block from which the HSMs see the client come: with Client VPN, the endpoint's subnet."""
        if self.topology is Topology.CLIENT_VPN:
            return self.in_lab_network("11.0/24")
        return self.client_cidr

    @property
    def client_address(self) -> str:
        """The address of the client host, which ends in .5 and is inside `client_cidr`."""
        if self.host > 1:
            return self.client_cidr.replace(".0/24", ".5")
        last_octets = {Topology.SAME_VPC: "11.5", Topology.PEERING: "75.5", Topology.TGW: "75.5"}
        return self.in_lab_network(last_octets.get(self.topology, "203.5"))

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
    """Return the name of a client host, as used in hsmctl's settings and the SSH configuration."""
    return f"app{number}"


def zone_id(zone: str) -> str:
    """Return the Availability Zone id of a zone in us-east-1."""
    return f"use1-az{'abcdef'.index(zone[-1]) + 1}"


def free_address(subnet: IPv4Network, used: Collection[str], wanted: str | None) -> str | None:
    """Return a free address of the subnet, or None. If `wanted` is given, only that address qualifies.

    A wanted address may be any that AWS does not reserve, so .4 or higher. Otherwise the first free one from .10 is
    taken.
    """
    hosts = [str(host) for host in subnet.hosts()]
    candidates = hosts[_RESERVED_HOSTS:] if wanted else hosts[_FIRST_HOST - 1 :]
    return next((host for host in candidates if host not in used and wanted in (None, host)), None)
