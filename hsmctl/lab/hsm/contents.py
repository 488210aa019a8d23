"""Copies the contents of an emulated HSM to a new HSM or into a backup.

The contents are its SoftHSM tokens, users, policies and certificate. `Fleet` uses this for CreateHsm and for backups. A
running HSM is asked to make the copy itself; the folder of a stopped one is read directly. Key faults are undone in the
copy.
"""

import logging
import shutil
from collections.abc import Callable
from pathlib import Path

from hsmctl.base.errors import Unreachable
from hsmctl.lab.folder import LabFolder, NodeFolder, copy_administration, write_private
from hsmctl.lab.hsm import provision
from hsmctl.lab.hsm.process import NodeProcess
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import file_names
from hsmctl.lab.hsm.token_copy import copy_tokens

_ANSWER_SECONDS = 10.0
_BACKUP_SECONDS = 3.0
"""Shorter, because the emulated service answers no other request meanwhile."""
_FILE_SECONDS = 0.0005
"""Added to these time limits for each file of the tokens."""

_log = logging.getLogger(__name__)

type Running = Callable[[str], NodeProcess | None]
"""Returns the running process of the HSM with this id, or None."""
type UndoKeyFaults = Callable[[str, Path], None]
"""Undoes the effects of key faults in a copy of an HSM's tokens."""


class Contents:
    """Copies the contents of the HSMs of one lab."""

    def __init__(self, lab: LabFolder, running: Running, undo_key_faults: UndoKeyFaults) -> None:
        self._lab = lab
        self._running = running
        self._undo_key_faults = undo_key_faults
        self._last_backups: dict[str, Path] = {}
        """The tokens in the last backup of each HSM."""

    def back_up(self, hsm_id: str, backup_id: str) -> bool:
        """Write an HSM's contents to the backup with this id. Return False if the HSM cannot be read."""
        unfinished = NodeFolder(self._lab.backups / f".{backup_id}")
        shutil.rmtree(unfinished.path, ignore_errors=True)
        try:
            self.copy(hsm_id, unfinished, _BACKUP_SECONDS, self._last_backups.get(hsm_id))
        except (Unreachable, OSError) as error:
            _log.warning("%s not backed up: %s", hsm_id, error)
            return False
        NodeRecord.read(self._lab.node(hsm_id)).write(unfinished)
        finished = NodeFolder(unfinished.path.replace(self._lab.backups / backup_id))
        self._last_backups[hsm_id] = finished.tokens
        return True

    def clone(self, folder: NodeFolder, record: NodeRecord, origin: str) -> None:
        """Fill the folder of a new HSM with the contents of another HSM or a backup.

        The contents are copied to a temporary subfolder, from which `build_clone` moves them into place. The tokens
        keep their objects, but get new serial numbers and PINs.

        Raises Unreachable if the other HSM is running but does not answer, and OSError if it cannot be copied.

        Args:
            record: The record of the new HSM.
            origin: The id of the HSM or backup to copy.
        """
        snapshot = NodeFolder(folder.path / "snapshot")
        shutil.rmtree(snapshot.path, ignore_errors=True)
        self.copy(origin, snapshot)
        if snapshot.certificate.exists():
            write_private(folder.certificate, snapshot.certificate.read_bytes())
        provision.build_clone(folder, record, snapshot)

    def copy(
        self, origin: str, destination: NodeFolder, seconds: float = _ANSWER_SECONDS, earlier: Path | None = None
    ) -> None:
        """Copy tokens, users, policies and certificate, without the effects of key faults.

        Raises Unreachable if the HSM is running but does not answer, and OSError if the files cannot be copied.

        Args:
            origin: The id of the HSM or backup to copy.
            seconds: The time limit for a running HSM.
            earlier: The tokens folder of an earlier backup; unchanged files become hard links to it.
        """
        # `node` also finds the folder of a backup or a deleted HSM, which have the same layout.
        source = self._lab.node(origin)
        if process := self._running(origin):
            seconds += _FILE_SECONDS * sum(len(file_names(token)) for token in source.tokens.glob("*/"))
            process.call("snapshot", seconds, destination=str(destination.path), earlier=earlier and str(earlier))
        else:
            copy_tokens(source.tokens, destination.tokens, earlier)
            copy_administration(source, destination)
        self._undo_key_faults(origin, destination.tokens)
        if source.certificate.exists():
            write_private(destination.certificate, source.certificate.read_bytes())
