"""Compares two posture snapshots for `posture diff`, and gives each change a severity.

An object is identified by its kind, its name and its scope, which is the id of its cluster or account.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.base.findings import RuleSeverity
from hsmctl.posture.rules.snapshot import OPTIONAL_VALUES, ObjectKind, PostureSnapshot, SnapshotObject, UnreadKind


class ChangeWord(StrEnum):
    """What happened to an object."""

    ADDED = "added"
    REMOVED = "removed"
    CHANGED = "changed"


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotChange:
    """An object that was added, removed or changed between two snapshots."""

    word: ChangeWord
    severity: RuleSeverity
    kind: str
    name: str
    scope: str
    says: str
    """The values of an added or removed object, or the old and new values of a changed one."""
    who: str = ""
    """Who made the change, according to CloudTrail and the audit logs; empty if that is unknown."""


_CRITICAL, _HIGH, _MEDIUM, _LOW = RuleSeverity
_SEVERITIES: Mapping[str, Mapping[ChangeWord, RuleSeverity]] = {
    ObjectKind.CLUSTER: {ChangeWord.REMOVED: _CRITICAL, ChangeWord.CHANGED: _HIGH},
    ObjectKind.HSM: {ChangeWord.REMOVED: _HIGH},
    ObjectKind.USER: dict.fromkeys(ChangeWord, _HIGH),
    ObjectKind.APPROVALS: dict.fromkeys(ChangeWord, _HIGH),
    ObjectKind.MTLS: dict.fromkeys(ChangeWord, _HIGH),
    ObjectKind.BACKUPS: dict.fromkeys(ChangeWord, _CRITICAL),
    ObjectKind.NETWORK_RULE: {ChangeWord.ADDED: _HIGH},
    ObjectKind.KEY_STORE: dict.fromkeys(ChangeWord, _HIGH),
    ObjectKind.PRINCIPAL: {ChangeWord.ADDED: _HIGH, ChangeWord.CHANGED: _HIGH, ChangeWord.REMOVED: _LOW},
    ObjectKind.TRAIL: {ChangeWord.REMOVED: _CRITICAL, ChangeWord.CHANGED: _CRITICAL, ChangeWord.ADDED: _LOW},
    ObjectKind.ALARM: {ChangeWord.ADDED: _LOW},
}
"""The severity of a change, by the kind of object. Every change that is not listed is medium."""


def differences(old: PostureSnapshot, new: PostureSnapshot) -> tuple[SnapshotChange, ...]:
    """Return the changes, worst first. What a failed read could explain, or a snapshot does not cover, is left out."""
    severities = list(RuleSeverity)
    kinds = {kind.value: rank for rank, kind in enumerate(ObjectKind)}
    changes = sorted(
        _find_changes(old, new),
        key=lambda change: (severities.index(change.severity), kinds.get(change.kind, len(kinds)), change.name),
    )
    return tuple(changes)


def describe_unread(old: PostureSnapshot, new: PostureSnapshot) -> tuple[str, ...]:
    """Return a line for each kind of objects that either snapshot could not read, with the reason.

    A cluster of the old snapshot that the new one does not cover gets a line too.
    """
    lines = [
        f"{unread.kind} of {unread.scope}: {unread.why}"
        for unread in (*old.unread, *new.unread)
        if old.covers(unread.scope)
    ]
    lines += [
        f"{cluster_id}: the new snapshot does not cover it"
        for cluster_id in sorted(old.cluster_ids)
        if not new.covers(cluster_id)
    ]
    return tuple(dict.fromkeys(lines))


def _find_changes(old: PostureSnapshot, new: PostureSnapshot) -> Iterator[SnapshotChange]:
    old_gaps = set(_own_gaps(old, new))
    new_gaps = set(_own_gaps(new, old))
    before = _index_objects(old)
    after = _index_objects(new)
    for key in dict.fromkeys((*before, *after)):
        old_item = before.get(key)
        new_item = after.get(key)
        latest = new_item or old_item
        if latest is None or not (old.covers(latest.scope) and new.covers(latest.scope)):
            continue
        explaining_gaps = {key, (latest.kind, latest.scope)}
        if new_item and explaining_gaps & old_gaps:
            continue
        if old_item and explaining_gaps & new_gaps:
            continue
        if old_item is None:
            yield _make_change(ChangeWord.ADDED, latest, values_text(latest))
        elif new_item is None:
            yield _make_change(ChangeWord.REMOVED, latest, values_text(latest))
        elif changed_values := _describe_changed_values(old_item, new_item):
            yield _make_change(ChangeWord.CHANGED, latest, changed_values)


def _own_gaps(snapshot: PostureSnapshot, other: PostureSnapshot) -> Iterator[tuple[str, ...]]:
    """Yield the kind and scope of each failed read, and the object's name too if the reason begins with one.

    A read that failed alike for `other` is left out, because it explains no difference.
    """
    objects = _index_objects(snapshot)
    other_failures = set(map(_without_caller, other.unread))
    for unread in snapshot.unread:
        if _without_caller(unread) not in other_failures:
            key = (unread.kind, unread.scope, unread.why.partition(": ")[0])
            yield key if key in objects else (unread.kind, unread.scope)


def _without_caller(unread: UnreadKind) -> UnreadKind:
    """Remove the caller from AWS's denial, because the name of a role's session can differ in every run."""
    return replace(unread, why=re.sub(r"User: \S+", "", unread.why))


def _index_objects(snapshot: PostureSnapshot) -> Mapping[tuple[str, str, str], SnapshotObject]:
    return {(item.kind, item.scope, item.name): item for item in snapshot.objects}


def _make_change(word: ChangeWord, item: SnapshotObject, says: str) -> SnapshotChange:
    severity = _SEVERITIES.get(item.kind, {}).get(word, _MEDIUM)
    return SnapshotChange(word=word, severity=severity, kind=item.kind, name=item.name, scope=item.scope, says=says)


def values_text(item: SnapshotObject) -> str:
    """Return the values of an object that are not empty, in one line."""
    return ", ".join(f"{name} {value}" for name, value in item.values.items() if value)


def _describe_changed_values(old: SnapshotObject, new: SnapshotObject) -> str:
    """Return each value that differs, as `name: old → new`."""
    names = [name for name in {**old.values, **new.values} if old.values.get(name) != new.values.get(name)]
    names = [name for name in names if name not in OPTIONAL_VALUES or name in old.values.keys() & new.values.keys()]
    return ", ".join(f"{name}: {old.values.get(name) or 'none'} → {new.values.get(name) or 'none'}" for name in names)
