"""The configuration of a lab, stored as `lab.json` in the lab's folder.

It holds the options of `lab up` and the values that are generated once for a new lab: account, VPC and subnet ids,
credentials, and a loopback network 127.X.0.0/16 for the HSMs. The lab's daemon, the supervisor, creates the file and
the lab's commands read it. A running lab reserves its network by binding a socket in it, so that several labs can share
a machine.
"""

import errno
import json
import secrets
import socket
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from ipaddress import IPv4Network
from typing import Self

from hsmctl import __version__
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.network.address_plan import ALL_LINKS, NetworkPlan, Topology

FORMAT = 1
"""The version of the storage format of the lab's whole folder."""
REGION = "us-east-1"
SECRET_KEY_FILE = "aws_secret_access_key"  # noqa: S105 - a file's name
_ZONE_LETTERS = "abcdef"
MAX_ZONES = len(_ZONE_LETTERS)
MAX_HSMS = 32
MAX_CLIENTS = 16
_NETWORK_NUMBERS = range(16, 251)
"""The possible values of X in a lab's network 127.X.0.0/16."""
_CLAIM_PORT = 2220
"""The port that a running lab binds on 127.X.0.1 to reserve its network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of `lab up`. The supervisor only stores `hsms`, `hsm_type`, `seed_keys` and `mode`."""

    hsms: int
    zones: int
    hsm_type: str
    delay: float
    """Seconds that each state change of a cluster or HSM takes."""
    seed_keys: int
    """The number of sample keys to create."""
    network: str = Topology.SAME_VPC
    """How the first client host is connected to the HSMs; a value of `Topology`, or `ALL_LINKS`."""
    mode: str = "FIPS"
    clients: int = 1
    """The number of client hosts."""
    closed_groups: bool = False
    """Whether the security group of a new cluster admits nobody, as on AWS."""
    key_changes: int = 0
    """Token keys that the lab's applications create or delete in an hour; 0 for a lab without applications."""
    copy_time: float = 0.0
    """The longest time, in seconds, that a new key takes to reach another HSM."""
    history: bool = False
    """Whether the lab begins with a day of metrics, backups and events."""

    def check(self) -> None:
        """Raise UsageError if a number is out of range or the network is unknown."""
        for name, maximum in (("hsms", MAX_HSMS), ("zones", MAX_ZONES), ("clients", MAX_CLIENTS)):
            value = getattr(self, name)
            if not 1 <= value <= maximum:
                raise UsageError(f"{name} {value} is not allowed", f"a lab has 1 to {maximum}", f"use 1 to {maximum}")
        if self.network not in (*Topology, ALL_LINKS):
            network_names = ", ".join((*Topology, ALL_LINKS))
            raise UsageError(
                f"unknown network {self.network}", f"the networks are {network_names}", "--network same-vpc"
            )
        if self.delay < 0 or self.seed_keys < 0:
            raise UsageError("negative number", "delay and seed keys must be 0 or more", "use 0 or more")


@dataclass(frozen=True, slots=True, kw_only=True)
class LabConfiguration:
    """The options, ids and credentials of one lab."""

    options: Options
    network: int
    """X of the lab's network 127.X.0.0/16."""
    account_id: str
    vpc_id: str
    subnets: Mapping[str, str]
    """Subnet ids by Availability Zone."""
    access_key_id: str
    secret_access_key: str = field(repr=False)
    control_token: str = field(repr=False)
    """The secret that the lab's commands must send with each request to the supervisor."""
    port: int = 0
    """The port on which the emulated AWS last listened; 0 before the first start."""

    @property
    def networks(self) -> Mapping[str, IPv4Network]:
        """The CIDR block of each zone in which the lab has a subnet."""
        return {zone: self.zones[zone] for zone in self.subnets}

    @property
    def zones(self) -> Mapping[str, IPv4Network]:
        """The CIDR block of every zone of the region (127.X.1.0/24 and up), with or without a subnet."""
        return {
            f"{REGION}{letter}": IPv4Network(f"127.{self.network}.{i}.0/24")
            for i, letter in enumerate(_ZONE_LETTERS, 1)
        }

    @property
    def network_plan(self) -> NetworkPlan:
        """The addresses and ids of the lab's network, without any clusters or HSMs."""
        has_all_links = self.options.network == ALL_LINKS
        return NetworkPlan(
            topology=Topology.SAME_VPC if has_all_links else Topology(self.options.network),
            has_all_links=has_all_links,
            region=REGION,
            account_id=self.account_id,
            vpc_id=self.vpc_id,
            network=self.network,
            subnets=self.subnets,
            clients=self.options.clients,
            closed_groups=self.options.closed_groups,
        )

    def check(self, options: Options) -> None:
        """Raise Conflict unless the lab was created with these options."""
        differing_names = [name for name, value in asdict(options).items() if value != getattr(self.options, name)]
        if differing_names:
            existing_values = ", ".join(f"{name} {getattr(self.options, name)}" for name in differing_names)
            raise Conflict(
                "a lab with other options exists", f"it was created with {existing_values}", "hsmctl lab reset --yes"
            )

    @classmethod
    def read(cls, lab: LabFolder) -> Self | None:
        """Read the configuration from the lab's folder; None if there is no lab."""
        if not lab.configuration.exists():
            return None
        stored = json.loads(lab.configuration.read_text())
        version = stored.pop("version")
        stored_format = stored.pop("format", 1)  # 0.1.0 wrote no number
        if stored_format != FORMAT:
            why = f"hsmctl {version} stored it in format {stored_format}, and {__version__} reads format {FORMAT}"
            raise Conflict("cannot open the lab", why, "upgrade hsmctl, or set HSMCTL_LAB_HOME to another folder")
        return cls(options=Options(**stored.pop("options")), **stored)

    def write(self, lab: LabFolder) -> None:
        """Write the configuration, and the secret access key to the file named in the lab's context."""
        stored = {"format": FORMAT, "version": __version__, **asdict(self)}
        write_private(lab.configuration, json.dumps(stored, indent=1).encode())
        write_private(lab.secret(SECRET_KEY_FILE), self.secret_access_key.encode())

    @property
    def endpoint_url(self) -> str:
        """The endpoint for AWS clients."""
        return f"http://127.0.0.1:{self.port}"

    def with_port(self, port: int) -> Self:
        """Return a copy of the configuration with this port for the emulated AWS."""
        return replace(self, port=port)


def create_configuration(options: Options) -> tuple[LabConfiguration, socket.socket]:
    """Create the configuration of a new lab and reserve a free network; closing the socket releases it."""
    # A stopped lab does not hold its network. The clock keeps apart the labs that are created within a few minutes.
    start = int(time.time()) % len(_NETWORK_NUMBERS)
    for network in (*_NETWORK_NUMBERS[start:], *_NETWORK_NUMBERS[:start]):
        if reservation := _try_reserve(network):
            return _generate_configuration(options, network), reservation
    raise Conflict("no free network", "labs use all of 127.16.0.0 to 127.250.0.0", "stop another lab: hsmctl lab down")


def reserve_network(configuration: LabConfiguration) -> socket.socket:
    """Reserve the network of an existing lab; closing the socket releases it."""
    reservation = _try_reserve(configuration.network)
    if reservation is None:
        what = f"network 127.{configuration.network}.0.0/16 is in use"
        raise Conflict(what, "another lab on this machine uses it", "stop that lab, or hsmctl lab reset --yes")
    return reservation


def _try_reserve(network: int) -> socket.socket | None:
    """Bind and return the socket that reserves 127.X.0.0/16; None if another lab has bound it."""
    reservation = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        reservation.bind((f"127.{network}.0.1", _CLAIM_PORT))
    except OSError as error:
        reservation.close()
        if error.errno != errno.EADDRINUSE:
            raise
        return None
    return reservation


def _generate_configuration(options: Options, network: int) -> LabConfiguration:
    return LabConfiguration(
        options=options,
        network=network,
        account_id=str(10**11 + secrets.randbelow(9 * 10**11)),
        vpc_id=f"vpc-{secrets.token_hex(9)[:17]}",
        subnets={
            f"{REGION}{letter}": f"subnet-{secrets.token_hex(9)[:17]}" for letter in _ZONE_LETTERS[: options.zones]
        },
        access_key_id=f"LAB{secrets.token_hex(8).upper()}L",
        secret_access_key=secrets.token_urlsafe(30),
        control_token=secrets.token_urlsafe(32),
    )
