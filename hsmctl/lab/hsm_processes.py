"""What the emulated CloudHSM service tells the processes of its HSMs, and learns from them."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class ProcessState(StrEnum):
    """The state of an HSM's process."""

    BUILDING = "building"
    RUNNING = "running"
    UNRESPONSIVE = "unresponsive"
    """It is running but does not answer: frozen by a signal, or hanging."""
    DEAD = "dead"
    FAILED = "failed"
    """It could not be created."""
    STOPPED = "stopped"
    """The lab is not running."""
    GONE = "gone"


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmPlace:
    """Cluster, zone, address and type of an HSM."""

    cluster_id: str
    hsm_id: str
    zone: str
    address: str
    hsm_type: str = "hsm2m.medium"
    """Determines its limits."""
    mode: str = "FIPS"
    """FIPS or NON_FIPS, as for its cluster."""
