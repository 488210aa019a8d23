"""Stores holds in a team's shared journal, so that every machine sees them.

`joined/CLUSTER/TIME` marks a hold from this machine's own files as uploaded. Otherwise the local file would bring the
hold back after a colleague has released it.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from hsmctl.base.errors import HsmctlError
from hsmctl.change.storage import Hold, Holds, HoldsUnread
from hsmctl.state.bucket_access import BucketFailed
from hsmctl.state.hold_documents import HOLDS, release_name, team_hold
from hsmctl.state.io.hold_files import hold_text
from hsmctl.state.shared_journal import SharedJournal


@dataclass(frozen=True, slots=True)
class SharedHolds:
    """The holds of a team; a hold that this machine set without the shared state counts too.

    `journal` is the team's journal in an S3 bucket, of which this machine keeps a copy. `local` has the holds in this
    machine's own files. One of those counts until it is uploaded, and only if the team has no hold on that cluster.
    """

    journal: SharedJournal
    local: Holds

    def all(self) -> tuple[Hold, ...]:
        """Return all holds, sorted by cluster.

        Raises HoldsUnread if the bucket fails or the journal is damaged; the error has the holds that were last known.
        """
        try:
            self.journal.read()
        except HsmctlError as error:
            offline = isinstance(error, BucketFailed) and bool(self.journal.bucket.offline_until())
            raise HoldsUnread(error, self._cached_holds(), offline=offline) from error
        return self._cached_holds()

    def of(self, cluster_id: str) -> Hold | None:
        """Return the hold on this cluster, or None, after downloading the journal's new entries.

        An outdated copy cannot show that there is no hold. So if the bucket fails, None is never returned. A machine
        that works offline returns the hold that it knows, if any.

        Raises HsmctlError if the journal is damaged, or the bucket fails and this machine does not work offline;
        removals must then be refused.

        Raises HoldsUnread if this machine works offline and knows of no hold.
        """
        try:
            self.journal.log.pull()
        except BucketFailed as error:
            if not self.journal.bucket.offline_until():
                raise
            if hold := self._cached_hold(cluster_id):
                return hold
            raise HoldsUnread(error, offline=True) from error
        return self._cached_hold(cluster_id)

    def put(self, hold: Hold) -> None:
        """Set the hold; it is merged with one that a colleague has set meanwhile."""
        # None removes the document that would release this hold, in case there is one.
        self.journal.store({HOLDS + hold.cluster_id: hold_text(hold), release_name(hold): None})

    def release(self, cluster_id: str) -> None:
        """Remove the hold, if there is one."""
        if hold := team_hold(self.journal.current_documents(), cluster_id):
            self.journal.store({release_name(hold): ""})
        self.local.release(cluster_id)

    def documents_to_upload(self, clusters: Collection[str], documents: Mapping[str, str]) -> dict[str, str]:
        """Return the documents that upload this machine's local holds on these clusters.

        Args:
            documents: The team's current documents.
        """
        added: dict[str, str] = {}
        for local_hold in self._holds_not_uploaded(documents):
            if local_hold.cluster_id in clusters:
                added |= {HOLDS + local_hold.cluster_id: hold_text(local_hold), _upload_mark_name(local_hold): ""}
        return added

    def _cached_holds(self) -> tuple[Hold, ...]:
        """Return the holds in this machine's copy of the journal, and the local holds that were not uploaded."""
        documents = self.journal.log.documents()
        clusters = (name.removeprefix(HOLDS) for name in documents if name.startswith(HOLDS))
        shared = filter(None, (team_hold(documents, cluster_id) for cluster_id in clusters))
        by_cluster = {hold.cluster_id: hold for hold in (*self._holds_not_uploaded(documents), *shared)}
        return tuple(by_cluster[cluster_id] for cluster_id in sorted(by_cluster))

    def _cached_hold(self, cluster_id: str) -> Hold | None:
        documents = self.journal.log.documents()
        local_hold = self.local.of(cluster_id)
        if shared := team_hold(documents, cluster_id):
            return shared
        return local_hold if local_hold and _upload_mark_name(local_hold) not in documents else None

    def _holds_not_uploaded(self, documents: Mapping[str, str]) -> list[Hold]:
        return [hold for hold in self.local.all() if _upload_mark_name(hold) not in documents]


def _upload_mark_name(hold: Hold) -> str:
    """Return the name of the document that marks a local hold as uploaded."""
    return f"joined/{hold.cluster_id}/{hold.set_at.isoformat()}"
