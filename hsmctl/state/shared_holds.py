"""Holds that every machine of a team sees: the documents `holds/CLUSTER` of the shared journal."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from hsmctl.change.storage import Hold, Holds
from hsmctl.state.io.hold_files import hold_text, parse_hold
from hsmctl.state.shared_journal import SharedJournal

_HOLDS = "holds/"


@dataclass(frozen=True, slots=True)
class SharedHolds:
    """The holds of a team; a hold that this machine set without the shared state counts too."""

    journal: SharedJournal
    local: Holds

    def all(self) -> tuple[Hold, ...]:
        """All holds, sorted by cluster; as last read if the bucket fails."""
        documents = self.journal.documents()
        shared = filter(
            None, (_shared(documents, name[len(_HOLDS) :]) for name in documents if name.startswith(_HOLDS))
        )
        found = {hold.cluster_id: hold for hold in (*self._not_joined(documents), *shared)}
        return tuple(found[name] for name in sorted(found))

    def of(self, cluster_id: str) -> Hold | None:
        """The hold on this cluster, or None.

        Raises:
            HsmctlError: the bucket fails, or the journal is damaged; removals must then be refused.
        """
        documents, own = self.journal.current_documents(), self.local.of(cluster_id)
        return _shared(documents, cluster_id) or (own if own and _receipt(own) not in documents else None)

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

    def _not_joined(self, documents: Mapping[str, str]) -> list[Hold]:
        return [hold for hold in self.local.all() if _receipt(hold) not in documents]


def _shared(documents: Mapping[str, str], cluster_id: str) -> Hold | None:
    name = _HOLDS + cluster_id
    hold = parse_hold(documents[name], name) if name in documents else None
    return hold if hold and _release(hold) not in documents else None


def _release(hold: Hold) -> str:
    """The name of the document that ends this hold and no other: a release can arrive after a colleague's new hold."""
    return f"released/{hold.cluster_id}/{hold.set_at.isoformat()}"


def _receipt(hold: Hold) -> str:
    """The name of the document that says that a hold has joined, so that it does not return after its release."""
    return f"joined/{hold.cluster_id}/{hold.set_at.isoformat()}"
