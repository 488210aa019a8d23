"""Explains the losses against a baseline by what hsmctl has done since: renames, deletions and dismissals."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from typing import Any

from hsmctl.state.rules.lost_keys import DISMISSAL_RECORD, ExpectedBy, KeysByLabel, dismissed_keys, dismissed_loss_ids
from hsmctl.sync.rules.checking.baseline import BaselineChanges, BaselineKey, KeyFate, KeyPool
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.key_record import key_of_inputs
from hsmctl.token.rules.replica import Replica

EXPLAINING_RECORDS = ("key-renamed", "key-deleted", DISMISSAL_RECORD)


def explain_losses(
    changes: BaselineChanges,
    records: Iterable[Mapping[str, Any]],
    replicas: Sequence[Replica],
    cluster_ids: Sequence[str],
) -> BaselineChanges:
    """Return the changes with the fates that the journal's `EXPLAINING_RECORDS` show."""
    later_records = [record for record in records if datetime.fromisoformat(record["at"]) >= changes.taken_at]
    own_changes = _OwnChanges(later_records, replicas)
    dismissed_ids = dismissed_loss_ids(later_records, cluster_ids)
    listed_losses = KeysByLabel(dismissed_keys(later_records, cluster_ids, ExpectedBy.LISTING))
    new_keys = KeyPool(changes.new_keys)

    explained = {}
    for loss in changes.losses:
        names = own_changes.names_of(loss.key)
        # Only the journal can follow a key without a comparable value.
        if renamed := new_keys.take_alike(loss.key, names[1:]):
            explained[loss] = replace(loss, fate=KeyFate.RENAMED, renamed_to=renamed.identity)
        elif person := own_changes.take_deletion(loss.key, names):
            explained[loss] = replace(loss, fate=KeyFate.DELETED, deleted_by=person)
        elif _take_listed_loss(listed_losses, loss.key, names) or loss.loss_id in dismissed_ids:
            explained[loss] = replace(loss, fate=KeyFate.DISMISSED)
    differences = tuple(explained.get(difference, difference) for difference in changes.differences)
    return replace(changes, differences=differences, new_keys=tuple(new_keys.unmatched.elements()))


def _take_listed_loss(listed_losses: KeysByLabel, key: BaselineKey, names: Sequence[Identity]) -> bool:
    """Return whether the key is among those that a listing had reported, and take it out: each explains one key."""
    for name in names:
        if listed := listed_losses.find(key._replace(identity=name).as_listed):
            listed_losses.remove(listed)
            return True
    return False


class _OwnChanges:
    """The renames and deletions by hsmctl. A *place* is a cluster, or a token outside any cluster."""

    def __init__(self, records: Iterable[Mapping[str, Any]], replicas: Sequence[Replica]) -> None:
        self._places = {replica.name: replica.known_cluster_id or replica.name for replica in replicas}
        self._renames: dict[Identity, list[BaselineKey]] = defaultdict(list)
        self._deleted_keys: dict[str, list[BaselineKey]] = defaultdict(list)
        self._deleted_by: dict[BaselineKey, str] = {}
        for record in records:
            with suppress(KeyError, TypeError, ValueError):  # a garbled record explains nothing
                self._add(record)
        self._deletions = [KeyPool(self._deleted_keys[place]) for place in sorted({*self._places.values()})]

    def _add(self, record: Mapping[str, Any]) -> None:
        if record["kind"] == "key-renamed":
            self._renames[_recorded_key(record).identity].append(_recorded_key(record, "to_"))
        elif record["kind"] == "key-deleted":
            key = _recorded_key(record)
            # The record has no cluster if the token's entry names none, or if an earlier release has written it.
            place = record.get("cluster") or self._places.get(record["on"], record["on"])
            if place in self._places.values():
                self._deleted_keys[place].append(key)
                self._deleted_by[key] = str(record.get("sudo_user") or record.get("os_user") or "somebody")

    def names_of(self, key: BaselineKey) -> list[Identity]:
        """Return the key's name in the baseline, and those that it has got since."""
        names = [key.identity]
        for name in names:
            for renamed in self._renames[name]:
                if renamed.identity not in names and not key.differs_from(renamed):
                    names.append(renamed.identity)
        return names

    def take_deletion(self, key: BaselineKey, names: Sequence[Identity]) -> str:
        """Return who has deleted the key; empty unless it was deleted from every place. A record explains one key."""
        first, *others = (deletions.take_alike(key, names) for deletions in self._deletions)
        return self._deleted_by[first] if first and all(others) else ""


def _recorded_key(record: Mapping[str, Any], prefix: str = "") -> BaselineKey:
    key = key_of_inputs({name: record[prefix + name] for name in ("class", "id", "label", "material")})
    return BaselineKey(key.identity, frozenset(filter(None, [key.material])))
