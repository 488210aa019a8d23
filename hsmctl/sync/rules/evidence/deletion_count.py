"""Counts the logged deletions that can explain gone keys, while the logs' handles may not be the keys' references.

A session key explains none. Nor does a key that no listing can have had, because it was created since the earlier one.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import CREATES, DESTROY_SESSION_KEY, OPCODES, SUCCESS, AuditEntry
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.session_keys import created_handles
from hsmctl.state.rules.note_values import Absence, OwnedKeys
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE

_DELETING_WORDS = ("TOMBSTONE", "DESTROY", "DELETE", "ERASE", "REMOVE")
_DELETING_NO_KEY = ("CN_DELETE_TOKEN", "CN_DELETE_USER")
_SESSION_FIELD = "Session Handle"


def deletes_key(entry: AuditEntry) -> bool:
    """Return whether an entry has deleted a key of any kind, as far as its opcode tells."""
    return entry.code == SUCCESS and _sounds_like_deletion(entry.opcode)


def _sounds_like_deletion(opcode: str) -> bool:
    return any(word in opcode.upper() for word in _DELETING_WORDS) and opcode not in _DELETING_NO_KEY


def count_deletions(logs: Collection[HsmLog], absences: Sequence[Absence], owned: OwnedKeys) -> int | None:
    """Return how many of these gone keys can have been deleted; None if the logs do not let deletions be counted."""
    for log in logs:
        if any(entry.opcode in log.left_out for entry in log.entries if _may_delete_token_key(entry)):
            return None
    if not all(entry.handles for entry in _deletions(logs, absences)):
        return None
    return len(deleted_handles(logs, absences, owned))


def deleted_handles(logs: Collection[HsmLog], absences: Sequence[Absence], owned: OwnedKeys) -> set[int]:
    """Return the handles of the deleted keys that the earlier listing can have had, and that match no other key."""
    # Where handles have failed to match, a wrong clock must not make a listed key look new.
    margin = CLOCK_DIFFERENCE if owned.unexplained > owned.recognized else timedelta()
    began = min(absence.listed.began for absence in absences) - margin
    ended = max(absence.listed.ended for absence in absences) + margin
    creation_times = _creation_times(logs)
    handles = set()
    for entry in _deletions(logs, absences):
        for handle in entry.handles:
            created_at = max((at for at in creation_times.get(handle, ()) if at <= entry.at), default=None)
            has_unproved_clock = created_at is None and not owned.recognized
            if has_unproved_clock or ((created_at or began) <= ended and entry.at >= began):
                handles.add(handle)
    return handles.difference(owned.known_handles)


def _deletions(logs: Iterable[HsmLog], absences: Sequence[Absence]) -> Iterator[AuditEntry]:
    since = min(absence.since for absence in absences)
    until = max(absence.until for absence in absences)
    entries = (entry for log in logs for entry in log.entries if since <= entry.at <= until)
    return filter(_may_delete_token_key, entries)


def _may_delete_token_key(entry: AuditEntry) -> bool:
    """Return whether its opcode sounds like that, or is unknown and seems to be about a key. Any response counts."""
    if entry.opcode in OPCODES:
        return _sounds_like_deletion(entry.opcode) and entry.opcode != DESTROY_SESSION_KEY
    has_handle = any("handle" in name.lower() for name in entry.field_names if name != _SESSION_FIELD)
    return _sounds_like_deletion(entry.opcode) or has_handle or bool(entry.handles)


def _creation_times(logs: Iterable[HsmLog]) -> dict[int, list[datetime]]:
    times: dict[int, list[datetime]] = {}
    for entry in (entry for log in logs for entry in log.entries):
        if entry.opcode in CREATES and entry.code == SUCCESS:
            for handle in created_handles(entry):
                times.setdefault(handle, []).append(entry.at)
    return times
