"""Holds that every machine of a team sees: the documents `holds/CLUSTER` of the shared journal."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from hsmctl.base.errors import HsmctlError
from hsmctl.change.storage import Hold, Holds, HoldsUnread
from hsmctl.state.bucket_access import BucketFailed
from hsmctl.state.io.hold_files import hold_text, parse_hold
from hsmctl.state.rules.chain import RELEASES
from hsmctl.state.shared_journal import SharedJournal

_HOLDS = "holds/"


@dataclass(frozen=True, slots=True)
class SharedHolds:
    """The holds of a team; a hold that this machine set without the shared state counts too."""

    journal: SharedJournal
    local: Holds

    def all(self) -> tuple[Hold, ...]:
        """All holds, sorted by cluster.

        Raises:
            HoldsUnread: the bucket fails, or the journal is damaged.
        """
        try:
            self.journal.read()
        except HsmctlError as error:
            offline = isinstance(error, BucketFailed) and bool(self.journal.bucket.offline_until())
            raise HoldsUnread(error, self._last_read(), offline=offline) from error
        return self._last_read()

    def of(self, cluster_id: str) -> Hold | None:
        """The hold on this cluster, or None.

        Raises:
            HsmctlError: the bucket fails, or the journal is damaged; removals must then be refused.
            HoldsUnread: this machine works offline and knows of no hold.
        """
        try:
            self.journal.log.pull()
        except BucketFailed as error:
            if not self.journal.bucket.offline_until():
                raise
            if hold := self._last_read_of(cluster_id):
                return hold
            raise HoldsUnread(error, offline=True) from error
        return self._last_read_of(cluster_id)

    def put(self, hold: Hold) -> None:
        """Set the hold; an earlier one is replaced."""
        self.journal.store({_HOLDS + hold.cluster_id: hold_text(hold), _release(hold): None})

    def release(self, cluster_id: str) -> None:
        """Remove the hold, if there is one."""
        if hold := _shared(self.journal.current_documents(), cluster_id):
            self.journal.store({_release(hold): ""})
        self.local.release(cluster_id)

    def joining(self, clusters: Collection[str], documents: Mapping[str, str]) -> dict[str, str]:
        """The documents that add this machine's holds on these clusters; two holds on one keep both reasons."""
        added: dict[str, str] = {}
        for own in self._not_joined(documents):
            if own.cluster_id in clusters:
                there = _shared(documents, own.cluster_id)
                hold = replace(there, reason=f"{there.reason}; {own.set_by}: {own.reason}") if there else own
                added |= {_HOLDS + own.cluster_id: hold_text(hold), _receipt(own): ""}
        return added

    def _last_read(self) -> tuple[Hold, ...]:
        documents = self.journal.log.documents()
        clusters = (name.removeprefix(_HOLDS) for name in documents if name.startswith(_HOLDS))
        shared = filter(None, (_shared(documents, cluster_id) for cluster_id in clusters))
        by_cluster = {hold.cluster_id: hold for hold in (*self._not_joined(documents), *shared)}
        return tuple(by_cluster[cluster_id] for cluster_id in sorted(by_cluster))

    def _last_read_of(self, cluster_id: str) -> Hold | None:
        documents = self.journal.log.documents()
        own = self.local.of(cluster_id)
        if shared := _shared(documents, cluster_id):
            return shared
        return own if own and _receipt(own) not in documents else None

    def _not_joined(self, documents: Mapping[str, str]) -> list[Hold]:
        return [hold for hold in self.local.all() if _receipt(hold) not in documents]


def _shared(documents: Mapping[str, str], cluster_id: str) -> Hold | None:
    name = _HOLDS + cluster_id
    hold = parse_hold(documents[name], name) if name in documents else None
    return hold if hold and _release(hold) not in documents else None


def _release(hold: Hold) -> str:
    """The name of the document that ends this hold and no other: a release can arrive after a colleague's new hold."""
    return f"{RELEASES}{hold.cluster_id}/{hold.set_at.isoformat()}"


def _receipt(hold: Hold) -> str:
    """The name of the document that says that a hold has joined, so that it does not return after its release."""
    return f"joined/{hold.cluster_id}/{hold.set_at.isoformat()}"
