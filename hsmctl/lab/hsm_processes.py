"""The values that the lab's emulated CloudHSM API and the manager of its HSM processes exchange.

Each emulated HSM is a process. The API (`aws/cloudhsm.py`) orders one from the manager (`hsm/fleet.py`) with an
`HsmPlace`, and derives the HSM's AWS state from the `ProcessState` that it gets back.
"""

from dataclasses import dataclass
from enum import StrEnum


class ProcessState(StrEnum):
    """The state of an HSM's process."""

    BUILDING = "building"
    """The HSM is being created."""
    RUNNING = "running"
    UNRESPONSIVE = "unresponsive"
    """The process exists but does not answer: it is frozen by a signal, or hangs."""
    DEAD = "dead"
    """The process has ended although the lab is running."""
    FAILED = "failed"
    """The HSM could not be created."""
    STOPPED = "stopped"
    """The lab is not running."""
    GONE = "gone"
    """The lab has no such HSM: it was removed, or not yet ordered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmPlace:
    """Cluster, zone, address and type of an HSM."""

    cluster_id: str
    hsm_id: str
    zone: str
    address: str
    hsm_type: str = "hsm2m.medium"
    """The AWS instance type, which determines the HSM's limits."""
    mode: str = "FIPS"
    """FIPS or NON_FIPS, as for its cluster."""
