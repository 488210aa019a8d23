"""The values that the lab's program takes and answers: options, status, clones and faults."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

LAB_NETWORKS = ("same-vpc", "peering", "tgw", "vpn", "dx")
"""The kinds of connection between the lab's client host and the HSMs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabOptions:
    """The options of a lab."""

    hsms: int = 3
    zones: int = 3
    hsm_type: str = "hsm2m.medium"
    delay: float = 0.0
    """Seconds each state transition of the emulated service takes."""
    seed_keys: int = 200
    network: str = LAB_NETWORKS[0]
    """Connection between the client host and the HSMs, one of LAB_NETWORKS."""
    mode: str = "FIPS"
    """The mode of the lab's cluster: FIPS or NON_FIPS."""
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


DEMO = LabOptions(clients=2, key_changes=20, history=True)
"""A lab that looks like a cluster in use."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabNode:
    """One emulated HSM."""

    hsm_id: str
    cluster_id: str
    zone: str
    address: str
    state: str
    """running, unresponsive, building, dead, stopped."""
    pid: int | None
    pss_kib: int | None = None
    """Proportional set size of its process."""
    quarantined: int = 0
    """Objects left unfinished by a killed process and put aside when the HSM started."""
    waiting: int = 0
    """Changes on other HSMs that are not replicated to it yet."""
    faults: tuple[str, ...] = ()
    """The names of its active faults."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabClientHost:
    """A client host of the lab, reached over SSH."""

    name: str
    state: str
    """running, dead, stopped, or missing where this machine has no sshd."""
    address: str
    port: int
    ssh_config: str
    """Configuration file for `ssh -F`, in which the host has this name."""
    cli: str
    """Path of its cloudhsm-cli, which also runs on this machine."""
    source: str = ""
    """Its instance id, or its address if it is on premises."""
    network: str = ""
    """Its connection to the HSMs, one of LAB_NETWORKS."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabContext:
    """What an ordinary context needs to use the lab."""

    name: str
    """The name of both the context and the AWS profile."""
    context: str
    """TOML for hsmctl's configuration file."""
    aws_profile: str
    """Text for ~/.aws/config."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabStatus:
    """The state of a lab, from its supervisor or, if that is not running, from its folder."""

    running: bool
    healthy: bool
    folder: str
    endpoint_url: str | None
    env: Mapping[str, str]
    """Environment variables that make any AWS client use the lab."""
    clusters: tuple[str, ...]
    nodes: tuple[LabNode, ...]
    options: LabOptions | None
    pid: int | None = None
    subnets: Mapping[str, str] | None = None
    """Subnet id by zone, for CreateCluster."""
    client_host: LabClientHost | None = None
    """The first host on which clients of the lab's HSMs run; None before the lab exists."""
    client_hosts: tuple[LabClientHost, ...] = ()
    faults: tuple[LabFault, ...] = ()
    """The active faults, oldest first."""
    seconds_behind: float = 0.0
    """How far the lab's clock is behind, while the cluster of a lab with a history is being created."""
    slow_factor: float = 0.0
    """The factor of a slow account's delays; 0 if the lab has none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloneUser:
    """The service that uses a copy of the lab's keys."""

    owner: str = ""
    """Its account on this machine; empty for that of the lab."""
    cluster_id: str = ""
    pin: str = field(default="", repr=False)
    """`user:password` of its crypto user; empty for the lab's own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabClone:
    """Another program's own copy of the crypto user's keys."""

    name: str
    """Also the label of its token."""
    folder: str
    env: Mapping[str, str]
    """Variables for the program: SOFTHSM2_CONF, and where to find the module, the token and the PIN."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabFaultKind:
    """One kind of fault."""

    name: str
    family: str
    takes: tuple[str, ...]
    """Its parameters, of hsm, key, user, region, seconds."""
    lasts: bool
    """Whether it stays until it is cleared; a one-time event does not."""
    says: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LabFault:
    """One fault; without an id it is only requested."""

    name: str
    hsm: str | None = None
    key: str | None = None
    user: str | None = None
    region: str | None = None
    seconds: float | None = None
    fault_id: str = ""
    since: float | None = None
    """Seconds since the epoch."""
    heals: float | None = None
    """When it clears automatically, in seconds since the epoch."""
