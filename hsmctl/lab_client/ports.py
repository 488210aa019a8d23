"""Interfaces and values with which hsmctl controls the lab; part of `hsmctl.ports`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Protocol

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
    """The lab's client host, reached over SSH."""

    name: str
    state: str
    """running, dead, stopped, or missing where this machine has no sshd."""
    address: str
    port: int
    ssh_config: str
    """Configuration file for `ssh -F`, in which the host has this name."""
    cli: str
    """Path of its cloudhsm-cli, which also runs on this machine."""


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
    """The host on which clients of the lab's HSMs run; None before the lab exists."""
    faults: tuple[LabFault, ...] = ()
    """The active faults, oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloneUser:
    """The service that uses a copy of the lab's keys."""

    owner: str = ""
    """Its account on this machine; empty for that of the lab."""
    cluster_id: str = ""
    pin: str = field(default="", repr=False)
    """`user:password` of its crypto user; empty for the lab's own."""


class LabControl(Protocol):
    """Controls the lab, which is a separate program with its own commands."""

    def start(self, options: LabOptions) -> LabStatus:
        """Start or repair the lab; returns its status. Clusters are created afterwards, through AWS's interface.

        Raises:
            Conflict: a lab with other options exists in this folder.
        """
        ...

    def activate(self, cluster_id: str) -> None:
        """Activate a cluster as `cloudhsm-cli cluster activate` does, and create the lab's crypto user."""
        ...

    def seed(self, hsm_id: str, count: int) -> int:
        """Create those of `count` seed keys that an HSM does not have; returns their number."""
        ...

    def equip(self, cluster_id: str) -> None:
        """Configure the client host's CloudHSM client for a cluster, unless it is already configured."""
        ...

    def status(self) -> LabStatus:
        """The current state of the lab; changes nothing."""
        ...

    def stop(self) -> None:
        """Stop every process of the lab and keep its state."""
        ...

    def reset(self) -> None:
        """Stop the lab and delete its folder."""
        ...

    def logs(self) -> Iterator[str]:
        """The lab's log, line by line."""
        ...

    def clone_for(self, name: str, folder: str | None, user: CloneUser | None = None) -> LabClone:
        """A copy of the lab's keys for another program, kept up to date by replication; made once for each name.

        Raises:
            Conflict: the lab is not running, or the folder is not empty.
        """
        ...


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


class LabFaults(Protocol):
    """Injects and clears faults; a fault stays until it is cleared, also after a restart."""

    def kinds(self) -> tuple[LabFaultKind, ...]:
        """Every kind of fault."""
        ...

    def faults(self) -> tuple[LabFault, ...]:
        """The active faults, oldest first."""
        ...

    def inject(self, fault: LabFault, heal: float | None) -> LabFault:
        """Inject a fault, for `heal` seconds if given; returns it with its id.

        Raises:
            UsageError: the fault is unknown, or its parameters are wrong.
            Conflict: it cannot be injected in the lab's current state.
        """
        ...

    def clear(self, fault_id: str | None) -> tuple[LabFault, ...]:
        """Clear the fault with this id, or all; returns what was cleared.

        Raises:
            Conflict: no fault has this id.
        """
        ...

    def scenarios(self) -> Mapping[str, str]:
        """The shipped scenarios (TOML) by name."""
        ...
