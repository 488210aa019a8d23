"""Compares two posture snapshots for `posture diff`, and gives each change a severity.

An object is identified by its kind, its name and its scope, which is the id of its cluster or account.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase

from hsmctl.base.findings import RuleSeverity
from hsmctl.base.text_format import list_names
from hsmctl.posture.rules.snapshot import WATCHED_ACTIONS, PostureSnapshot, UnreadKind
from hsmctl.posture.rules.snapshot_kinds import KINDS, ChangeWord, KindScope, ObjectKind, SnapshotObject, declaration_of

type _ObjectIndex = dict[tuple[str, str, str], SnapshotObject]
"""Objects by their kind, scope and name."""
_ORDINARY_BACKUP = {"state": "ready", "never expires": "no"}
"""The values with which every backup begins. A snapshot has no object for such a backup."""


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
    """Who made the change, according to CloudTrail, the audit logs and the journal; empty if that is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuthorSearch:
    """The events that can have made one change; `KindDeclaration` explains `resource` and `service`."""

    events: frozenset[str]
    scope: str
    resource: str
    service: str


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
        if old.covers(unread.scope) and _is_recorded(unread.kind, old, new)
    ]
    lines += [
        f"{cluster_id}: the new snapshot does not cover it"
        for cluster_id in sorted(old.cluster_ids)
        if not new.covers(cluster_id)
    ]
    return tuple(dict.fromkeys(lines))


def compared_topics(old: PostureSnapshot, new: PostureSnapshot) -> tuple[str, ...]:
    """Return what both snapshots have read without a gap."""
    unread_kinds = [unread.kind for unread in (*old.unread, *new.unread) if old.covers(unread.scope)]
    unread_topics = {declaration_of(kind).topic for kind in unread_kinds}
    seen_kinds = {item.kind for item in old.objects} & {item.kind for item in new.objects}
    topics = (
        declaration.topic
        for kind, declaration in KINDS.items()
        if kind in seen_kinds or declaration.scope is KindScope.ACCOUNT
    )
    return tuple(dict.fromkeys(topic for topic in topics if topic not in unread_topics))


def describe_left_out(old: PostureSnapshot, new: PostureSnapshot) -> Iterator[str]:
    """Yield a sentence for each part that only one snapshot covers, although no read has failed."""
    if replacements := [f"{old_id} with {new_id}" for old_id, new_id in _successors(old, new).items()]:
        yield f"Left out that AWS has replaced {list_names(replacements)}"
    if clusters := sorted(cluster_id for cluster_id in new.cluster_ids if not old.covers(cluster_id)):
        yield f"Left out {list_names(clusters)}, which the old snapshot does not cover"
    shared_clusters = old.cluster_ids & new.cluster_ids
    lone_groups = (_groups_read(old) | _groups_read(new)) - _comparable_groups(old, new)
    if groups := sorted({group for cluster_id, group in lone_groups if cluster_id in shared_clusters}):
        yield f"Left out the clients' security groups that only one snapshot has: {list_names(groups)}"
    if topics := dict.fromkeys(KINDS[kind].topic for kind in KINDS if not _is_recorded(kind, old, new)):
        yield (
            f"Left out access to Parameter Store, {', '.join(topics)} and the resources of IAM permissions, "
            "which a snapshot of an earlier release lacks"
        )


def author_searches(
    changes: Sequence[SnapshotChange], old: PostureSnapshot, new: PostureSnapshot
) -> list[AuthorSearch]:
    """Return the search for the author of each change."""
    before, after = _objects_to_compare(old, new)
    searches = []
    for change in changes:
        key = (change.kind, change.scope, change.name)
        item = after.get(key) or before[key]
        declaration = declaration_of(change.kind)
        if change.word is ChangeWord.ADDED:
            events = declaration.added_by
        elif change.word is ChangeWord.REMOVED:
            events = declaration.removed_by
        else:
            events = tuple(_setting_events(before[key], item))
        search = AuthorSearch(
            events=frozenset(event for event in events if re.search(declaration.event_pattern(item), event)),
            scope=change.scope,
            resource=declaration.resource(item),
            service=declaration.service,
        )
        searches.append(search)
    return searches


def _setting_events(old: SnapshotObject, new: SnapshotObject) -> Iterator[str]:
    for name in _changed_values(old, new):
        for pattern, events in declaration_of(new.kind).values.items():
            if fnmatchcase(name, pattern) or fnmatchcase(f"{name}={new.values.get(name, '')}", pattern):
                yield from events


def _is_recorded(kind: str, old: PostureSnapshot, new: PostureSnapshot) -> bool:
    return declaration_of(kind).since_version <= min(old.version, new.version)


def _comparable_groups(old: PostureSnapshot, new: PostureSnapshot) -> set[tuple[str, str]]:
    """Return the security groups, each with its cluster, that both snapshots have read or that belong to the HSMs."""
    groups = _groups_read(old) & _groups_read(new)
    for item in (*old.objects, *new.objects):
        if item.kind == ObjectKind.CLUSTER:
            groups.add((item.scope, item.values.get("security group", "")))
        elif item.kind == ObjectKind.INTERFACE and item.values.get("HSM"):
            groups |= _groups_named_by(item)
    return groups


def _groups_read(snapshot: PostureSnapshot) -> set[tuple[str, str]]:
    return {group for item in snapshot.objects for group in _groups_named_by(item)}


def _groups_named_by(item: SnapshotObject) -> set[tuple[str, str]]:
    """Return the group of a rule, or the groups of an interface, which need not have any rule."""
    if item.kind == ObjectKind.NETWORK_RULE:
        return {(item.scope, KINDS[item.kind].resource(item))}
    return {(item.scope, group) for group in item.values.get("security groups", "").split()}


def _may_be_out_of_view(item: SnapshotObject, comparable_groups: set[tuple[str, str]]) -> bool:
    """Return whether a snapshot can lack this object only because it was taken with other clients."""
    if item.kind == ObjectKind.NETWORK_RULE:
        return not _groups_named_by(item) <= comparable_groups
    return declaration_of(item.kind).scope is KindScope.PATH


def _find_changes(old: PostureSnapshot, new: PostureSnapshot) -> Iterator[SnapshotChange]:
    old_gaps = set(_own_gaps(old, new))
    new_gaps = set(_own_gaps(new, old))
    before, after = _objects_to_compare(old, new)
    comparable_groups = _comparable_groups(old, new)
    for key in dict.fromkeys((*before, *after)):
        old_item = before.get(key)
        new_item = after.get(key)
        latest = new_item or old_item
        if latest is None or not (old.covers(latest.scope) and new.covers(latest.scope)):
            continue
        if not _is_recorded(latest.kind, old, new):
            continue
        if not (old_item and new_item) and _may_be_out_of_view(latest, comparable_groups):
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


def _index_objects(snapshot: PostureSnapshot) -> _ObjectIndex:
    return {(item.kind, item.scope, item.name): item for item in snapshot.objects}


def _objects_to_compare(old: PostureSnapshot, new: PostureSnapshot) -> tuple[_ObjectIndex, _ObjectIndex]:
    """Return the objects of both snapshots, so that none looks added or removed because one does not record it."""
    deleted_clusters = old.cluster_ids - new.cluster_ids
    successors = _successors(old, new)
    old = replace(old, objects=tuple(_with_successor(item, successors) for item in old.objects))
    before = {
        key: item
        for key, item in _index_objects(old).items()
        if not (item.scope in deleted_clusters and declaration_of(item.kind).outlives_cluster)
    }
    after = _index_objects(new)
    for key, item in (before | after).items():
        if item.kind == ObjectKind.BACKUP:
            before.setdefault(key, replace(item, values=_ORDINARY_BACKUP))
            if item.name in new.ready_backups:
                after.setdefault(key, replace(item, values=_ORDINARY_BACKUP))
    if min(old.version, new.version) == 1:
        return _without_parameter_store(before), _without_parameter_store(after)
    return before, after


def _successors(old: PostureSnapshot, new: PostureSnapshot) -> dict[str, str]:
    """Return the id of each HSM whose interface another has now, with that one's. Only AWS can bring that about."""
    new_ids = _hsms_by_interface(new)
    return {
        hsm_id: new_ids[interface_id]
        for interface_id, hsm_id in _hsms_by_interface(old).items()
        if new_ids.get(interface_id, hsm_id) != hsm_id
    }


def _hsms_by_interface(snapshot: PostureSnapshot) -> dict[str, str]:
    interfaces = (item for item in snapshot.objects if item.kind == ObjectKind.INTERFACE)
    return {item.name: item.values["HSM"] for item in interfaces if item.values.get("HSM")}


def _with_successor(item: SnapshotObject, successors: Mapping[str, str]) -> SnapshotObject:
    """Give an HSM or its interface the successor's id, so that only their other values can differ."""
    if item.kind == ObjectKind.HSM:
        return replace(item, name=successors.get(item.name, item.name))
    if successor_id := successors.get(item.values.get("HSM", "")):
        return replace(item, values={**item.values, "HSM": successor_id})
    return item


def _without_parameter_store(objects: _ObjectIndex) -> _ObjectIndex:
    """Remove the permissions for Parameter Store, and the principals that may do no other watched action."""
    remaining = {}
    for key, item in objects.items():
        values = {name: value for name, value in item.values.items() if not name.startswith("ssm:")}
        if item.kind != ObjectKind.PRINCIPAL or values.keys() & WATCHED_ACTIONS:
            remaining[key] = replace(item, values=values)
    return remaining


def _make_change(word: ChangeWord, item: SnapshotObject, says: str) -> SnapshotChange:
    severity = declaration_of(item.kind).severities.get(word, RuleSeverity.MEDIUM)
    return SnapshotChange(word=word, severity=severity, kind=item.kind, name=item.name, scope=item.scope, says=says)


def values_text(item: SnapshotObject) -> str:
    """Return the values of an object in one line, without those that are empty or stand for all resources."""
    return ", ".join(
        f"{name} {value}"
        for name, value in item.values.items()
        if value and not (name.endswith(" on") and value == "*")
    )


def _changed_values(old: SnapshotObject, new: SnapshotObject) -> Iterator[str]:
    later_values = declaration_of(new.kind).later_values
    for name in {**old.values, **new.values}:
        if name in old.values and name in new.values:
            if old.values[name] != new.values[name]:
                yield name
        elif not any(fnmatchcase(name, pattern) for pattern in later_values):
            yield name


def _describe_changed_values(old: SnapshotObject, new: SnapshotObject) -> str:
    """Return each value that differs, as `name: old → new`."""
    names = _changed_values(old, new)
    return ", ".join(f"{name}: {old.values.get(name) or 'none'} → {new.values.get(name) or 'none'}" for name in names)
