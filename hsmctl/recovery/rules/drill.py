"""The result of a drill, and how it follows from a manifest and a restored cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Level, Scale
from hsmctl.base.stored_commands import restore_advice, stored_commands
from hsmctl.base.text_format import age, counted, user_names
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.cluster.rules.past_drills import RECORD
from hsmctl.recovery.rules.manifest import BackupDifference, Manifest, ManifestEntry, Mismatch, differences

_MOST_DIFFERENCES = 1_000


class DrillVerdict(Scale):
    """Whether keys and users came back."""

    PASSED = "passed", Mark.REPORTED
    FAILED = "failed", Mark.BAD, Level.CRITICAL, ExitCode.NO
    UNKNOWN = "unknown", Mark.UNREADABLE, Level.UNKNOWN, ExitCode.UNKNOWN


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillResult:
    """What one drill found."""

    drill_id: str
    cluster_id: str
    backup_id: str
    backup_at: datetime
    region: str
    temporary_cluster: str
    manifest: str
    manifest_sha256: str
    at: datetime
    verdict: DrillVerdict = DrillVerdict.UNKNOWN
    says: str = ""
    fix: str = ""
    differences: tuple[BackupDifference, ...] = ()
    """The first 1,000; `says` counts all."""
    notes: tuple[str, ...] = ()
    """What limits the result."""

    def __str__(self) -> str:
        return f"restore test of {self.backup_id} {self.verdict}: {self.says}"


class DrillNotPassed(OperationFailed):
    """Ends a drill that has removed what it created, so that every front end reports the bad result."""

    def __init__(self, result: DrillResult) -> None:
        super().__init__(str(result), hint=result.fix)
        self.exit_code = result.verdict.exit_code


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoredContents:
    """What was read of the temporary cluster."""

    users: tuple[ManifestEntry, ...]
    keys: tuple[ManifestEntry, ...] = ()
    unread: Mapping[str, str] = field(default_factory=dict)
    """Why the keys of a crypto user of the manifest could not be read, by user."""
    count: int | None = None
    """CloudWatch's count of all token keys, if it was needed and arrived."""


def judged(base: DrillResult, manifest: Manifest, restored: RestoredContents) -> DrillResult:
    """The result with its verdict. A known difference counts more than keys that could not be read."""
    wanted_keys = manifest.keys_seen_by({*manifest.listed_by} - restored.unread.keys())
    found, more = differences((*manifest.users, *wanted_keys), (*restored.users, *restored.keys))
    found = (*found, *_fewer_hidden(manifest, restored))
    notes = tuple(_limits(manifest, restored, more))
    if found:
        says = str(found[0]) + (f", and {counted(len(found) - 1, 'more difference')}" if found[1:] else "")
        notes = (_time_between(manifest.taken_at, base.backup_at), *notes)
        if manifest.taken_at > base.backup_at:
            # An older backup would lack the keys made in between too.
            base = replace(base, fix="after the next backup: " + Command("backup drill", cluster=base.cluster_id))
        return replace(base, verdict=DrillVerdict.FAILED, says=says, differences=found[:_MOST_DIFFERENCES], notes=notes)
    if restored.unread:
        users = user_names([*restored.unread])
        fix = f"use the password that {users} had at the time of the backup, and repeat the restore test"
        restored_keys = f" and {counted(len(wanted_keys), 'key')}" if wanted_keys else ""
        return replace(base, says=f"the users{restored_keys} were restored, but {_unread_keys(restored)}", fix=fix)
    scope = manifest.scope
    keys = (
        scope.keys if scope.complete else f"the {counted(len(manifest.keys), 'key')} of {user_names(scope.listed_by)}"
    )
    says = f"restored {counted(len(manifest.users), 'user')} and {keys}"
    return replace(base, verdict=DrillVerdict.PASSED, says=says, fix="", notes=notes)


def _fewer_hidden(manifest: Manifest, restored: RestoredContents) -> Iterator[BackupDifference]:
    if restored.count is not None and (hidden := max(0, restored.count - len(restored.keys))) < manifest.hidden_keys:
        says = f"{hidden:,} in the backup, {manifest.hidden_keys:,} in the manifest (from key counts)"
        yield BackupDifference(mismatch=Mismatch.MISSING, kind="keys", name="of other users", says=says)


def _limits(manifest: Manifest, restored: RestoredContents, more: int) -> Iterator[str]:
    if restored.unread:
        yield _unread_keys(restored)
        return
    scope = manifest.scope
    if not scope.complete:
        fate = "not compared: CloudWatch had no count" if restored.count is None else "compared by count only"
        yield f"Covers {scope.keys}. {scope.others(fate)}"
    if blind := sum(not key.fingerprint for key in manifest.keys):
        yield f"{counted(blind, 'key')} without a check value: compared only by reference and attributes"
    if more:
        yield f"keys and users in the backup that the manifest does not have: {more:,}"


def _unread_keys(restored: RestoredContents) -> str:
    return "; ".join(f"the keys of {user} could not be read: {why}" for user, why in restored.unread.items())


def _time_between(manifest: datetime, backup: datetime) -> str:
    if manifest > backup:
        return f"the manifest is {age(manifest, backup)} newer than the backup: keys made in between count as missing"
    return f"the manifest is {age(backup, manifest)} older than the backup: keys deleted in between count as missing"


def drill_results(records: Iterable[Mapping[str, Any]]) -> dict[str, DrillResult]:
    """The results in the journal by the id of their drill; garbled records are left out."""
    found = {}
    for record in records:
        if record.get("kind") == RECORD:
            with suppress(KeyError, TypeError, ValueError):
                found[record["result"]["drill_id"]] = _stored(restore_advice(record)["result"])
    return found


def _stored(fields: Mapping[str, Any]) -> DrillResult:
    found = (BackupDifference(**each | {"mismatch": Mismatch(each["mismatch"])}) for each in fields["differences"])
    typed: dict[str, Any] = {name: datetime.fromisoformat(fields[name]) for name in ("at", "backup_at")}
    typed |= {"verdict": DrillVerdict(fields["verdict"]), "differences": tuple(found), "notes": tuple(fields["notes"])}
    typed["fix"] = stored_commands(fields.get("fix", ""))
    return DrillResult(**{**fields, **typed})


def origin(backup: Backup) -> str:
    """The cluster whose keys a backup or a copy of it holds."""
    return backup.cluster_id or backup.source_cluster


def ready_backups(backups: Iterable[Backup], cluster_id: str) -> list[Backup]:
    """The READY backups of a cluster, and copies of them, newest first."""
    ready = (each for each in backups if each.state is BackupState.READY and origin(each) == cluster_id)
    return sorted(ready, key=lambda each: str(each.created), reverse=True)
