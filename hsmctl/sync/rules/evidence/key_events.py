"""What the audit logs show about single keys. A log's handle is the key reference in decimal, and is used again."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import COPIES, CREATES, INSERT, SUCCESS, TOMBSTONE, AuditEntry
from hsmctl.cluster.rules.session_keys import session_key_entries
from hsmctl.host.rules.reported import ReportedKey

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
    # These are token keys, so one whose copy failed must not be taken for a session key when its session ends.
    about_keys = {hsm_id: [entry for entry in log if entry.handles] for hsm_id, log in logs.items()}
    events_by_handle = _events(without_session_keys(about_keys))
    logged = {}
    for key in keys:
        events = events_by_handle.get(handle_of(key.reference), ())
        if earliest := made_after.get(key.reference):
            events = [(hsm_id, entry) for hsm_id, entry in events if entry.at >= earliest - CLOCK_DIFFERENCE]
        logged[key.reference] = _replay_events(events)
    return logged


def without_session_keys(logs: Mapping[str, Sequence[AuditEntry]]) -> dict[str, list[AuditEntry]]:
    """Return the logs of a cluster's HSMs without the entries that are shown to be about session keys."""
    remaining = {}
    for hsm_id, log in logs.items():
        about_session_keys = session_key_entries(log, has_other_hsms=len(logs) > 1)
        remaining[hsm_id] = [entry for entry in log if entry not in about_session_keys]
    return remaining


def has_unlisted_key(logs: Mapping[str, Sequence[AuditEntry]], keys: Sequence[ReportedKey], before: datetime) -> bool:
    """Return whether a token key from before this time still exists, and is none of these. `logs` has every HSM."""
    handles: set[int] = set()
    for entry in _token_key_changes(logs):
        if entry.opcode == TOMBSTONE:
            handles.difference_update(entry.handles)
        elif entry.at <= before:
            handles.update(entry.handles)
    return bool(handles.difference(handle_of(key.reference) for key in keys))


def _token_key_changes(logs: Mapping[str, Sequence[AuditEntry]]) -> list[AuditEntry]:
    """Return the entries that show a token key to come or go, oldest first. On several HSMs, its copy shows it."""
    opcodes = {*COPIES, TOMBSTONE}
    if len(logs) == 1:
        opcodes |= CREATES
    entries = (entry for log in without_session_keys(logs).values() for entry in log)
    changes = (entry for entry in entries if entry.opcode in opcodes and entry.code == SUCCESS)
    return sorted(changes, key=lambda entry: (entry.at, entry.sequence))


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
