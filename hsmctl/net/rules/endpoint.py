"""The two ends of a connection, client and HSM, and the AWS objects they use: VPC, subnet, interface, instance."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.errors import UsageError
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.json_row import Row


@dataclass(frozen=True, slots=True, kw_only=True)
class Vpc:
    """A VPC and the prefixes associated with it."""

    id: str
    region: str
    owner_id: str
    """The account that owns it; with a shared VPC that is another one."""
    cidrs: tuple[Cidr, ...]
    enforces_encryption: bool
    exempt: frozenset[str]
    """Gateway types that may pass unencrypted traffic, by their names in EC2: VpcPeering, VirtualPrivateGateway."""

    @classmethod
    def read(cls, row: Row) -> Vpc:
        """The VPC of a DescribeVpcs row; the collector adds `_region`."""
        control = row.row("EncryptionControl")
        exclusions = control.row("ResourceExclusions")
        return cls(
            id=row.need("VpcId"),
            region=row.text("_region"),
            owner_id=row.text("OwnerId"),
            cidrs=_associated(row, "CidrBlock") + _associated(row, "Ipv6CidrBlock"),
            enforces_encryption=control.text("Mode") == "enforce",
            exempt=frozenset(
                kind
                for kind in ("VpcPeering", "VirtualPrivateGateway")
                if exclusions.row(kind).text("State") == "enabled"
            ),
        )

    def cidr_of(self, address: Address) -> Cidr | None:
        """The prefix of this VPC that contains the address, or None."""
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
        """The subnet of a DescribeSubnets row."""
        ipv4_cidr = row.cidr("CidrBlock")
        ipv4_cidrs = () if ipv4_cidr is None else (ipv4_cidr,)
        return cls(
            id=row.need("SubnetId"),
            vpc_id=row.need("VpcId"),
            zone=row.need("AvailabilityZoneId"),
            cidrs=ipv4_cidrs + _associated(row, "Ipv6CidrBlock"),
        )


def is_kms_description(text: str) -> bool:
    """Whether this is the description that KMS gives the interfaces of a key store."""
    return text.startswith("KMS managed ENI for cluster ")


def is_cni_description(text: str) -> bool:
    """Whether this is the description that the VPC CNI of EKS gives the interfaces that it adds to a node."""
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
    of_kms: bool = False
    """Whether KMS made it for a key store. Anybody can copy its description, but only AWS sets RequesterManaged."""
    of_pods: bool = False
    """Whether the VPC CNI of EKS made it for the pods of a node."""

    @classmethod
    def read(cls, row: Row) -> Interface:
        """The interface of a DescribeNetworkInterfaces row."""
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
            of_kms=row.flag("RequesterManaged") is True and is_kms_description(row.text("Description")),
            of_pods=is_cni_description(row.text("Description")),
        )

    def address(self, family: int) -> Address | None:
        """Its primary address of the family, or None."""
        return next((address for address in self.addresses if address.family == family), None)

    def address_in(self, cidr: Cidr) -> Address | None:
        """Its first address in a range, or None."""
        addresses = (*self.addresses, *(max(prefix, cidr).address for prefix in self.prefixes if prefix.overlaps(cidr)))
        return next((address for address in addresses if cidr.holds(address)), None)

    def answers(self, address: Address) -> bool:
        """Whether packets to the address are delivered here."""
        return address in self.addresses or any(prefix.holds(address) for prefix in self.prefixes)


@dataclass(frozen=True, slots=True, kw_only=True)
class Instance:
    """State and platform of an EC2 instance."""

    id: str
    state: str
    platform: str

    @classmethod
    def read(cls, row: Row) -> Instance:
        """The instance of a DescribeInstances row."""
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

    @property
    def families(self) -> tuple[int, ...]:
        """The family of its address or prefix; empty for interfaces and instances: the snapshot has their addresses."""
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
    """None outside AWS, and if no visible interface has the address."""
    subnet: Subnet | None = None
    hidden_vpc: str = ""
    """The VPC it is in, if this account cannot see inside that VPC."""
    is_gateway: bool = False
    """Whether it is a NAT gateway that stands in for the client."""
    ranges: tuple[Cidr, ...] = ()
    """The prefixes that it stands for, the one with its address first; empty if it is just this address."""
    own_group: str = ""
    """A security group that stands for it and for nobody else."""
    shared_with: str = ""
    """Who else has an address of its `prefixes`."""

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
    def prefixes(self) -> tuple[Cidr, ...]:
        """What a new rule or route for this end names."""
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


def named_client(source: str, name: str = "") -> Client:
    """Parse a client that a command line or a context names.

    Raises:
        UsageError: it is none of the forms of `parse_client`.
    """
    try:
        return parse_client(source)
    except ValueError as error:
        why = f"{source or 'nothing'} is not an instance, network interface, security group, subnet, address or prefix"
        raise UsageError(f"client {name or source}", why, "--client 10.0.1.7") from error


def _associated(row: Row, key: str) -> tuple[Cidr, ...]:
    """The associated prefixes of a CIDR association set; entries without a state count as associated."""
    rows = row.rows(f"{key}AssociationSet")
    associations = [
        association for association in rows if association.row(f"{key}State").text("State") in ("", "associated")
    ]
    return tuple(cidr for cidr in (association.cidr(key) for association in associations) if cidr is not None)
