"""Faults of backups: a key that is missing in the newest one, damage, and the daily backup at a chosen time.

AWS lists a damaged backup as READY. What a restore of it does is not documented; here the HSM cannot be created.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from hsmctl.aws.cluster import BackupState, ClusterState
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_backup import take_backup
from hsmctl.lab.aws.cloudhsm_request import ServiceContext
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.faults.fault import ActiveFaults, Fault
from hsmctl.lab.faults.key import labelled
from hsmctl.lab.faults.service import Run
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.object_file import parse_complete
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import object_files


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupFaults:
    """Handler of the family BACKUP."""

    lab: LabFolder
    active: ActiveFaults
    run: Run

    def prepare(self, fault: Fault) -> Fault:
        """Find the newest backup, and the key's objects in it.

        Raises:
            Conflict: there is no READY backup, or it does not have the key.
        """
        if not fault.kind.lasts:
            return fault
        content = self.run(_newest, {})["Content"]
        objects = [] if fault.key is None else self._objects(content, fault.key)
        return replace(fault, detail={"content": content, "objects": objects})

    def apply(self, fault: Fault) -> None:
        """Take the backups, or move the key's objects out of the backup or back into it."""
        if not fault.kind.lasts:
            self.run(_back_up_all, {})
            return
        folder = self.lab.node(fault.detail["content"])
        for name in fault.detail["objects"]:
            kept = folder.tokens / name
            lost = folder.path / name.replace("/", "-")
            source, target = (kept, lost) if fault in self.active.all() else (lost, kept)
            if source.exists():
                source.replace(target)

    def _objects(self, content: str, label: str) -> list[str]:
        folder = self.lab.node(content)
        names = [f"{token.name}/{name}" for token in folder.tokens.iterdir() for name in object_files(token)]
        stored = {name: parse_complete((folder.tokens / name).read_bytes()) for name in names}
        found = labelled(stored, label, bytes.fromhex(NodeRecord.read(folder).token_key))
        if not found:
            raise Conflict(f"no key {label} in {content}", "no object has this label", "inject backup-taken first")
        return sorted(found)


def _newest(context: ServiceContext, _: Members) -> Members:
    ready = [backup for backup in context.region.backups.values() if backup.state is BackupState.READY]
    if not ready:
        raise Conflict("no backup", "none is READY", "inject backup-taken first")
    return {"Content": ready[-1].content}


def _back_up_all(context: ServiceContext, _: Members) -> Members:
    for cluster in context.region.clusters.values():
        if cluster.state is ClusterState.ACTIVE:
            take_backup(context, cluster)
    return {}
