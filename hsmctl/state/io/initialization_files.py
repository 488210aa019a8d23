"""Stores the progress of initializations in `ceremony/CLUSTER/`: `ceremony.json`, PEM documents and `transcript.txt`.

Only their owner can read the files. Format 1 of ceremony.json has `"v": 1` and the fields of
`cluster.rules.initialization.Ceremony`; times are in RFC 3339. Private keys are never stored here.
"""

from __future__ import annotations

import getpass
import json
import os
from collections.abc import Mapping
from dataclasses import asdict
from datetime import datetime
from pathlib import Path

from hsmctl.base.clock import Clock
from hsmctl.base.command import Command
from hsmctl.base.documents import json_document, reading_fault
from hsmctl.base.errors import Conflict, explained
from hsmctl.base.private_files import private_folder, write_private
from hsmctl.state.rules.initialization import Initialization, Statement

VERSION = 1
TRANSCRIPT = "transcript.txt"


class InitializationStore:
    """Stores the progress, the public documents and the transcript of each cluster's initialization."""

    def __init__(self, folder: Path, clock: Clock) -> None:
        self._folder = folder
        self._clock = clock

    def load(self, cluster_id: str) -> Initialization:
        """The stored progress, or an empty one.

        Raises:
            Conflict: a newer hsmctl wrote it, or it cannot be read.
        """
        path = self._path(cluster_id, "ceremony.json")
        try:
            kept = json_document(self._stored(cluster_id, path.name))
            version = kept.pop("v")
            if version > VERSION:
                raise Conflict(
                    str(path), f"its format is {version}, this hsmctl reads up to {VERSION}", "update hsmctl"
                )
            at = kept["submitted_at"]
            kept["submitted_at"] = None if at is None else datetime.fromisoformat(at)
            kept["statements"] = tuple(map(Statement.from_stored, kept["statements"]))
            return Initialization(**kept)
        except FileNotFoundError:
            return Initialization(cluster_id=cluster_id)
        except OSError as error:
            raise Conflict(f"{path} cannot be read", str(error.strerror), Command("doctor", cluster=None)) from error
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            hint = "repair it, or delete it and begin again: " + Command("cluster init csr", cluster=cluster_id)
            raise Conflict(f"{path} cannot be read", f"the file is damaged: {reading_fault(error)}", hint) from error

    def save(self, initialization: Initialization) -> None:
        """Store the progress durably."""
        at = initialization.submitted_at
        kept = {"v": VERSION, **asdict(initialization), "submitted_at": None if at is None else at.isoformat()}
        self.keep(initialization.cluster_id, {"ceremony.json": json.dumps(kept, indent=2) + "\n"})

    def keep(self, cluster_id: str, documents: Mapping[str, str]) -> None:
        """Store documents by name."""
        for name, text in documents.items():
            self._write(cluster_id, name, text)

    def document(self, cluster_id: str, name: str) -> str | None:
        """A stored document, or None."""
        path = self._path(cluster_id, name)
        with explained(path, "read"):
            try:
                return self._stored(cluster_id, name)
            except FileNotFoundError:
                return None

    def note(self, cluster_id: str, line: str) -> None:
        """Add a line to the transcript, with the time and the local user."""
        who = os.environ.get("SUDO_USER") or getpass.getuser()
        self._extend_transcript(cluster_id, f"{self._clock.now():%Y-%m-%dT%H:%M:%SZ} {who} {line}\n")

    def _extend_transcript(self, cluster_id: str, text: str) -> None:
        path = self._path(cluster_id, TRANSCRIPT)
        with explained(path, "written"):
            private_folder(path.parent)
            descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                os.write(descriptor, text.encode())
                os.fsync(descriptor)
            finally:
                os.close(descriptor)

    def transcript(self, cluster_id: str) -> tuple[str, ...]:
        """The transcript's lines."""
        return tuple((self.document(cluster_id, TRANSCRIPT) or "").splitlines())

    def _stored(self, cluster_id: str, name: str) -> str:
        return self._path(cluster_id, name).read_text(errors="replace")

    def _write(self, cluster_id: str, name: str, text: str) -> None:
        path = self._path(cluster_id, name)
        with explained(path, "written"):
            write_private(path, text.encode())

    def _path(self, cluster_id: str, name: str) -> Path:
        return self._folder / cluster_id / name
