"""Notes when imported key material expires, after an import and after each listing, so that `status` can warn.

`status` reports by cluster, so each KMS key is noted with one cluster of its region: the one from which it was
imported, or else the oldest. If the clusters or their history cannot be read, that never ends the command.
"""

import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, date, datetime
from typing import Any

from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.connection import Service
from hsmctl.kms.rules.key import KmsKey
from hsmctl.kms.rules.key_list import expiries_after_listing
from hsmctl.state.remember import remember
from hsmctl.state.rules.kms_expiries import are_expiries_unreadable, expiries_observation, stored_expiries
from hsmctl.state.rules.note_values import MaterialExpiry

_logger = logging.getLogger(__name__)
type _Expiries = Mapping[str, MaterialExpiry]
"""The expiries of a region, by the id of the KMS key."""


class ExpiryNotes(Service):
    """Keeps the stored expiries of imported key material up to date."""

    def note_import(self, key_id: str, name: str, expires: datetime | None, source: str, source_cluster: str) -> None:
        """Note an import, which replaces what was known of the key. `expires` is None for never."""

        def change(known: _Expiries) -> _Expiries:
            expiries = {other: expiry for other, expiry in known.items() if other != key_id}
            if expires:
                expiries[key_id] = MaterialExpiry(
                    key_id=key_id, name=name, expires=expires, source=source, source_cluster=source_cluster
                )
            return expiries

        self._update(change, is_listing=False)

    def note_listing(
        self, keys: Sequence[KmsKey], unread_ids: Collection[str], imports: Sequence[Mapping[str, Any]]
    ) -> None:
        """Note a listing of all keys of the region; `imports` are the journal's records of past imports."""
        self._update(
            lambda known: expiries_after_listing(known, keys, unread_ids, imports, self.clock.now()),
            is_listing=True,
        )

    def _update(self, change: Callable[[_Expiries], _Expiries], *, is_listing: bool) -> None:
        """Store the changed expiries. Only a listing replaces an unreadable list: an import knows just one key."""
        history = self.connection.history
        now = self.clock.now()
        try:
            clusters = [cluster for cluster in self.account.clusters() if not cluster.is_temporary]
            clusters.sort(key=lambda cluster: (cluster.created or now, cluster.cluster_id))
            memories = {cluster.cluster_id: history.memory(cluster.cluster_id) for cluster in clusters}
        except (Conflict, Denied, Unreachable) as error:
            _logger.info("status may not know when imported key material expires: %s", error)
            return
        stored = {cluster_id: stored_expiries(memory.observations) for cluster_id, memory in memories.items()}
        known = {expiry.key_id: expiry for expiries in stored.values() for expiry in expiries}
        dismissed = {_occasion(expiry) for expiry in known.values() if expiry.is_dismissed}
        current: dict[str, list[MaterialExpiry]] = {cluster_id: [] for cluster_id in memories}
        for _, expiry in sorted(change(known).items()) if clusters else ():
            cluster_id = expiry.source_cluster if expiry.source_cluster in current else clusters[0].cluster_id
            current[cluster_id].append(replace(expiry, is_dismissed=_occasion(expiry) in dismissed))
        for cluster_id, expiries in current.items():
            is_due = tuple(expiries) != stored[cluster_id]
            if are_expiries_unreadable(memories[cluster_id].observations):
                is_due = is_listing
            if is_due:
                remember(history, cluster_id, memories[cluster_id], [expiries_observation(expiries, now)])


def _occasion(expiry: MaterialExpiry) -> tuple[str, date]:
    """Return what a dismissal is about. KMS may round the time that an import has given it."""
    return expiry.key_id, expiry.expires.astimezone(UTC).date()
