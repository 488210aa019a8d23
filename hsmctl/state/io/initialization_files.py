"""Stores how far each cluster's initialization has come, so that a later command can continue it.

An initialization can take several commands, for example with an offline CA. The folder `ceremony/CLUSTER/` in the state
folder has the progress (`ceremony.json`), the CSR and certificates as PEM (the *documents*), and a log for auditors
(`transcript.txt`).

Only their owner can read the files, and private keys are never stored here. Format 1 of `ceremony.json` has `"v": 1`
and the fields of `Initialization`; times are in RFC 3339.
"""

import getpass
import json
import os
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path

from hsmctl.base.clock import Clock
from hsmctl.base.command import Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict, file_errors
from hsmctl.base.private_files import private_folder, write_private
from hsmctl.base.typed_json import StoredForm, read_as, read_member
from hsmctl.state.rules.initialization import HardwareStatement, Initialization

VERSION = 1
TRANSCRIPT = "transcript.txt"
_FORM = StoredForm(
    Initialization, types={"statements": list[str]}, required=["statements", "submitted_at"], is_closed=True
)


class InitializationStore:
    """Stores the progress, the public documents and the transcript of each cluster's initialization."""

    def __init__(self, folder: Path, clock: Clock) -> None:
        self._folder = folder
        self._clock = clock

    def load(self, cluster_id: str) -> Initialization:
        """Return the stored progress, or an empty `Initialization` if none has begun.

        Raises Conflict if a newer hsmctl wrote the file, or it cannot be read.
        """
        path = self._path(cluster_id, "ceremony.json")
        try:
            fields = json_document(self._stored(cluster_id, path.name))
            version = read_member(fields, "v", int)
            if version > VERSION:
                raise Conflict(
                    str(path), f"its format is {version}, this hsmctl reads up to {VERSION}", "update hsmctl"
                )
            del fields["v"]
            stored = read_as(Initialization, fields, _FORM)
            return replace(stored, statements=tuple(map(HardwareStatement.from_stored, stored.statements)))
        except FileNotFoundError:
            return Initialization(cluster_id=cluster_id)
        except OSError as error:
            raise Conflict(f"{path} cannot be read", str(error.strerror), Command("doctor", cluster=None)) from error
        except ValueError as error:
            hint = "repair it, or delete it and begin again: " + Command("cluster init csr", cluster=cluster_id)
            raise Conflict(f"{path} cannot be read", f"the file is damaged: {error}", hint) from error

    def save(self, initialization: Initialization) -> None:
        """Store the progress durably."""
        submitted_at = initialization.submitted_at
        fields = {
            "v": VERSION,
            **asdict(initialization),
            "submitted_at": None if submitted_at is None else submitted_at.isoformat(),
        }
        self.keep(initialization.cluster_id, {"ceremony.json": json.dumps(fields, indent=2) + "\n"})

    def keep(self, cluster_id: str, documents: Mapping[str, str]) -> None:
        """Store documents, given as text by file name."""
        for name, text in documents.items():
            self._write(cluster_id, name, text)

    def document(self, cluster_id: str, name: str) -> str | None:
        """Return the text of the document with this file name, or None if there is none."""
        path = self._path(cluster_id, name)
        with file_errors(path, "read"):
            try:
                return self._stored(cluster_id, name)
            except FileNotFoundError:
                return None

    def note(self, cluster_id: str, line: str) -> None:
        """Add a line to the transcript, with the time and the local user."""
        user_name = os.environ.get("SUDO_USER") or getpass.getuser()
        self._extend_transcript(cluster_id, f"{self._clock.now():%Y-%m-%dT%H:%M:%SZ} {user_name} {line}\n")

    def _extend_transcript(self, cluster_id: str, text: str) -> None:
        path = self._path(cluster_id, TRANSCRIPT)
        with file_errors(path, "written"):
            private_folder(path.parent)
            descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                os.write(descriptor, text.encode())
                os.fsync(descriptor)
            finally:
                os.close(descriptor)

    def transcript(self, cluster_id: str) -> tuple[str, ...]:
        """Return the lines of the transcript; empty if there is none."""
        return tuple((self.document(cluster_id, TRANSCRIPT) or "").splitlines())

    def _stored(self, cluster_id: str, name: str) -> str:
        """Return a document's text, or raise FileNotFoundError. A team's store overrides this to read the bucket."""
        return self._path(cluster_id, name).read_text(errors="replace")

    def _write(self, cluster_id: str, name: str, text: str) -> None:
        path = self._path(cluster_id, name)
        with file_errors(path, "written"):
            write_private(path, text.encode())

    def _path(self, cluster_id: str, name: str) -> Path:
        return self._folder / cluster_id / name
