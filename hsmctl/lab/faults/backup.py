"""The lab's injectable backup faults: `backup-key-missing`, `backup-damaged` and the one-time event `backup-taken`.

A backup's "content" is the id of the folder that holds its keys, as SoftHSM object files, and `lab.node` returns that
folder.

AWS lists a damaged backup as READY. What restoring it does is not documented; here the HSM cannot be created (see
`effect.py`).
"""

from dataclasses import dataclass, replace

from hsmctl.aws.cluster import BackupState, ClusterState
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_backup import take_backup
from hsmctl.lab.aws.cloudhsm_request import ServiceContext
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.faults.fault import ActiveFaults, Fault
from hsmctl.lab.faults.key import objects_with_label
from hsmctl.lab.faults.service import Run
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.object_file import parse_complete
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import object_files


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupFaults:
    """Injects and clears the faults of the family BACKUP."""

    lab: LabFolder
    active: ActiveFaults
    run: Run
    """Runs a function on the records of the emulated CloudHSM API."""

    def prepare(self, fault: Fault) -> Fault:
        """Note the newest backup in the fault's `detail`, and the object files of the fault's key, if any.

        `fault.key` is a key's label, and None for `backup-damaged`. Raises Conflict if there is no READY backup, or it
        does not have the key.
        """
        if not fault.kind.lasts:
            return fault
        content = self.run(_find_newest_backup, {})["Content"]
        objects = [] if fault.key is None else self._find_object_files(content, fault.key)
        return replace(fault, detail={"content": content, "objects": objects})

    def apply(self, fault: Fault) -> None:
        """Take the backups for `backup-taken`. Otherwise move the key's files out of the backup, or back in."""
        if not fault.kind.lasts:
            self.run(_back_up_all, {})
            return
        folder = self.lab.node(fault.detail["content"])
        for name in fault.detail["objects"]:
            token_path = folder.tokens / name
            hidden_path = folder.path / name.replace("/", "-")
            source, target = (token_path, hidden_path) if fault in self.active.all() else (hidden_path, token_path)
            if source.exists():
                source.replace(target)

    def _find_object_files(self, content: str, label: str) -> list[str]:
        """Return the backup's object files with this label, as `TOKEN/FILE`; raise Conflict if none has it."""
        folder = self.lab.node(content)
        names = [f"{token.name}/{name}" for token in folder.tokens.iterdir() for name in object_files(token)]
        objects_by_name = {name: parse_complete((folder.tokens / name).read_bytes()) for name in names}
        matches = objects_with_label(objects_by_name, label, bytes.fromhex(NodeRecord.read(folder).token_key))
        if not matches:
            raise Conflict(f"no key {label} in {content}", "no object has this label", "inject backup-taken first")
        return sorted(matches)


def _find_newest_backup(context: ServiceContext, _: Members) -> Members:
    ready = [backup for backup in context.region.backups.values() if backup.state is BackupState.READY]
    if not ready:
        raise Conflict("no backup", "none is READY", "inject backup-taken first")
    return {"Content": ready[-1].content}


def _back_up_all(context: ServiceContext, _: Members) -> Members:
    for cluster in context.region.clusters.values():
        if cluster.state is ClusterState.ACTIVE:
            take_backup(context, cluster)
    return {}
