"""Faults of HSM processes, of replication, and of AWS services.

Their lasting effects are looked up where they matter (see `effect` and `control_plane`); these handlers apply a change
at once.
"""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.lab.faults.effect import Effects
from hsmctl.lab.faults.fault import ActiveFaults, Fault
from hsmctl.lab.hsm.fleet import Fleet
from hsmctl.lab.hsm.replication import Replicator
from hsmctl.lab.hsm_processes import ProcessState

_START_SECONDS = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessFaults:
    """Handler of the family PROCESS."""

    active: ActiveFaults
    effects: Effects
    fleet: Fleet

    def prepare(self, fault: Fault) -> Fault:
        """Nothing to prepare."""
        return fault

    def apply(self, fault: Fault) -> None:
        """Stop, start, freeze, resume or slow down the HSM's process."""
        hsm = self.fleet.hsm(str(fault.hsm))
        if self.effects.keeps_stopped(hsm.place.hsm_id):
            with hsm.lock:
                if fault.name == "node-killed":
                    hsm.kill()
                hsm.stop()
        elif hsm.state is ProcessState.DEAD and fault.name in ("node-down", "node-killed"):
            self.fleet.start_later(hsm)
            self.fleet.wait_started(_START_SECONDS)
        else:
            hsm.set_behavior(self.effects.behavior(hsm.place.hsm_id))


@dataclass(frozen=True, slots=True)
class ReplicationFaults:
    """Handler of the family REPLICATION."""

    replicator: Replicator

    def prepare(self, fault: Fault) -> Fault:
        """Nothing to prepare."""
        return fault

    def apply(self, fault: Fault) -> None:  # noqa: ARG002 - the protocol's signature
        """Make replication check its pending changes again."""
        self.replicator.retry_all()


class CloudFaults:
    """Handler of the family CLOUD."""

    def prepare(self, fault: Fault) -> Fault:
        """Nothing to prepare."""
        return fault

    def apply(self, fault: Fault) -> None:
        """Nothing to do: each AWS call looks up the active faults."""
