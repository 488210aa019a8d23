"""Initializations that another machine can continue: the documents `ceremony/CLUSTER/NAME` of the shared journal."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from hsmctl.base.errors import explained
from hsmctl.state.io.initialization_files import TRANSCRIPT, InitializationStore
from hsmctl.state.shared_journal import SharedJournal

_PUBLIC = ("ceremony.json", TRANSCRIPT, "csr.pem", "signed.pem", "anchor.pem", "hsm.pem", "*-hardware.pem")
"""The files that hsmctl writes. An operator may have put others beside them, such as a private key."""


class SharedInitializations(InitializationStore):
    """A team's initializations; each document is also written to the state folder, where commands name it."""

    def __init__(self, folder: Path, journal: SharedJournal) -> None:
        super().__init__(folder, journal.clock)
        self._journal = journal

    def keep(self, cluster_id: str, documents: Mapping[str, str]) -> None:
        """Store documents by name."""
        self._journal.store({_name(cluster_id, name): text for name, text in documents.items()})
        super().keep(cluster_id, documents)

    def joining(self, clusters: Collection[str], documents: Mapping[str, str]) -> dict[str, str]:
        """This machine's documents about those of the clusters whose initialization the team does not have."""
        with explained(self._folder, "read"):
            return {
                _name(cluster_id, path.name): path.read_text(errors="replace")
                for pattern in _PUBLIC
                for path in self._folder.glob(f"*/{pattern}")
                if (cluster_id := path.parent.name) in clusters and _name(cluster_id, TRANSCRIPT) not in documents
            }

    def _stored(self, cluster_id: str, name: str) -> str:
        return self._journal.documents().get(_name(cluster_id, name)) or super()._stored(cluster_id, name)

    def _extend_transcript(self, cluster_id: str, text: str) -> None:
        self.keep(cluster_id, {TRANSCRIPT: (self.document(cluster_id, TRANSCRIPT) or "") + text})


def _name(cluster_id: str, name: str) -> str:
    return f"ceremony/{cluster_id}/{name}"
