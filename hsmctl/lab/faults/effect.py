"""Tells the lab's HSM processes and their replication how the injected faults affect them.

The code that starts, clones and replicates HSMs asks `Effects` each time it acts, so a cleared fault stops having an
effect at once. A key fault alters objects in one HSM's tokens and keeps the originals in that HSM's folder `held`,
where an empty file stands for an object that does not exist.
"""

import math
import zlib
from dataclasses import dataclass, replace
from pathlib import Path

from hsmctl.lab.faults.fault import HSM_FAILURES, ActiveFaults
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.managed_hsm import Behavior
from hsmctl.lab.hsm.replication import ObjectChange, ObjectChangeKind


@dataclass(frozen=True, slots=True)
class Effects:
    """Answers questions about the active faults' effects on HSMs and their replication."""

    lab: LabFolder
    active: ActiveFaults
    copy_time: float = 0.0
    """The longest time, in seconds, that replication takes without a fault."""

    def keeps_stopped(self, hsm_id: str) -> bool:
        """Return whether a fault keeps the HSM stopped."""
        return bool(self.active.of("node-down", "node-killed", "node-mute", hsm=hsm_id))

    def has_failed(self, hsm_id: str) -> bool:
        """Return whether a fault makes the HSM one that AWS would replace."""
        return bool(self.active.of(*HSM_FAILURES, hsm=hsm_id))

    def keeps_creating(self) -> bool:
        """Return whether a fault keeps new HSMs in the state CREATE_IN_PROGRESS."""
        return bool(self.active.of("hsm-stuck"))

    def fails_creating(self, clone_of: str | None) -> bool:
        """Return whether a fault prevents creating an HSM from the HSM or backup `clone_of`."""
        # `content` is the name of the damaged backup's folder, by which `clone_of` names a backup.
        damaged = (fault.detail["content"] for fault in self.active.of("backup-damaged"))
        return clone_of in damaged or bool(self.active.of("hsm-failed"))

    def behavior(self, hsm_id: str) -> Behavior:
        """Return by how much the HSM's process must delay its answers, and whether it is frozen."""
        delays = [fault.seconds or 0 for fault in self.active.of("node-slow", hsm=hsm_id)]
        return Behavior(delay=max(delays, default=0.0), frozen=bool(self.active.of("node-frozen", hsm=hsm_id)))

    def replication_delay(self, source: str, target: str) -> float:
        """Return the seconds that a change takes from one HSM to another; infinite if replication is cut.

        Without a fault, it is between half of `copy_time` and all of it, depending on the target's id. The fault
        `replication-slow` of the target can only make it longer.
        """
        if any(self.active.of("replication-cut", hsm=hsm_id) for hsm_id in (source, target)):
            return math.inf
        # The same for all changes to one HSM, so that they arrive in order.
        usual_delay = self.copy_time * (1 - zlib.crc32(target.encode()) % 100 / 200)
        return max([usual_delay, *(fault.seconds or 0 for fault in self.active.of("replication-slow", hsm=target))])

    def clone_sources(self) -> list[str]:
        """Return the HSMs that the fault `clone-source` makes the origin of new HSMs in their clusters."""
        return [str(fault.hsm) for fault in self.active.of("clone-source")]

    def backdated_faults(self) -> list[tuple[float, float]]:
        """Return, for each backdated `key-missing` fault, when it was injected and by how many seconds.

        The metrics show the key as missing for that long before the injection.
        """
        return [(fault.since, fault.seconds) for fault in self.active.of("key-missing") if fault.seconds]

    def is_held(self, target: str, change: ObjectChange, name: str) -> bool:
        """Return whether a key fault has altered this object on the target HSM, so replication must skip it.

        If the change is a deletion, the saved original is emptied, so that clearing the fault does not bring the key
        back.
        """
        original_path = self.lab.node(target).held / change.user / name
        if not original_path.exists():
            return False
        if change.kind is ObjectChangeKind.DESTROYED:
            original_path.write_bytes(b"")
        return True

    def undo_key_faults(self, hsm_id: str, tokens: Path) -> None:
        """Undo the effects of key faults in a copy of an HSM's tokens."""
        originals_folder = self.lab.node(hsm_id).held
        for path in originals_folder.glob("*/*.object"):
            copy = tokens / path.relative_to(originals_folder)
            copy.unlink(missing_ok=True)  # in a backup it can be a link to the file of another one
            if path.stat().st_size:
                copy.write_bytes(path.read_bytes())

    def remove_faults(self, hsm_id: str) -> None:
        """Remove a deleted HSM from the active faults, and the faults that affected only that HSM.

        A fault that can change several HSMs has its changes in `detail["edits"]`, by HSM id, and ends when none is
        left. Any other fault ends if it names this HSM.
        """
        for fault in self.active.all():
            edits = fault.detail.get("edits", {})
            remaining_edits = {edited_hsm: edit for edited_hsm, edit in edits.items() if edited_hsm != hsm_id}
            if (not edits and fault.hsm == hsm_id) or (edits and not remaining_edits):
                self.active.remove(fault.fault_id)
            elif len(remaining_edits) < len(edits):
                self.active.put(replace(fault, detail={"edits": remaining_edits}))
