"""Injects and clears faults: the failures that `hsmctl lab fault` causes on purpose in the emulator.

The lab's daemon has one `FaultInjector`. It updates the stored list of active faults, and then lets the `Handler` of
the fault's family bring the lab in line with that list. It also clears ("heals") faults after their time, and applies
the active faults again after a restart.
"""

import logging
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Protocol

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault, Parameter

_log = logging.getLogger(__name__)


class Handler(Protocol):
    """Applies the active faults of one family to the lab."""

    def prepare(self, fault: Fault) -> Fault:
        """Return the fault with the data that is needed to apply and clear it. Called once, before injection.

        Raises HsmctlError if the fault is not possible in the current state.
        """
        ...

    def apply(self, fault: Fault) -> None:
        """Apply the fault if it is active, or undo it if it was cleared.

        Raises:
            HsmctlError: this is not possible now.
        """
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultInjector:
    """Injects and clears the faults of a lab."""

    active: ActiveFaults
    handlers: Mapping[Family, Handler]
    clock: Callable[[], float]
    """Returns seconds since the epoch."""
    exists: Callable[[str], object]
    """Takes an HSM's id, and raises Conflict if there is no such HSM."""
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def inject(self, new_fault: Fault, heal: float | None) -> Fault:
        """Inject a fault, for `heal` seconds if given; returns it with its id.

        Raises:
            HsmctlError: it is not possible in the current state, or failed; then nothing is changed.
        """
        if new_fault.hsm is not None:
            self.exists(new_fault.hsm)
        if heal is not None and not new_fault.kind.lasts:
            raise Conflict(f"{new_fault.name} cannot have --heal", "it is a one-time event", "leave out --heal")
        now = self.clock()
        handler = self.handlers[new_fault.kind.family]
        with self._lock:
            fault = handler.prepare(replace(new_fault, since=now, heals=None if heal is None else now + heal))
            if not fault.kind.lasts:
                handler.apply(fault)
                return fault
            fault = self.active.add(fault)
            try:
                handler.apply(fault)
            except HsmctlError:
                self.active.remove(fault.fault_id)
                with suppress(HsmctlError):
                    handler.apply(fault)  # undo it where it was already applied
                raise
        _log.info("fault %s injected: %s", fault.fault_id, _format_for_log(fault))
        return fault

    def clear(self, fault_id: str | None) -> tuple[Fault, ...]:
        """Clear the faults with this id or name, or all if None; returns what was cleared.

        Raises:
            Conflict: no active fault has this id or name.
            HsmctlError: it cannot be cleared now, and stays active.
        """
        with self._lock:
            faults = self.active.all() if fault_id is None else self.active.find(fault_id)
            cleared = tuple(sorted(faults, key=lambda fault: _CLEARING_ORDER.index(fault.kind.family)))
            for fault in cleared:
                self._clear(fault)
            return cleared

    def heal(self) -> None:
        """Clear the faults whose time has passed."""
        with self._lock:
            for fault in self.active.all():
                if fault.heals is not None and fault.heals <= self.clock():
                    try:
                        self._clear(fault)
                    except HsmctlError as error:
                        _log.warning("fault %s cannot be cleared yet: %s", fault.fault_id, error)

    def resume(self) -> None:
        """Apply all active faults after a restart."""
        with self._lock:
            for fault in self.active.all():
                try:
                    self.handlers[fault.kind.family].apply(fault)
                except HsmctlError as error:
                    _log.warning("fault %s could not be applied: %s", fault.fault_id, error)

    def _clear(self, fault: Fault) -> None:
        self.active.remove(fault.fault_id)
        try:
            self.handlers[fault.kind.family].apply(fault)
        except HsmctlError:
            self.active.put(fault)
            raise
        _log.info("fault %s cleared: %s", fault.fault_id, _format_for_log(fault))


_CLEARING_ORDER = (Family.PROCESS, *(family for family in Family if family is not Family.PROCESS))
"""The order of clearing: processes first, because a stopped or frozen HSM cannot be changed."""


def _format_for_log(fault: Fault) -> str:
    """Return a fault's name and parameters as one line."""
    parameters = {parameter: getattr(fault, parameter) for parameter in Parameter}
    return " ".join([fault.name, *(f"{name}={value}" for name, value in parameters.items() if value is not None)])
