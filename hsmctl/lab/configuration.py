"""The configuration of one lab, in its lab.json: options, network, subnets and keys."""

from __future__ import annotations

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
from hsmctl.lab.network.address_plan import NetworkPlan, Topology

FORMAT = 1
"""The format of the lab's whole folder."""
REGION = "us-east-1"
SECRET_KEY_FILE = "aws_secret_access_key"  # noqa: S105 - a file's name
_ZONES = "abcdef"
MAX_ZONES = len(_ZONES)
MAX_HSMS = 32
MAX_CLIENTS = 16
_NETWORKS = range(16, 251)
_CLAIM_PORT = 2220


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of a lab; the supervisor itself does not use hsms, hsm_type, seed_keys and mode."""

    hsms: int
    zones: int
    hsm_type: str
    delay: float
    """Seconds that each state change of a cluster or HSM takes."""
    seed_keys: int
    network: str = Topology.SAME_VPC
    """Connection between the client host and the HSMs."""
    mode: str = "FIPS"
    clients: int = 1
    """The number of client hosts."""
    closed_groups: bool = False
    """Whether the security group of a new cluster admits nobody, as on AWS."""
    key_changes: int = 0
    """Token keys that the lab's applications create or delete in an hour; 0 for a lab without applications."""
    copy_time: float = 0.0
    """The most seconds that a new key takes to reach another HSM."""
    history: bool = False
    """Whether the lab begins with a day of metrics, backups and events."""

    def check(self) -> None:
        """Check the options."""
        for name, most in (("hsms", MAX_HSMS), ("zones", MAX_ZONES), ("clients", MAX_CLIENTS)):
            value = getattr(self, name)
            if not 1 <= value <= most:
                raise UsageError(f"{name} {value} is not allowed", f"a lab has 1 to {most}", f"use 1 to {most}")
        if self.network not in set(Topology):
            known = ", ".join(Topology)
            raise UsageError(f"unknown network {self.network}", f"the networks are {known}", "--network same-vpc")
        if self.delay < 0 or self.seed_keys < 0:
            raise UsageError("negative number", "delay and seed keys must be 0 or more", "use 0 or more")


@dataclass(frozen=True, slots=True, kw_only=True)
class LabConfiguration:
    """One lab."""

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
    """Required for the supervisor's control calls."""
    port: int = 0
    """The last port of the gateway; 0 before its first start."""

    @property
    def networks(self) -> Mapping[str, IPv4Network]:
        """The subnet of each zone: 127.X.i.0/24."""
        return {zone: self.zones[zone] for zone in self.subnets}

    @property
    def zones(self) -> Mapping[str, IPv4Network]:
        """The addresses for HSMs in each zone of the region, also those without a subnet of the lab."""
        return {f"{REGION}{letter}": IPv4Network(f"127.{self.network}.{i}.0/24") for i, letter in enumerate(_ZONES, 1)}

    @property
    def network_plan(self) -> NetworkPlan:
        """The plan of the network without clusters."""
        return NetworkPlan(
            topology=Topology(self.options.network),
            region=REGION,
            account_id=self.account_id,
            vpc_id=self.vpc_id,
            network=self.network,
            subnets=self.subnets,
            clients=self.options.clients,
            closed_groups=self.options.closed_groups,
        )

    def check(self, options: Options) -> None:
        """Check that the lab was created with these options."""
        other = [name for name, value in asdict(options).items() if value != getattr(self.options, name)]
        if other:
            made = ", ".join(f"{name} {getattr(self.options, name)}" for name in other)
            raise Conflict("a lab with other options exists", f"it was created with {made}", "hsmctl lab reset --yes")

    @classmethod
    def read(cls, lab: LabFolder) -> Self | None:
        """Read the configuration from the lab's folder; None if there is no lab."""
        if not lab.configuration.exists():
            return None
        loaded = json.loads(lab.configuration.read_text())
        version = loaded.pop("version")
        stored_format = loaded.pop("format", 1)  # 0.1.0 wrote no number
        if stored_format != FORMAT:
            why = f"hsmctl {version} stored it in format {stored_format}, and {__version__} reads format {FORMAT}"
            raise Conflict("cannot open the lab", why, "upgrade hsmctl, or set HSMCTL_LAB_HOME to another folder")
        return cls(options=Options(**loaded.pop("options")), **loaded)

    def write(self, lab: LabFolder) -> None:
        """Write the configuration, and the secret access key to the file named in the lab's context."""
        stored = {"format": FORMAT, "version": __version__, **asdict(self)}
        write_private(lab.configuration, json.dumps(stored, indent=1).encode())
        write_private(lab.secret(SECRET_KEY_FILE), self.secret_access_key.encode())

    @property
    def endpoint_url(self) -> str:
        """The endpoint for AWS clients."""
        return f"http://127.0.0.1:{self.port}"

    def listening(self, port: int) -> Self:
        """The configuration with another gateway port."""
        return replace(self, port=port)


def create_configuration(options: Options) -> tuple[LabConfiguration, socket.socket]:
    """Create the configuration of a new lab and reserve a free network; closing the socket releases it."""
    # A stopped lab does not hold its network. The clock keeps apart the labs that are created within a few minutes.
    start = int(time.time()) % len(_NETWORKS)
    for network in (*_NETWORKS[start:], *_NETWORKS[:start]):
        if held := _reserve(network):
            return _new(options, network), held
    raise Conflict("no free network", "labs use all of 127.16.0.0 to 127.250.0.0", "stop another lab: hsmctl lab down")


def reserve_network(configuration: LabConfiguration) -> socket.socket:
    """Reserve the network of an existing lab; closing the socket releases it."""
    held = _reserve(configuration.network)
    if held is None:
        what = f"network 127.{configuration.network}.0.0/16 is in use"
        raise Conflict(what, "another lab on this machine uses it", "stop that lab, or hsmctl lab reset --yes")
    return held


def _reserve(network: int) -> socket.socket | None:
    held = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        held.bind((f"127.{network}.0.1", _CLAIM_PORT))
    except OSError as error:
        held.close()
        if error.errno != errno.EADDRINUSE:
            raise
        return None
    return held


def _new(options: Options, network: int) -> LabConfiguration:
    return LabConfiguration(
        options=options,
        network=network,
        account_id=str(10**11 + secrets.randbelow(9 * 10**11)),
        vpc_id=f"vpc-{secrets.token_hex(9)[:17]}",
        subnets={f"{REGION}{letter}": f"subnet-{secrets.token_hex(9)[:17]}" for letter in _ZONES[: options.zones]},
        access_key_id=f"LAB{secrets.token_hex(8).upper()}L",
        secret_access_key=secrets.token_urlsafe(30),
        control_token=secrets.token_urlsafe(32),
    )
