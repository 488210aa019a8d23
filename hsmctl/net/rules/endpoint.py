"""Defines the two ends of a connection, client and HSM, and parses the AWS resources that they use.

A `Client` is what the operator names: an instance, interface, security group, subnet, address or range. `locate.py`
resolves a client or an HSM to an `Endpoint`: one address, with its interface and subnet, between which the path
analysis follows packets. VPCs, subnets, interfaces and instances are parsed from the rows of a network snapshot.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.aws.cluster import Hsm
from hsmctl.base.errors import UsageError
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.finding import Invisible
from hsmctl.net.rules.interface_roles import (
    CLIENT_VPN_DESCRIPTION,
    InterfaceRole,
    is_of_service,
    role_of,
    service_description,
)
from hsmctl.net.rules.json_row import Row


@dataclass(frozen=True, slots=True, kw_only=True)
class Vpc:
    """A VPC and the prefixes associated with it."""

    id: str
    region: str
    owner_id: str
    """The account that owns the VPC; for a shared VPC that is not the caller's account."""
    cidrs: tuple[Cidr, ...]
    enforces_encryption: bool
    exempt: frozenset[str]
    """Gateway types that may pass unencrypted traffic, by their names in EC2: VpcPeering, VirtualPrivateGateway."""

    @classmethod
    def read(cls, row: Row) -> Vpc:
        """Parse a row of DescribeVpcs, to which the collector has added `_region`."""
        control = row.row("EncryptionControl")
        exclusions = control.row("ResourceExclusions")
        return cls(
            id=row.need("VpcId"),
            region=row.text("_region"),
            owner_id=row.text("OwnerId"),
            cidrs=_associated_cidrs(row, "CidrBlock") + _associated_cidrs(row, "Ipv6CidrBlock"),
            enforces_encryption=control.text("Mode") == "enforce",
            exempt=frozenset(
                kind
                for kind in ("VpcPeering", "VirtualPrivateGateway")
                if exclusions.row(kind).text("State") == "enabled"
            ),
        )

    def cidr_of(self, address: Address) -> Cidr | None:
        """Return the prefix of this VPC that contains the address, or None."""
        return next((cidr for cidr in self.cidrs if cidr.holds(address)), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Subnet:
    """A subnet; `zone` is the Availability Zone id, because zone names differ between accounts."""

    id: str
    vpc_id: str
    zone: str
    cidrs: tuple[Cidr, ...]

    @classmethod
    def read(cls, row: Row) -> Subnet:
        """Parse a row of DescribeSubnets."""
        ipv4_cidr = row.cidr("CidrBlock")
        ipv4_cidrs = () if ipv4_cidr is None else (ipv4_cidr,)
        return cls(
            id=row.need("SubnetId"),
            vpc_id=row.need("VpcId"),
            zone=row.need("AvailabilityZoneId"),
            cidrs=ipv4_cidrs + _associated_cidrs(row, "Ipv6CidrBlock"),
        )

    def first_host(self, family: int) -> Address | None:
        """Return the first address that EC2 can assign, after the four that it reserves; None without that family."""
        return next((Address(family, cidr.first + 4) for cidr in self.cidrs if cidr.family == family), None)


def is_kms_description(text: str) -> bool:
    """Return whether this is the description that KMS gives the interfaces of a custom key store."""
    return text.startswith("KMS managed ENI for cluster ")


def is_cni_description(text: str) -> bool:
    """Return whether this is the description that the VPC CNI of EKS gives the interfaces it adds to a node."""
    return re.fullmatch(r"aws-K8S-i-\w+", text) is not None


@dataclass(frozen=True, slots=True, kw_only=True)
class Interface:
    """An elastic network interface."""

    id: str
    owner_id: str
    subnet_id: str
    addresses: tuple[Address, ...]
    """Its own addresses, the primary one of each family first."""
    prefixes: tuple[Cidr, ...]
    """The prefixes delegated to it."""
    group_ids: tuple[str, ...] | None
    """Its security groups, or None if the snapshot does not have them."""
    source_dest_check: bool
    instance_id: str
    device_index: int
    role: InterfaceRole = InterfaceRole.HOST
    of_kms: bool = False
    """Whether KMS made it for a key store. `net exposure` leaves it out, so only RequesterManaged is proof enough."""
    may_be_of_kms: bool = False
    """Whether an AWS service has made it, and it has the description of KMS's, which a customer may have changed."""
    of_pods: bool = False
    """Whether the VPC CNI of EKS made it for the pods of a node."""
    of_client_vpn: bool = False
    of_nat_gateway: bool = False
    of_lambda: bool = False
    has_public_address: bool = False

    @classmethod
    def read(cls, row: Row) -> Interface:
        """Parse a row of DescribeNetworkInterfaces."""
        primary = row.address("PrivateIpAddress")
        ipv4_addresses = [entry.address("PrivateIpAddress") for entry in row.rows("PrivateIpAddresses")]
        ipv6_addresses = [entry.address("Ipv6Address") for entry in row.rows("Ipv6Addresses")]
        attachment = row.row("Attachment")
        groups = tuple(group.need("GroupId") for group in row.rows("Groups"))
        return cls(
            id=row.need("NetworkInterfaceId"),
            owner_id=row.text("OwnerId"),
            subnet_id=row.text("SubnetId"),
            addresses=tuple(
                dict.fromkeys(address for address in (primary, *ipv4_addresses, *ipv6_addresses) if address is not None)
            ),
            prefixes=row.cidrs("Ipv4Prefixes", "Ipv4Prefix") + row.cidrs("Ipv6Prefixes", "Ipv6Prefix"),
            group_ids=groups if row.has("Groups") else None,
            source_dest_check=row.flag("SourceDestCheck") is True,
            instance_id=attachment.text("InstanceId"),
            device_index=attachment.number("DeviceIndex") or 0,
            role=role_of(row),
            of_kms=row.flag("RequesterManaged") is True and is_kms_description(row.text("Description")),
            may_be_of_kms=is_of_service(row) and is_kms_description(row.text("Description")),
            of_pods=is_cni_description(row.text("Description")),
            of_client_vpn=service_description(row) == CLIENT_VPN_DESCRIPTION,
            of_nat_gateway=row.text("InterfaceType") in ("nat_gateway", "natGateway"),
            of_lambda=row.text("InterfaceType") == "lambda",
            has_public_address=row.row("Association").has("PublicIp"),
        )

    @classmethod
    def stand_in(cls, name: str, subnet_id: str, address: Address, group_ids: tuple[str, ...] | None) -> Interface:
        """Return a made-up interface that stands for any with these security groups in the subnet."""
        return cls(
            id=name,
            owner_id="",
            subnet_id=subnet_id,
            addresses=(address,),
            prefixes=(),
            group_ids=group_ids,
            source_dest_check=True,
            instance_id="",
            device_index=0,
        )

    def address(self, family: int) -> Address | None:
        """Return the interface's primary address of this IP version, or None."""
        return next((address for address in self.addresses if address.family == family), None)

    def address_in(self, cidr: Cidr) -> Address | None:
        """Return the interface's first address in the range, counting delegated prefixes, or None."""
        # Of two overlapping prefixes, the greater is the inner one; its first address is in both.
        addresses = (*self.addresses, *(max(prefix, cidr).address for prefix in self.prefixes if prefix.overlaps(cidr)))
        return next((address for address in addresses if cidr.holds(address)), None)

    def has_address(self, address: Address) -> bool:
        """Return whether the address is one of the interface's own, or in a prefix delegated to it."""
        return address in self.addresses or any(prefix.holds(address) for prefix in self.prefixes)


@dataclass(frozen=True, slots=True, kw_only=True)
class Instance:
    """State and platform of an EC2 instance."""

    id: str
    state: str
    platform: str

    @classmethod
    def read(cls, row: Row) -> Instance:
        """Parse a row of DescribeInstances."""
        description = (row.text("Platform") or row.text("PlatformDetails")).lower()
        return cls(
            id=row.need("InstanceId"),
            state=row.row("State").text("Name"),
            platform=next((platform for platform in ("windows", "linux") if platform in description), ""),
        )


class ClientKind(StrEnum):
    """How a client is identified."""

    ENI = "eni"
    INSTANCE = "instance"
    IP = "ip"
    CIDR = "cidr"
    """A range of addresses, inside or outside AWS."""
    GROUP = "group"
    """The members of a security group."""
    SUBNET = "subnet"


@dataclass(frozen=True, slots=True, kw_only=True)
class Client:
    """A client that connects to the HSMs."""

    kind: ClientKind
    name: str
    """The id, address or prefix as it was asked for."""
    address: Address | None = None
    cidr: Cidr | None = None
    vpc_id: str = ""
    """The VPC of the address, if it was given."""
    platform: str = ""
    """linux, windows, or "" if unknown."""
    family: int = 4
    """The default address family; an address always has its own."""
    links: tuple[str, ...] = ()
    """The VPNs and virtual interfaces that its settings name; empty if the routes must tell."""

    @property
    def range(self) -> Cidr | None:
        """Its addresses; None if it is named by an AWS id."""
        return self.address.host if self.kind is ClientKind.IP and self.address else self.cidr

    def at(self, address: Address) -> Client:
        """Return the client with one address that stands for it."""
        return replace(self, address=address)

    def with_links_of(self, registered: Iterable[Client], hsms: Iterable[Hsm]) -> Client:
        """Return the client with the links of the narrowest registered clients that include it.

        A range that also includes an HSM does not show that a part of it is on premises.
        """
        hsm_addresses = []
        for hsm in hsms:
            with suppress(ValueError):  # a new HSM has no address yet
                hsm_addresses.append(Address.parse(hsm.address or ""))
        links_by_length: dict[int, set[str]] = {}
        for other in registered:
            if not (self.range and other.range and other.range.covers(self.range)):
                continue
            if other.range == self.range or not any(map(other.range.holds, hsm_addresses)):
                links_by_length.setdefault(other.range.bits, set()).update(other.links)
        if not links_by_length:
            return self
        return replace(self, links=tuple(sorted(links_by_length[max(links_by_length)])))

    @property
    def plain_name(self) -> str:
        """The id, or else the address or range in its canonical form, without a VPC."""
        return str(self.address or self.cidr or self.name)

    @property
    def families(self) -> tuple[int, ...]:
        """The IP version of the client's address or range; empty for a client that is named by an AWS id."""
        address_or_range = self.address or self.cidr
        if address_or_range is None:
            return ()
        return (address_or_range.family,)


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoint:
    """One end of a connection: an interface in a subnet, or an address outside AWS."""

    name: str
    address: Address
    interface: Interface | None = None
    """The network interface; None outside AWS, or if no visible interface has the address."""
    subnet: Subnet | None = None
    hidden_vpc: str = ""
    """The id of the endpoint's VPC, if no account that was read can see inside that VPC."""
    is_gateway: bool = False
    """Whether it is a NAT gateway or a Client VPN endpoint that stands in for the client."""
    client_vpn: str = ""
    """The id of the Client VPN endpoint in whose client range the address is."""
    links: tuple[str, ...] = ()
    """The links that the settings name for a client on premises."""
    ranges: tuple[Cidr, ...] = ()
    """The prefixes that a fix should name instead of the single address; empty for none. The first contains the
    address. For an HSM, they are the subnets of its cluster."""
    own_group: str = ""
    """A security group that a fix can name to mean this client or cluster and no other; empty if none."""
    shared_with: str = ""
    """A phrase that says which other hosts a rule for `prefixes` would also allow."""
    vacancy: Invisible | None = None
    """Set if it stands for a range that is known to have no host."""

    def __str__(self) -> str:
        address = str(self.address)
        if self.name == address:
            return address
        return f"{address} ({self.name})"

    @property
    def vpc_id(self) -> str:
        """Its VPC, "" outside AWS."""
        return self.subnet.vpc_id if self.subnet else self.hidden_vpc

    @property
    def group_ids(self) -> tuple[str, ...] | None:
        """Its security groups: empty outside AWS, None if they are unknown."""
        if self.interface is not None:
            return self.interface.group_ids
        if self.vpc_id and not self.is_gateway:
            return None
        return ()

    @property
    def has_own_groups(self) -> bool:
        """Whether security groups filter what it sends. A NAT gateway has none, nor have some load balancers."""
        return self.interface is not None and self.interface.group_ids != ()

    @property
    def prefixes(self) -> tuple[Cidr, ...]:
        """The prefixes that a new rule or route for this end should name."""
        return self.ranges or (self.address.host,)

    @property
    def subnet_prefix(self) -> Cidr | None:
        """The prefix of its subnet that has its address, if that is known."""
        cidrs = self.subnet.cidrs if self.subnet else ()
        return next((cidr for cidr in cidrs if cidr.holds(self.address)), None)


_KINDS_BY_ID_PREFIX = {
    "eni-": ClientKind.ENI,
    "i-": ClientKind.INSTANCE,
    "sg-": ClientKind.GROUP,
    "subnet-": ClientKind.SUBNET,
}


def parse_client(text: str, platform: str = "") -> Client:
    """Parse a client as typed: eni-..., i-..., sg-..., subnet-..., an address, a prefix, or address@vpc-....

    Raises:
        ValueError: it is none of these.
    """
    for id_prefix, kind in _KINDS_BY_ID_PREFIX.items():
        if text.startswith(id_prefix):
            return Client(kind=kind, name=text, platform=platform)
    if "/" in text:
        return Client(kind=ClientKind.CIDR, name=text, cidr=Cidr.parse(text), platform=platform)
    address, _, vpc_id = text.partition("@")
    return Client(kind=ClientKind.IP, name=text, address=Address.parse(address), vpc_id=vpc_id, platform=platform)


def parse_client_source(source: str, name: str = "") -> Client:
    """Parse a client's `source` setting or a value of `--client`.

    Raises UsageError if `source` has none of the forms of `parse_client`.
    """
    try:
        return parse_client(source)
    except ValueError as error:
        why = f"{source or 'nothing'} is not an instance, network interface, security group, subnet, address or prefix"
        raise UsageError(f"client {name or source}", why, "--client 10.0.1.7") from error


def _associated_cidrs(row: Row, key: str) -> tuple[Cidr, ...]:
    """Return the associated prefixes of a CIDR association set; entries without a state count too."""
    rows = row.rows(f"{key}AssociationSet")
    associations = [
        association for association in rows if association.row(f"{key}State").text("State") in ("", "associated")
    ]
    return tuple(cidr for cidr in (association.cidr(key) for association in associations) if cidr is not None)
