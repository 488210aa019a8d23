"""Explains the losses against a baseline by what hsmctl has done since: renames, deletions and dismissals."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from typing import Any

from hsmctl.state.rules.lost_keys import DISMISSAL_RECORD, dismissed_loss_ids
from hsmctl.sync.rules.replicas.baseline import BaselineChanges, BaselineKey, KeyFate, take_first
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
    new_keys = Counter(changes.new_keys)
    new_keys_by_name = defaultdict(list)
    for key in new_keys:
        new_keys_by_name[key.identity].append(key)

    explained = {}
    for loss in changes.losses:
        names = own_changes.names_of(loss.key)
        # Only the journal can follow a key without a comparable value.
        candidates = (key for name in names for key in new_keys_by_name[name] if not loss.key.differs_from(key))
        if renamed := take_first(new_keys, candidates):
            explained[loss] = replace(loss, fate=KeyFate.RENAMED, renamed_to=renamed.identity)
        elif person := own_changes.take_deletion(loss.key, names):
            explained[loss] = replace(loss, fate=KeyFate.DELETED, deleted_by=person)
        elif loss.loss_id in dismissed_ids:
            explained[loss] = replace(loss, fate=KeyFate.DISMISSED)
    differences = tuple(explained.get(difference, difference) for difference in changes.differences)
    return replace(changes, differences=differences, new_keys=tuple(new_keys.elements()))


class _OwnChanges:
    """The renames and deletions by hsmctl. A *place* is a cluster, or a token outside any cluster."""

    def __init__(self, records: Iterable[Mapping[str, Any]], replicas: Sequence[Replica]) -> None:
        self._places = {replica.known_cluster_id or replica.name for replica in replicas}
        self._renames: dict[Identity, list[BaselineKey]] = defaultdict(list)
        self._deletions: dict[tuple[str, Identity], list[tuple[BaselineKey, str]]] = defaultdict(list)
        for record in records:
            with suppress(KeyError, TypeError, ValueError):  # a garbled record explains nothing
                self._add(record)

    def _add(self, record: Mapping[str, Any]) -> None:
        if record["kind"] == "key-renamed":
            self._renames[_recorded_key(record).identity].append(_recorded_key(record, "to_"))
        elif record["kind"] == "key-deleted":
            key = _recorded_key(record)
            person = str(record.get("sudo_user") or record.get("os_user") or "somebody")
            self._deletions[record.get("cluster") or record["on"], key.identity].append((key, person))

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
        people = [self._take_from(place, key, names) for place in sorted(self._places)]
        return people[0] if all(people) else ""

    def _take_from(self, place: str, key: BaselineKey, names: Sequence[Identity]) -> str:
        for name in names:
            deletions = self._deletions[place, name]
            for deleted, person in deletions:
                if not key.differs_from(deleted):
                    deletions.remove((deleted, person))
                    return person
        return ""


def _recorded_key(record: Mapping[str, Any], prefix: str = "") -> BaselineKey:
    key = key_of_inputs({name: record[prefix + name] for name in ("class", "id", "label", "material")})
    return BaselineKey(key.identity, frozenset(filter(None, [key.material])))
