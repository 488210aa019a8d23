"""The differences between two snapshots, worst first."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.base.findings import Severity
from hsmctl.posture.rules.snapshot import ObjectKind, PostureSnapshot, SnapshotObject


class ChangeWord(StrEnum):
    """What happened to an object."""

    ADDED = "added"
    REMOVED = "removed"
    CHANGED = "changed"


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotChange:
    """One difference."""

    word: ChangeWord
    severity: Severity
    kind: str
    name: str
    scope: str
    says: str
    """The values, or the old and the new one."""
    who: str = ""
    """Who did it, according to the timeline; empty if unknown."""


_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
_SEVERITIES: Mapping[str, Mapping[ChangeWord, Severity]] = {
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
"""By kind; everything else is medium."""


def differences(old: PostureSnapshot, new: PostureSnapshot) -> tuple[SnapshotChange, ...]:
    """The changes, worst first. What one of the snapshots could not read has not changed for all that is known."""
    order = list(Severity)
    kinds = list(ObjectKind)
    found = sorted(
        _differences(old, new),
        key=lambda each: (order.index(each.severity), kinds.index(ObjectKind(each.kind)), each.name),
    )
    return tuple(found)


def not_compared(old: PostureSnapshot, new: PostureSnapshot) -> tuple[str, ...]:
    """What one of the snapshots could not read."""
    return tuple(dict.fromkeys(f"{each.kind} of {each.scope}: {each.why}" for each in (*old.unread, *new.unread)))


def with_authors(changes: tuple[SnapshotChange, ...], who: Mapping[str, str]) -> tuple[SnapshotChange, ...]:
    """The changes with who made them; `who` is by the name of the object."""
    return tuple(replace(each, who=who.get(each.name, "")) for each in changes)


def _differences(old: PostureSnapshot, new: PostureSnapshot) -> Iterator[SnapshotChange]:
    unread = {(each.kind, each.scope) for each in (*old.unread, *new.unread)}
    before = _by_name(old)
    after = _by_name(new)
    for key in dict.fromkeys((*before, *after)):
        was = before.get(key)
        now = after.get(key)
        one = now or was
        if one is None or (one.kind, one.scope) in unread:
            continue
        if was is None:
            yield _change(ChangeWord.ADDED, one, values_text(one))
        elif now is None:
            yield _change(ChangeWord.REMOVED, one, values_text(one))
        elif was.values != now.values:
            yield _change(ChangeWord.CHANGED, one, _changed(was, now))


def _by_name(snapshot: PostureSnapshot) -> Mapping[tuple[str, str, str], SnapshotObject]:
    return {(each.kind, each.scope, each.name): each for each in snapshot.objects}


def _change(word: ChangeWord, one: SnapshotObject, says: str) -> SnapshotChange:
    severity = _SEVERITIES.get(one.kind, {}).get(word, _MEDIUM)
    return SnapshotChange(word=word, severity=severity, kind=one.kind, name=one.name, scope=one.scope, says=says)


def values_text(one: SnapshotObject) -> str:
    """The values of an object in one line."""
    return ", ".join(f"{name} {value}" for name, value in one.values.items() if value)


def _changed(was: SnapshotObject, now: SnapshotObject) -> str:
    names = [name for name in {**was.values, **now.values} if was.values.get(name) != now.values.get(name)]
    return ", ".join(f"{name}: {was.values.get(name) or 'none'} → {now.values.get(name) or 'none'}" for name in names)
