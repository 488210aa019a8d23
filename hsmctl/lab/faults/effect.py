"""The effects of active faults on HSM processes and replication, looked up each time they matter."""

from __future__ import annotations

import math
import zlib
from dataclasses import dataclass, replace
from pathlib import Path

from hsmctl.lab.faults.fault import ActiveFaults
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.managed_hsm import Behavior
from hsmctl.lab.hsm.replication import ObjectChange, ObjectChangeKind


@dataclass(frozen=True, slots=True)
class Effects:
    """Effects of the active faults on HSMs and their replication."""

    lab: LabFolder
    active: ActiveFaults
    copy_time: float = 0.0
    """The most seconds that replication takes without a fault."""

    def keeps_stopped(self, hsm_id: str) -> bool:
        """Whether a fault keeps the HSM stopped."""
        return bool(self.active.of("node-down", "node-killed", hsm=hsm_id))

    def keeps_creating(self) -> bool:
        """Whether a fault keeps new HSMs in the state CREATE_IN_PROGRESS."""
        return bool(self.active.of("hsm-stuck"))

    def fails_creating(self, clone_of: str | None) -> bool:
        """Whether a fault prevents the creation of an HSM from this HSM or backup."""
        damaged = (fault.detail["content"] for fault in self.active.of("backup-damaged"))
        return clone_of in damaged or bool(self.active.of("hsm-failed"))

    def behavior(self, hsm_id: str) -> Behavior:
        """Delay and freezing of the HSM's process."""
        delays = [fault.seconds or 0 for fault in self.active.of("node-slow", hsm=hsm_id)]
        return Behavior(delay=max(delays, default=0.0), frozen=bool(self.active.of("node-frozen", hsm=hsm_id)))

    def replication_delay(self, source: str, target: str) -> float:
        """Seconds by which replication from source to target is delayed; infinite if it is cut."""
        if any(self.active.of("replication-cut", hsm=each) for each in (source, target)):
            return math.inf
        # The same for all changes to one HSM, so that they arrive in order.
        usual_delay = self.copy_time * (1 - zlib.crc32(target.encode()) % 100 / 200)
        return max([usual_delay, *(fault.seconds or 0 for fault in self.active.of("replication-slow", hsm=target))])

    def clone_sources(self) -> list[str]:
        """The HSMs from whose backups new HSMs of their clusters are restored."""
        return [str(fault.hsm) for fault in self.active.of("clone-source")]

    def backdated_faults(self) -> list[tuple[float, float]]:
        """When a key was taken from an HSM, and for how many seconds before that the counts are to show it."""
        return [(fault.since, fault.seconds) for fault in self.active.of("key-missing") if fault.seconds]

    def is_held(self, target: str, change: ObjectChange, name: str) -> bool:
        """Whether a fault keeps an object unchanged on the target; a deleted key is not restored by clearing."""
        held = self.lab.node(target).held / change.user / name
        if not held.exists():
            return False
        if change.kind is ObjectChangeKind.DESTROYED:
            held.write_bytes(b"")
        return True

    def undo_key_faults(self, hsm_id: str, tokens: Path) -> None:
        """Undo the effects of key faults in a copy of an HSM's tokens."""
        held = self.lab.node(hsm_id).held
        for path in held.glob("*/*.object"):
            copy = tokens / path.relative_to(held)
            copy.unlink(missing_ok=True)  # in a backup it can be a link to the file of another one
            if path.stat().st_size:
                copy.write_bytes(path.read_bytes())

    def remove_faults(self, hsm_id: str) -> None:
        """Remove faults of a deleted HSM."""
        for fault in self.active.all():
            edits = fault.detail.get("edits", {})
            left = {each: edit for each, edit in edits.items() if each != hsm_id}
            if (not edits and fault.hsm == hsm_id) or (edits and not left):
                self.active.remove(fault.fault_id)
            elif len(left) < len(edits):
                self.active.put(replace(fault, detail={"edits": left}))
