"""Handles the events that the emulated HSMs' processes send to the supervisor.

An event is a JSON object whose field `event` gives its kind. The kind `said` carries a `text` for the lab's log; all
other kinds go to the audit log. Some of them also cause work. `activated` is passed on to the callback of that name.
`token` announces the new token of a `user`, which is then filled with that user's keys.

The values of `ObjectChangeKind` start replication. They have the `user`, the `names` of the object files, and a
`number` by which the HSM is told the result.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial

from hsmctl.lab.folder import NodeFolder
from hsmctl.lab.hsm.audit_log import AuditTrail
from hsmctl.lab.hsm.process import Event, NodeProcess
from hsmctl.lab.hsm.replication import Delivery, ObjectChange, ObjectChangeKind, Replicator
from hsmctl.lab.hsm.softhsm import object_files
from hsmctl.lab.hsm_processes import HsmPlace

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessEvents:
    """Handles the events of all HSMs of one lab."""

    audit: AuditTrail
    replicator: Replicator
    folder: Callable[[str], NodeFolder]
    """Returns the folder of the HSM with this id."""
    siblings: Callable[[str], Sequence[str]]
    """Returns the ids of the cluster's other HSMs that have tokens."""
    activated: Callable[[HsmPlace], None]
    """Called after an HSM is activated; must return at once."""

    def handle(self, place: HsmPlace, process: NodeProcess, event: Event) -> None:
        """Handle one event of the HSM with this place and process.

        If the cluster has other HSMs, a new key is also logged as exported, because replication takes it to them.
        """
        if event["event"] == "said":
            _log.warning("%s: %s", place.hsm_id, event["text"])
            return
        self.audit.handle(place, event)
        if event["event"] == "created" and not event.get("is_certificate") and self.siblings(place.hsm_id):
            self.audit.log_extraction(place, event)
        match event["event"]:
            case "activated":
                self.activated(place)
            case "token":
                self._fill_token(place.hsm_id, event["user"])
            case kind if kind in set(ObjectChangeKind):
                self._replicate(place.hsm_id, process, event)

    def report_seeded(self, place: HsmPlace, user: str, keys: Iterable[tuple[str, ...]]) -> int:
        """Log and replicate the lab's initial keys, which are written without the HSM's process.

        Returns the number of keys. A pair counts as two, as it does in a check.

        Args:
            keys: The object file names of each key or key pair.
        """
        count = 0
        for names in keys:
            self.audit.log_seed_key(place, names)
            change = ObjectChange(hsm_id=place.hsm_id, kind=ObjectChangeKind.CREATED, user=user, names=names)
            self.replicator.submit(change, lambda _: None)
            count += len(names)
        return count

    def _fill_token(self, hsm_id: str, user: str) -> None:
        """Copy a user's existing keys to the HSM `hsm_id`, on which that user has just been created."""
        for sibling in self.siblings(hsm_id):
            token = self.folder(sibling).tokens / user
            names = tuple(object_files(token)) if token.exists() else ()
            if names:
                # With `complete`, the objects that the sibling itself got by replication are copied too.
                change = ObjectChange(
                    hsm_id=sibling, kind=ObjectChangeKind.CREATED, user=user, names=names, complete=True
                )
                self.replicator.submit(change, lambda _: None)
                return

    def _replicate(self, hsm_id: str, process: NodeProcess, event: Event) -> None:
        change = ObjectChange(
            hsm_id=hsm_id, kind=ObjectChangeKind(event["event"]), user=event["user"], names=tuple(event["names"])
        )
        self.replicator.submit(change, partial(_acknowledge, process, change, event["number"]))


def _acknowledge(process: NodeProcess, change: ObjectChange, number: int, delivery: Delivery) -> None:
    """Tell an HSM how far the change from its event `number` has come.

    `SETTLED` means that all HSMs have the change; otherwise some are still waiting for it. An edit settles
    nothing, because it overtakes the earlier changes that wait for an HSM.
    """
    is_settled = delivery is Delivery.SETTLED and change.kind is not ObjectChangeKind.EDITED
    process.tell("replicated", number=number, settled=is_settled)
