"""What the audit logs show about single keys. A log's handle is the key reference in decimal, and is used again."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import SUCCESS, AuditEntry
from hsmctl.host.rules.reported import ReportedKey

CREATES = frozenset({"CN_GENERATE_KEY", "CN_GENERATE_KEY_PAIR", "CN_UNWRAP_KEY", "CN_CREATE_OBJECT", "CN_DERIVE_KEY"})
INSERT = "CN_INSERT_MASKED_OBJECT_USER"
TOMBSTONE = "CN_TOMBSTONE_OBJECT"
DESTROY_SESSION_KEY = "CN_DESTROY_OBJECT"
CLOCK_DIFFERENCE = timedelta(minutes=1)
"""How far the clock of an HSM can be from that of this machine."""

_Events = Sequence[tuple[str, AuditEntry]]
"""Entries about one key with the HSMs that logged them, oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoggedKey:
    """What the audit logs show about one key since its handle was last given to a key."""

    created: tuple[str, AuditEntry] | None = None
    holders: frozenset[str] = frozenset()
    deleted: Mapping[str, datetime] = field(default_factory=dict)
    failed: frozenset[str] = frozenset()
    """The HSMs on which a copy failed."""

    @property
    def created_at(self) -> datetime | None:
        """Return when the key was made, if that is in the logs."""
        if self.created is None:
            return None
        _, entry = self.created
        return entry.at


def logged_keys(
    keys: Sequence[ReportedKey], logs: Mapping[str, Sequence[AuditEntry]], made_after: Mapping[str, datetime]
) -> Mapping[str, LoggedKey]:
    """Return each key's log by reference. Entries before `made_after` are about an earlier key with that reference."""
    events_by_handle = _events(logs)
    logged = {}
    for key in keys:
        events = events_by_handle.get(handle_of(key.reference), ())
        if earliest := made_after.get(key.reference):
            events = [(hsm_id, entry) for hsm_id, entry in events if entry.at >= earliest - CLOCK_DIFFERENCE]
        logged[key.reference] = _replay_events(events)
    return logged


def has_unlisted_key(logs: Mapping[str, Sequence[AuditEntry]], keys: Sequence[ReportedKey], before: datetime) -> bool:
    """Return whether a key from before this time still exists, and is none of these. Logs name no key's owner."""
    handles: set[int] = set()
    entries = [(hsm_id, entry) for hsm_id, log in logs.items() for entry in log if entry.code == SUCCESS]
    for _, entry in sorted(entries, key=_in_time_order):
        if entry.opcode in CREATES and entry.at <= before:
            handles.update(entry.handles)
        elif entry.opcode in (TOMBSTONE, DESTROY_SESSION_KEY):
            handles.difference_update(entry.handles)
    return bool(handles.difference(handle_of(key.reference) for key in keys))


def handle_of(reference: str) -> int:
    """Return the number by which audit logs name a key; 0 if its reference is not one."""
    try:
        return int(reference, 16)
    except ValueError:
        return 0


def _events(logs: Mapping[str, Sequence[AuditEntry]]) -> Mapping[int, _Events]:
    """Return the creations, copies and deletions, by handle."""
    events: dict[int, list[tuple[str, AuditEntry]]] = {}
    wanted = {*CREATES, INSERT, TOMBSTONE}
    entries = [(hsm_id, entry) for hsm_id, log in logs.items() for entry in log if entry.opcode in wanted]
    for hsm_id, entry in sorted(entries, key=_in_time_order):
        for handle in entry.handles:
            events.setdefault(handle, []).append((hsm_id, entry))
    return events


def _in_time_order(event: tuple[str, AuditEntry]) -> tuple[datetime, int]:
    _, entry = event
    return entry.at, entry.sequence


def _replay_events(events: _Events) -> LoggedKey:
    created = None
    last_entries = dict[str, AuditEntry]()
    failed = set[str]()
    for hsm_id, entry in events:
        if entry.code != SUCCESS:
            if entry.opcode == INSERT:
                failed.add(hsm_id)
            continue
        if entry.opcode in CREATES:  # handles are used again
            created = (hsm_id, entry)
            last_entries = {}
            failed = set()
        last_entries[hsm_id] = entry
    deleted = {hsm_id: entry.at for hsm_id, entry in last_entries.items() if entry.opcode == TOMBSTONE}
    holders = frozenset(last_entries.keys() - deleted.keys())
    return LoggedKey(created=created, holders=holders, deleted=deleted, failed=frozenset(failed - holders))
