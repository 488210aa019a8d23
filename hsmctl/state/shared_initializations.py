"""Shares the progress of cluster initializations with a team, so that another machine can continue one.

An initialization has a progress file (`ceremony.json`), a transcript, a CSR and certificates. Besides its file in the
state folder, each of these files becomes the shared journal's document `ceremony/CLUSTER/NAME`. When reading, the
team's document takes precedence over the local file.
"""

from collections.abc import Collection, Mapping
from pathlib import Path

from hsmctl.base.errors import file_errors
from hsmctl.state.io.initialization_files import TRANSCRIPT, InitializationStore
from hsmctl.state.shared_journal import SharedJournal

_SHAREABLE_FILES = ("ceremony.json", TRANSCRIPT, "csr.pem", "signed.pem", "anchor.pem", "hsm.pem", "*-hardware.pem")
"""The files that may be uploaded: those that hsmctl writes. An operator may have put a private key beside them."""


class SharedInitializations(InitializationStore):
    """A team's initializations. Each document is also written to the state folder, because commands print its path."""

    def __init__(self, folder: Path, journal: SharedJournal) -> None:
        super().__init__(folder, journal.clock)
        self._journal = journal

    def keep(self, cluster_id: str, documents: Mapping[str, str]) -> None:
        """Store documents, given as text by file name, in the shared journal and then locally."""
        self._journal.store({_document_name(cluster_id, name): text for name, text in documents.items()})
        super().keep(cluster_id, documents)

    def documents_to_upload(self, clusters: Collection[str], documents: Mapping[str, str]) -> dict[str, str]:
        """Return the local documents to upload when this machine starts to use the team's bucket.

        A cluster is left out if it is not among `clusters`, or if the team's `documents` already have its transcript.
        """
        with file_errors(self._folder, "read"):
            return {
                _document_name(cluster_id, path.name): path.read_text(errors="replace")
                for pattern in _SHAREABLE_FILES
                for path in self._folder.glob(f"*/{pattern}")
                if (cluster_id := path.parent.name) in clusters
                and _document_name(cluster_id, TRANSCRIPT) not in documents
            }

    def _stored(self, cluster_id: str, name: str) -> str:
        return self._journal.documents().get(_document_name(cluster_id, name)) or super()._stored(cluster_id, name)

    def _extend_transcript(self, cluster_id: str, text: str) -> None:
        self.keep(cluster_id, {TRANSCRIPT: (self.document(cluster_id, TRANSCRIPT) or "") + text})


def _document_name(cluster_id: str, name: str) -> str:
    return f"ceremony/{cluster_id}/{name}"
