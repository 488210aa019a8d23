"""The differences between two snapshots, worst first."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.base.findings import Severity
from hsmctl.posture.rules.snapshot import Estate, EstateKind, EstateObject


class ChangeWord(StrEnum):
    """What happened to an object."""

    ADDED = "added"
    REMOVED = "removed"
    CHANGED = "changed"


@dataclass(frozen=True, slots=True, kw_only=True)
class EstateChange:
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
    EstateKind.CLUSTER: {ChangeWord.REMOVED: _CRITICAL, ChangeWord.CHANGED: _HIGH},
    EstateKind.HSM: {ChangeWord.REMOVED: _HIGH},
    EstateKind.USER: dict.fromkeys(ChangeWord, _HIGH),
    EstateKind.APPROVALS: dict.fromkeys(ChangeWord, _HIGH),
    EstateKind.MTLS: dict.fromkeys(ChangeWord, _HIGH),
    EstateKind.BACKUPS: dict.fromkeys(ChangeWord, _CRITICAL),
    EstateKind.NETWORK_RULE: {ChangeWord.ADDED: _HIGH},
    EstateKind.KEY_STORE: dict.fromkeys(ChangeWord, _HIGH),
    EstateKind.PRINCIPAL: {ChangeWord.ADDED: _HIGH, ChangeWord.CHANGED: _HIGH, ChangeWord.REMOVED: _LOW},
    EstateKind.TRAIL: {ChangeWord.REMOVED: _CRITICAL, ChangeWord.CHANGED: _CRITICAL, ChangeWord.ADDED: _LOW},
    EstateKind.ALARM: {ChangeWord.ADDED: _LOW},
}
"""By kind; everything else is medium."""


def differences(old: Estate, new: Estate) -> tuple[EstateChange, ...]:
    """The changes, worst first. What one of the snapshots could not read has not changed for all that is known."""
    order, kinds = list(Severity), list(EstateKind)
    found = sorted(
        _differences(old, new),
        key=lambda each: (order.index(each.severity), kinds.index(EstateKind(each.kind)), each.name),
    )
    return tuple(found)


def not_compared(old: Estate, new: Estate) -> tuple[str, ...]:
    """What one of the snapshots could not read."""
    return tuple(dict.fromkeys(f"{each.kind} of {each.scope}: {each.why}" for each in (*old.unread, *new.unread)))


def with_authors(changes: tuple[EstateChange, ...], who: Mapping[str, str]) -> tuple[EstateChange, ...]:
    """The changes with who made them; `who` is by the name of the object."""
    return tuple(replace(each, who=who.get(each.name, "")) for each in changes)


def _differences(old: Estate, new: Estate) -> Iterator[EstateChange]:
    unread = {(each.kind, each.scope) for each in (*old.unread, *new.unread)}
    before, after = _by_name(old), _by_name(new)
    for key in dict.fromkeys((*before, *after)):
        was, now = before.get(key), after.get(key)
        one = now or was
        if one is None or (one.kind, one.scope) in unread:
            continue
        if was is None:
            yield _change(ChangeWord.ADDED, one, values_text(one))
        elif now is None:
            yield _change(ChangeWord.REMOVED, one, values_text(one))
        elif was.values != now.values:
            yield _change(ChangeWord.CHANGED, one, _changed(was, now))


def _by_name(estate: Estate) -> Mapping[tuple[str, str, str], EstateObject]:
    return {(each.kind, each.scope, each.name): each for each in estate.objects}


def _change(word: ChangeWord, one: EstateObject, says: str) -> EstateChange:
    severity = _SEVERITIES.get(one.kind, {}).get(word, _MEDIUM)
    return EstateChange(word=word, severity=severity, kind=one.kind, name=one.name, scope=one.scope, says=says)


def values_text(one: EstateObject) -> str:
    """The values of an object in one line."""
    return ", ".join(f"{name} {value}" for name, value in one.values.items() if value)


def _changed(was: EstateObject, now: EstateObject) -> str:
    names = [name for name in {**was.values, **now.values} if was.values.get(name) != now.values.get(name)]
    return ", ".join(f"{name}: {was.values.get(name) or 'none'} → {now.values.get(name) or 'none'}" for name in names)
