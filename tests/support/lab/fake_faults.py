"""Lab faults in memory: an injected fault stays active until it is cleared."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.lab.faults import fault as lab
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.values import LabFault, LabFaultKind

KINDS = tuple(
    LabFaultKind(name=kind.name, family=kind.family, takes=kind.takes, lasts=kind.lasts, says=kind.says)
    for kind in lab.KINDS.values()
)
SINCE = 1_795_400_000.0


class FakeFaults:
    """ports.LabFaults without any effect."""

    def __init__(self) -> None:
        self.known: list[LabFault] = []

    def kinds(self) -> tuple[LabFaultKind, ...]:
        return KINDS

    def faults(self) -> tuple[LabFault, ...]:
        return tuple(self.known)

    def inject(self, fault: LabFault, heal: float | None) -> LabFault:
        kind = next((kind for kind in KINDS if kind.name == fault.name), None)
        if kind is None:
            raise UsageError(f"unknown fault {fault.name}", "no fault has this name", "hsmctl lab fault list")
        if not kind.lasts:
            return replace(fault, since=SINCE)
        made = replace(
            fault, fault_id=f"f{len(self.known) + 1}", since=SINCE, heals=None if heal is None else SINCE + heal
        )
        self.known.append(made)
        return made

    def clear(self, fault_id: str | None) -> tuple[LabFault, ...]:
        cleared = tuple(fault for fault in self.known if fault_id in (None, fault.fault_id))
        if fault_id is not None and not cleared:
            raise Conflict(f"no fault {fault_id}", "no active fault has this id", "hsmctl lab fault list")
        self.known = [fault for fault in self.known if fault not in cleared]
        return cleared

    def scenarios(self) -> Mapping[str, str]:
        return LabProgram(Path("/nonexistent/lab")).scenarios()  # the shipped ones
