"""Replays the HSMs' audit logs to find out where a key was created, copied and deleted.

The sync check uses this to tell a key's age, and which HSM lacks it. Each HSM has its own log. One HSM logs the
creation of a key (`CREATES`), the others log receiving a copy (`INSERT`), and each logs its deletion (`TOMBSTONE`).

A log names a key by its handle, which is cloudhsm-cli's key reference as a number: `0x1a` is 26. Handles are reused
after a deletion, so only the entries since the latest creation are about the present key.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import COPIES, CREATES, INSERT, SUCCESS, TOMBSTONE, AuditEntry
from hsmctl.cluster.rules.session_keys import session_key_entries
from hsmctl.host.rules.reported import ReportedKey

CLOCK_DIFFERENCE = timedelta(minutes=1)
"""How far the clock of an HSM can be from that of this machine."""

type _Events = Sequence[tuple[str, AuditEntry]]
"""Entries about one key with the HSMs that logged them, oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoggedKey:
    """What the audit logs show about one key since its handle was last assigned."""

    created: tuple[str, AuditEntry] | None = None
    """The HSM that logged the creation, and that entry; None if the logs do not show it."""
    holders: frozenset[str] = frozenset()
    """The HSMs whose last entry about the key is its creation or a copy."""
    deleted: Mapping[str, datetime] = field(default_factory=dict)
    """The HSMs whose last entry about the key is its deletion, with the time."""
    failed: frozenset[str] = frozenset()
    """The HSMs on which a copy failed, and which are not among the holders."""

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
    """Return what the logs show about each key, by key reference.

    Args:
        logs: The entries of each HSM, by HSM id.
        made_after: By key reference, a time at which the key did not exist yet. Older entries are about an earlier key
            with the same handle, and are ignored.
    """
    # Drop the entries that name no key, such as the end of a session. `keys` are token keys, and one whose copy failed
    # would otherwise be taken for a session key when its session ends.
    entries_about_keys = {hsm_id: [entry for entry in log if entry.handles] for hsm_id, log in logs.items()}
    events_by_handle = _events_by_handle(without_session_keys(entries_about_keys))
    log_by_reference = {}
    for key in keys:
        events = events_by_handle.get(handle_of(key.reference), ())
        if earliest := made_after.get(key.reference):
            events = [(hsm_id, entry) for hsm_id, entry in events if entry.at >= earliest - CLOCK_DIFFERENCE]
        log_by_reference[key.reference] = _replay_events(events)
    return log_by_reference


def without_session_keys(logs: Mapping[str, Sequence[AuditEntry]]) -> dict[str, list[AuditEntry]]:
    """Return the logs of a cluster's HSMs without the entries that are shown to be about session keys.

    A log does not say which kind of key was created. `session_key_entries` infers it from what follows. For example, a
    key is a session key if its session ended and it was never copied to another HSM. Doubtful entries stay.
    """
    remaining = {}
    for hsm_id, log in logs.items():
        about_session_keys = session_key_entries(log, has_other_hsms=len(logs) > 1)
        remaining[hsm_id] = [entry for entry in log if entry not in about_session_keys]
    return remaining


def has_unlisted_key(logs: Mapping[str, Sequence[AuditEntry]], keys: Sequence[ReportedKey], before: datetime) -> bool:
    """Return whether the logs show a token key that was created by `before`, still exists, and is not in `keys`.

    `logs` must have an item for every HSM.
    """
    handles: set[int] = set()
    for entry in _token_key_changes(logs):
        if entry.opcode == TOMBSTONE:
            handles.difference_update(entry.handles)
        elif entry.at <= before:
            handles.update(entry.handles)
    return bool(handles.difference(handle_of(key.reference) for key in keys))


def _token_key_changes(logs: Mapping[str, Sequence[AuditEntry]]) -> list[AuditEntry]:
    """Return the entries that show a token key being added or deleted, oldest first.

    With several HSMs only a copy counts as an addition, because a creation may be that of a session key, which is never
    copied. `COPIES` has both halves of a copy: extracting the key from one HSM, and `INSERT` on another. A single HSM
    copies nothing, so there a creation counts too.
    """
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


def _events_by_handle(logs: Mapping[str, Sequence[AuditEntry]]) -> Mapping[int, _Events]:
    """Return the creations, copies and deletions, by handle."""
    events: dict[int, list[tuple[str, AuditEntry]]] = {}
    wanted_opcodes = {*CREATES, INSERT, TOMBSTONE}
    entries = [(hsm_id, entry) for hsm_id, log in logs.items() for entry in log if entry.opcode in wanted_opcodes]
    for hsm_id, entry in sorted(entries, key=_in_time_order):
        for handle in entry.handles:
            events.setdefault(handle, []).append((hsm_id, entry))
    return events


def _in_time_order(event: tuple[str, AuditEntry]) -> tuple[datetime, int]:
    _, entry = event
    return entry.at, entry.sequence


def _replay_events(events: _Events) -> LoggedKey:
    """Follow the entries about one handle in time order; a creation discards everything before it."""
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
