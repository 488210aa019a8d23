"""The data that hsmctl exchanges with the lab: options, status, key copies and faults.

The lab is a separate program that prints JSON; `io/lab_program.py` converts that to these dataclasses, and the `hsmctl
lab` commands print them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from hsmctl.token.rules.hsm_types import CURRENT_TYPE

LAB_NETWORKS = ("same-vpc", "peering", "tgw", "vpn", "dx", "client-vpn", "all")
"""The kinds of connection between the lab's client host and the HSMs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabOptions:
    """The options of `lab up`, which a lab keeps for its whole life."""

    hsms: int = 3
    zones: int = 3
    hsm_type: str = CURRENT_TYPE.name
    delay: float = 0.0
    """Seconds each state transition of the emulated service takes."""
    seed_keys: int = 200
    """The number of sample keys to create."""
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
    """The longest time, in seconds, that a new key takes to reach another HSM."""
    history: bool = False
    """Whether the lab begins with a day of metrics, backups and events."""


DEMO = LabOptions(clients=2, key_changes=20, history=True)
"""The options of `lab up --demo`: a lab that looks like a cluster in use."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabNode:
    """One emulated HSM and its process."""

    hsm_id: str
    cluster_id: str
    zone: str
    address: str
    state: str
    """The state of the process, such as running, unresponsive, building, dead or stopped."""
    pid: int | None
    pss_kib: int | None = None
    """The memory use (proportional set size) of the process."""
    quarantined: int = 0
    """The number of objects that a killed process left unfinished, and that were set aside at the next start."""
    waiting: int = 0
    """The number of changes on other HSMs that are not yet replicated to this one."""
    faults: tuple[str, ...] = ()
    """The names of its active faults."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabClientHost:
    """A client host of the lab, reached over SSH."""

    name: str
    state: str
    """running, dead, stopped, missing where this machine has no sshd, or refused where sshd refuses the account."""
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
    """The settings with which hsmctl uses the lab like a real AWS account, as printed by `lab context`."""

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
    """Whether the lab is running, was started by this version of hsmctl, and has no dead or unresponsive part."""
    folder: str
    endpoint_url: str | None
    env: Mapping[str, str]
    """Environment variables that make any AWS client use the lab."""
    clusters: tuple[str, ...]
    nodes: tuple[LabNode, ...]
    options: LabOptions | None
    pid: int | None = None
    """The supervisor's process id; None if the lab is stopped."""
    subnets: Mapping[str, str] | None = None
    """Subnet id by zone, for CreateCluster."""
    client_host: LabClientHost | None = None
    """The first host on which clients of the lab's HSMs run; None before the lab exists."""
    client_hosts: tuple[LabClientHost, ...] = ()
    faults: tuple[LabFault, ...] = ()
    """The active faults, oldest first."""
    seconds_behind: float = 0.0
    """How far the lab's clock is set back. A `--demo` lab creates its cluster in the past, and then catches up."""
    slow_factor: float = 0.0
    """The factor by which the delays of `lab up --slow` are multiplied; 0 if the lab has no delays."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloneUser:
    """Who uses a copy of the lab's keys: a program's Unix account, and the crypto user whose keys it gets."""

    owner: str = ""
    """The program's account on this machine; empty for the account that runs the lab."""
    cluster_id: str = ""
    pin: str = field(default="", repr=False)
    """The crypto user's PIN, as `user:password`; empty to let the lab choose one."""
    crypto_user: str = ""
    """Whose keys to copy if there is no PIN; empty for the lab's own crypto user."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabClone:
    """A copy of a crypto user's keys in a SoftHSM token, for another program such as nginx."""

    name: str
    """The name of the copy, which is also the label of its token."""
    folder: str
    env: Mapping[str, str]
    """Variables for the program: SOFTHSM2_CONF, and where to find the module, the token and the PIN."""
    crypto_user: str
    """The user whose own and shared keys it has."""
    cluster_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LabFaultKind:
    """One kind of fault."""

    name: str
    family: str
    """The part of the lab that the fault affects, such as `keys` or `network`."""
    takes: tuple[str, ...]
    """The parameters that the fault accepts, out of hsm, key, user, region and seconds."""
    lasts: bool
    """Whether it stays until it is cleared; a one-time event does not."""
    says: str
    """The fault's effect, as a sentence for people."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabFault:
    """One fault with its parameters. It gets an id when it becomes active."""

    name: str
    hsm: str | None = None
    key: str | None = None
    """The label of the affected key."""
    user: str | None = None
    region: str | None = None
    seconds: float | None = None
    fault_id: str = ""
    since: float | None = None
    """When the fault was injected, in seconds since the epoch."""
    heals: float | None = None
    """When it clears automatically, in seconds since the epoch."""
