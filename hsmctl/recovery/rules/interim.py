"""Decides whether a difference in a restore test is the backup's fault, or a change in the cluster.

`judge_drill` asks `Interim` about each difference, and fails the test only for those blamed on the backup. There are
two kinds of evidence. The audit logs show what changed between the two times. And what both an older manifest and
today's cluster have must also have existed when the backup was taken.

The backup may rightly lack a key that was deleted after an older manifest, or created before a newer one.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, auto

from hsmctl.cluster.rules.audit_log import CREATES, SUCCESS, TOMBSTONE, AuditEntry, find_missing_entries
from hsmctl.recovery.rules.manifest import USER, BackupDifference, Manifest, ManifestEntry, Mismatch, differences
from hsmctl.state.rules.observation import CLOCKS_APART
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE, handle_of, without_session_keys

_SHARE_OPCODE = "CN_SHARE_OBJECT"


class Blame(Enum):
    """Classifies why a backup differs from a manifest."""

    BACKUP = auto()
    CHANGE = auto()
    """The cluster changed between the manifest and the backup."""
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class InterimEvidence:
    """What was read from the source cluster to explain the differences."""

    logs: Mapping[str, Sequence[AuditEntry]] = field(default_factory=dict)
    """The audit log entries of each HSM during the `log_period`."""
    log_failure: str = ""
    """Why the logs could not be read completely; empty if they were."""
    left_out: frozenset[str] = frozenset()
    """The opcodes that are so frequent that they were read only for the keys that differ."""
    today: tuple[ManifestEntry, ...] = ()
    """The cluster's current users and keys. They are read only if the manifest is older than the backup."""


def log_period(manifest_at: datetime, backup_at: datetime) -> tuple[datetime, datetime]:
    """Return the period between manifest and backup, with ten minutes (`CLOCKS_APART`) added at each end.

    The margin allows for clock skew, and for the time that a listing or a backup takes.
    """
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
        # Whether the creations or deletions that matter were read for all keys, not only the differing ones.
        self._has_all_key_changes = evidence.left_out.isdisjoint(self._key_opcodes)
        self._events = self._group_events(entries)
        self._keys = {key.reference: key for key in manifest.keys}
        self._known_handles = {handle_of(entry.reference) for entry in (*manifest.keys, *restored)}
        # The entries that are the same in the manifest and today, and those that are the same today and in the backup.
        self._unchanged = _unchanged_identities((*manifest.users, *manifest.keys), evidence.today)
        self._restored_as_today = _unchanged_identities(evidence.today, restored)
        self.log_doubt = evidence.log_failure or _log_gap(evidence.logs, manifest.taken_at, backup_at)
        """Why the logs may lack a change; empty if they have all."""
        logged_handles = self._handles_with(self._key_opcodes)
        # AWS does not promise that logs and listings give a key the same number. They are taken to agree if a logged
        # handle belongs to a listed key, or if none is logged. The handle 0 stands for an entry that names no key.
        self._numbers_match = not logged_handles or not self._known_handles.isdisjoint(logged_handles - {0})

    def blame(self, difference: BackupDifference) -> Blame:
        """Return whether a differing key or user is due to the backup, to a change, or to an unknown cause.

        The first rule that applies decides:

        1. A key is missing or has another value in the backup, but is the same in the older manifest and today. That is
        the backup's fault, because a deleted key does not come back, whereas users and attributes can.

        2. Only attributes differ, and the backup agrees with today's cluster. That is a change.

        3. The logs have an event that explains the difference. It is a change if the event lies between manifest and
        backup, and unknown if it is only close to that period.

        4. A user's attributes differ. That is unknown, because the logs do not show such changes.

        5. Nothing explains the difference. It is the backup's fault if the entry is still the same today, or if the
        logs can be trusted: they are complete and, for a key, number the keys as the listings do. Otherwise it is
        unknown.
        """
        is_user = difference.kind == USER
        is_attribute = difference.mismatch is Mismatch.ATTRIBUTES
        is_unchanged = _identity(difference) in self._unchanged
        if is_unchanged and not (is_user or is_attribute):
            return Blame.BACKUP
        if is_attribute and _identity(difference) in self._restored_as_today:
            return Blame.CHANGE
        blame_by_logs = self._blame_by_time(self._explaining_events(difference))
        if blame_by_logs is not Blame.BACKUP:
            return blame_by_logs
        if is_user and is_attribute:  # the logs show neither a lock nor MFA, and a lock may have ended since
            return Blame.UNKNOWN
        if is_unchanged or (not self.log_doubt and (is_user or self._numbers_match)):
            return Blame.BACKUP
        return Blame.UNKNOWN

    def blame_count(self, missing_count: int) -> Blame:
        """Return why the backup lacks this many of the keys that were only counted, not listed.

        Such keys have no names, so the number is compared with the *candidates* in the logs: keys that neither the
        manifest nor the backup lists, and that were deleted (if the manifest is older) or created (if it is newer).

        It is a change if at least `missing_count` candidates lie between manifest and backup. A key that was both
        created and deleted in the logs does not count here.

        It is unknown if there are enough candidates only when all in the logs are counted, whatever their time, because
        the manifest's count is some minutes old. It is unknown too if the logs may lack entries, or if a crypto user
        whose keys were not listed was deleted or created. Otherwise it is the backup's fault.
        """
        handles = self._handles_with(self._key_opcodes) - self._known_handles
        short_lived = self._handles_with(CREATES) & self._handles_with({TOMBSTONE})
        blames = [self._blame_by_time(self._events_of(handle, self._key_opcodes)) for handle in handles - short_lived]
        if blames.count(Blame.CHANGE) >= missing_count:
            return Blame.CHANGE
        has_user_changes = any(
            self._events_of(user, self._user_opcodes) for user in self._manifest.scope.unlisted_users
        )
        if self.log_doubt or not self._has_all_key_changes or has_user_changes or len(handles) >= missing_count:
            return Blame.UNKNOWN
        return Blame.BACKUP

    def _group_events(self, entries: Iterable[AuditEntry]) -> Mapping[int | str, Sequence[AuditEntry]]:
        """Group log entries by the handle of their key, or else by their user; under 0 if they name neither."""
        events: dict[int | str, list[AuditEntry]] = defaultdict(list)
        for entry in entries:
            for handle_or_user in entry.handles or (entry.user.lower() or 0,):
                if entry.opcode in CREATES and entry.at < self._manifest.taken_at:
                    events[handle_or_user].clear()  # those were about an earlier key with this handle
                events[handle_or_user].append(entry)
        return events

    def _events_of(self, handle_or_user: int | str, opcodes: Collection[str]) -> list[AuditEntry]:
        return [entry for entry in self._events.get(handle_or_user, ()) if entry.opcode in opcodes]

    def _handles_with(self, opcodes: Collection[str]) -> set[int]:
        """Return the handles of the keys for which the logs have one of these operations."""
        return {handle for handle in self._events if isinstance(handle, int) and self._events_of(handle, opcodes)}

    def _explaining_events(self, difference: BackupDifference) -> list[AuditEntry]:
        """Return the logged changes that lead to this difference if they lie between manifest and backup.

        For a user, that is its deletion or creation. For a key it is the deletion or creation of the key or of its
        owner. A modification counts if attributes differ. A change in sharing counts then too, and also if the owner is
        not among the users that listed the manifest's keys.
        """
        if difference.kind == USER:
            return self._events_of(difference.name.lower(), self._user_opcodes)
        owner = self._keys[difference.reference].attributes.get("owners", "")
        opcodes = set(self._key_opcodes)
        if difference.mismatch is Mismatch.ATTRIBUTES:
            opcodes |= {"CN_MODIFY_OBJECT", _SHARE_OPCODE}
        elif owner and owner not in self._manifest.listed_by:  # it is listed only while it is shared
            opcodes.add(_SHARE_OPCODE)
        return self._events_of(handle_of(difference.reference), opcodes) + self._events_of(owner, self._user_opcodes)

    def _blame_by_time(self, events: Sequence[AuditEntry]) -> Blame:
        """Judge the events that could explain a difference by their time.

        Returns CHANGE if one lies on the manifest's side of the backup's time: before the backup if the manifest is
        older, and after it if the manifest is newer.

        Returns UNKNOWN if one lies just on the other side. With an older manifest that is any later event in the logs,
        because the backup may still have been running. With a newer manifest it is an event less than a minute before
        the backup, because the clocks can be that far apart (`CLOCK_DIFFERENCE`).

        Returns BACKUP if the events explain nothing, which the callers weigh against other evidence.
        """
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


def _unchanged_identities(entries: Sequence[ManifestEntry], others: Sequence[ManifestEntry]) -> set[tuple[str, str]]:
    """Return the identities of the entries that `others` has without a difference."""
    return set(map(_identity, entries)) - set(map(_identity, differences(entries, others)[0]))


def _log_gap(logs: Mapping[str, Sequence[AuditEntry]], *times_to_cover: datetime) -> str:
    """Return why the logs may lack a change; empty if they look complete.

    The login for a manifest and a backup each leave an entry, so complete logs have one near both `times_to_cover`.
    """
    times = [entry.at for log in logs.values() for entry in log]
    if not all(any(abs(time - required_time) <= CLOCKS_APART for time in times) for required_time in times_to_cover):
        return "the audit logs do not cover that time"
    if any(any(find_missing_entries(log)) for log in logs.values()):
        return "the audit logs lack entries"
    return ""
