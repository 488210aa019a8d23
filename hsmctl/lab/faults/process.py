"""The handlers of the lab's injectable faults of HSM processes, of replication, and of AWS services.

These handlers do only what must happen when a fault is injected or cleared, such as killing a process. The lasting
effects are looked up where they matter (see `effect.py` and `control_plane.py`).
"""

from collections.abc import Callable
from dataclasses import dataclass

from hsmctl.lab.faults.effect import Effects
from hsmctl.lab.faults.fault import ActiveFaults, Fault
from hsmctl.lab.hsm.fleet import Fleet
from hsmctl.lab.hsm.replication import Replicator
from hsmctl.lab.hsm_processes import ProcessState

_START_SECONDS = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessFaults:
    """Injects and clears the faults of the family PROCESS, whose names begin with `node-`."""

    active: ActiveFaults
    effects: Effects
    fleet: Fleet
    """The manager of the HSM processes."""
    measure: Callable[[], None]
    """Has the HSMs measured for CloudWatch."""

    def prepare(self, fault: Fault) -> Fault:
        """Return the fault unchanged. An HSM that goes mute first gets last values, which an idle lab may lack."""
        if fault.name == "node-mute":
            self.measure()
        return fault

    def apply(self, fault: Fault) -> None:
        """Bring the process of the fault's HSM into the state that the active faults call for.

        While a fault keeps the HSM stopped (`keeps_stopped`), the process is stopped; `node-killed` kills it
        first. Once such a fault is cleared, the dead process is started again. In every other case, the process is
        given the delay of `node-slow` and the freeze of `node-frozen`, or neither.
        """
        hsm = self.fleet.hsm(str(fault.hsm))
        if self.effects.keeps_stopped(hsm.place.hsm_id):
            with hsm.lock:
                if fault.name == "node-killed":
                    hsm.kill()
                hsm.stop()
        elif hsm.state is ProcessState.DEAD and fault.name in ("node-down", "node-killed", "node-mute"):
            self.fleet.start_later(hsm)
            self.fleet.wait_started(_START_SECONDS)
        else:
            hsm.set_behavior(self.effects.behavior(hsm.place.hsm_id))


@dataclass(frozen=True, slots=True)
class ReplicationFaults:
    """Injects and clears the faults of the family REPLICATION."""

    replicator: Replicator

    def prepare(self, fault: Fault) -> Fault:
        """Return the fault unchanged."""
        return fault

    def apply(self, fault: Fault) -> None:  # noqa: ARG002 - the protocol's signature
        """Make replication check its pending changes again."""
        self.replicator.retry_all()


class CloudFaults:
    """The handler of the family CLOUD, the faults of AWS's APIs."""

    def prepare(self, fault: Fault) -> Fault:
        """Return the fault unchanged."""
        return fault

    def apply(self, fault: Fault) -> None:
        """Do nothing, because each AWS request looks up the active faults."""
