"""Whether a backup is to blame for a difference from a manifest, or the cluster changed between the two.

The cluster's audit logs show what changed in between. What an older manifest has and the cluster still has, it also had
when the backup was taken.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, auto

from hsmctl.cluster.rules.audit_log import CREATES, SUCCESS, TOMBSTONE, AuditEntry, gaps
from hsmctl.recovery.rules.manifest import USER, BackupDifference, Manifest, ManifestEntry, Mismatch, differences
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE, handle_of, without_session_keys
from hsmctl.sync.rules.sightings import CLOCKS_APART

_SHARE = "CN_SHARE_OBJECT"


class Blame(Enum):
    """Classifies why a backup differs from a manifest."""

    BACKUP = auto()
    CHANGE = auto()
    """The cluster changed between the two."""
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class InterimEvidence:
    """Holds what was read of the original cluster, to explain differences with."""

    logs: Mapping[str, Sequence[AuditEntry]] = field(default_factory=dict)
    """By HSM, for the `log_period`."""
    log_failure: str = ""
    """Why they could not be read completely."""
    left_out: frozenset[str] = frozenset()
    """The opcodes that are so frequent that they were read only for the keys that differ."""
    today: tuple[ManifestEntry, ...] = ()
    """Its users and keys now, as far as they were read; only if the manifest is older than the backup."""


def log_period(manifest_at: datetime, backup_at: datetime) -> tuple[datetime, datetime]:
    """Return the period between manifest and backup, with a margin for clock skew and for their duration."""
    return min(manifest_at, backup_at) - CLOCKS_APART, max(manifest_at, backup_at) + CLOCKS_APART


class Interim:
    """Explains differences by what happened between a manifest and a backup."""

    def __init__(
        self, manifest: Manifest, backup_at: datetime, restored: Sequence[ManifestEntry], evidence: InterimEvidence
    ) -> None:
        self._manifest = manifest
        self._is_manifest_older = manifest.taken_at <= backup_at
        # The operations after which the manifest has something that the backup lacks.
        self._key_opcodes = frozenset({TOMBSTONE}) if self._is_manifest_older else CREATES
        self._user_opcodes = {"CN_DELETE_USER"} if self._is_manifest_older else {"CN_CREATE_USER", "CN_CREATE_CO"}
        entries = sorted(
            (entry for log in without_session_keys(evidence.logs).values() for entry in log if entry.code == SUCCESS),
            key=lambda entry: entry.at,
        )
        self._backup_at = backup_at
        self._has_all_key_changes = evidence.left_out.isdisjoint(self._key_opcodes)
        self._events = self._events_by_subject(entries)
        self._keys = {key.reference: key for key in manifest.keys}
        self._known_handles = {handle_of(entry.reference) for entry in (*manifest.keys, *restored)}
        self._unchanged = _equal_in((*manifest.users, *manifest.keys), evidence.today)
        self._restored_as_today = _equal_in(evidence.today, restored)
        self.log_doubt = evidence.log_failure or _log_gap(evidence.logs, manifest.taken_at, backup_at)
        """Why the logs may lack a change; empty if they have all."""
        logged_handles = self._handles_with(self._key_opcodes)
        # AWS does not promise that logs and listings give a key the same number.
        self._numbers_match = not logged_handles or not self._known_handles.isdisjoint(logged_handles - {0})

    def blame(self, difference: BackupDifference) -> Blame:
        """Return why a key or user differs."""
        is_user = difference.kind == USER
        is_attribute = difference.mismatch is Mismatch.ATTRIBUTES
        is_unchanged = _identity(difference) in self._unchanged
        if is_unchanged and not (is_user or is_attribute):
            return Blame.BACKUP
        if is_attribute and _identity(difference) in self._restored_as_today:
            return Blame.CHANGE
        logged = self._blame_by_time(self._explaining_events(difference))
        if logged is not Blame.BACKUP:
            return logged
        if is_user and is_attribute:  # the logs show neither a lock nor MFA, and a lock may have ended since
            return Blame.UNKNOWN
        if is_unchanged or (not self.log_doubt and (is_user or self._numbers_match)):
            return Blame.BACKUP
        return Blame.UNKNOWN

    def blame_count(self, lacking: int) -> Blame:
        """Return why the backup has this many fewer of the keys that were only counted. A count is some minutes old."""
        handles = self._handles_with(self._key_opcodes) - self._known_handles
        short_lived = self._handles_with(CREATES) & self._handles_with({TOMBSTONE})
        blames = [self._blame_by_time(self._events_of(handle, self._key_opcodes)) for handle in handles - short_lived]
        if blames.count(Blame.CHANGE) >= lacking:
            return Blame.CHANGE
        has_user_changes = any(
            self._events_of(user, self._user_opcodes) for user in self._manifest.scope.unlisted_users
        )
        if self.log_doubt or not self._has_all_key_changes or has_user_changes or len(handles) >= lacking:
            return Blame.UNKNOWN
        return Blame.BACKUP

    def _events_by_subject(self, entries: Iterable[AuditEntry]) -> Mapping[int | str, Sequence[AuditEntry]]:
        """Group log entries by the handle of their key, or else by their user; under 0 if they name neither."""
        events: dict[int | str, list[AuditEntry]] = defaultdict(list)
        for entry in entries:
            for subject in entry.handles or (entry.user.lower() or 0,):
                if entry.opcode in CREATES and entry.at < self._manifest.taken_at:
                    events[subject].clear()  # those were about an earlier key with this handle
                events[subject].append(entry)
        return events

    def _events_of(self, subject: int | str, opcodes: Collection[str]) -> list[AuditEntry]:
        return [entry for entry in self._events.get(subject, ()) if entry.opcode in opcodes]

    def _handles_with(self, opcodes: Collection[str]) -> set[int]:
        return {subject for subject in self._events if isinstance(subject, int) and self._events_of(subject, opcodes)}

    def _explaining_events(self, difference: BackupDifference) -> list[AuditEntry]:
        """Return the logged changes that lead to this difference if they lie between the manifest and the backup."""
        if difference.kind == USER:
            return self._events_of(difference.name.lower(), self._user_opcodes)
        owner = self._keys[difference.reference].attributes.get("owners", "")
        opcodes = set(self._key_opcodes)
        if difference.mismatch is Mismatch.ATTRIBUTES:
            opcodes |= {"CN_MODIFY_OBJECT", _SHARE}
        elif owner and owner not in self._manifest.listed_by:  # it is listed only while it is shared
            opcodes.add(_SHARE)
        return self._events_of(handle_of(difference.reference), opcodes) + self._events_of(owner, self._user_opcodes)

    def _blame_by_time(self, events: Sequence[AuditEntry]) -> Blame:
        """Judge by time: a change between manifest and backup explains a difference, and one close to them may."""
        if self._is_manifest_older:
            is_between = any(event.at < self._backup_at for event in events)
            is_close = bool(events)  # the backup may still have been running
        else:
            is_between = any(event.at > self._backup_at for event in events)
            is_close = any(event.at > self._backup_at - CLOCK_DIFFERENCE for event in events)
        if is_between:
            return Blame.CHANGE
        return Blame.UNKNOWN if is_close else Blame.BACKUP


def _identity(entry: ManifestEntry | BackupDifference) -> tuple[str, str]:
    return entry.kind, entry.reference or entry.name


def _equal_in(entries: Sequence[ManifestEntry], others: Sequence[ManifestEntry]) -> set[tuple[str, str]]:
    """Return the identities of the entries that `others` has without a difference."""
    return set(map(_identity, entries)) - set(map(_identity, differences(entries, others)[0]))


def _log_gap(logs: Mapping[str, Sequence[AuditEntry]], *ends: datetime) -> str:
    """Return why the logs may lack a change. The login of a manifest and a backup each leave an entry."""
    times = [entry.at for log in logs.values() for entry in log]
    if not all(any(abs(time - end) <= CLOCKS_APART for time in times) for end in ends):
        return "the audit logs do not cover that time"
    if any(any(gaps(log)) for log in logs.values()):
        return "the audit logs lack entries"
    return ""
