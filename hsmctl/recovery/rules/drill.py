"""Decides the verdict of a restore test (drill), and reads past results from the journal.

`drills.py` passes the restored cluster and the manifest to `judge_drill`. Manifest and backup are from different times,
so `Interim` blames each difference on the backup, on a change in between, or on an unknown cause. Hidden keys are those
that no user of the manifest could list; they are only counted.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, Scale
from hsmctl.base.stored_commands import restore_advice, stored_commands
from hsmctl.base.text_format import age, list_names, pluralize, printable, user_names
from hsmctl.cluster.rules.past_drills import DRILL_RECORD_KIND
from hsmctl.recovery.rules.interim import Blame, Interim, InterimEvidence
from hsmctl.recovery.rules.manifest import USER, BackupDifference, Manifest, ManifestEntry, Mismatch, differences

MOST_DIFFERENCES = 1_000
COUNTED_KEYS = "keys"
"""The `kind` of the difference in the number of hidden keys."""


class DrillVerdict(Scale):
    """Whether the backup restored the keys and users, with each verdict's symbol, monitoring level and exit code."""

    PASSED = "passed", Mark.REPORTED
    FAILED = "failed", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    UNKNOWN = "unknown", Mark.UNREADABLE, NagiosState.UNKNOWN, ExitCode.UNKNOWN


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillResult:
    """The result of one drill, as the journal stores it and the commands print it."""

    drill_id: str
    cluster_id: str
    backup_id: str
    backup_at: datetime
    region: str
    temporary_cluster: str
    manifest: str
    """The path of the manifest file."""
    manifest_sha256: str
    at: datetime
    verdict: DrillVerdict = DrillVerdict.UNKNOWN
    says: str = ""
    """The result as a sentence for the operator."""
    fix: str = ""
    differences: tuple[BackupDifference, ...] = ()
    """The first 1,000 differences; `says` counts all of them."""
    notes: tuple[str, ...] = ()
    """Remarks on what the test did not cover, and on differences that are not held against the backup."""

    def __str__(self) -> str:
        return f"restore test of {self.backup_id} {self.verdict}: {self.says}"


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoredContents:
    """What was read of the temporary cluster."""

    users: tuple[ManifestEntry, ...]
    keys: tuple[ManifestEntry, ...] = ()
    unread: Mapping[str, str] = field(default_factory=dict)
    """Why the keys of a crypto user of the manifest could not be read, by user."""
    count: int | None = None
    """CloudWatch's count of all token keys, if it was needed and arrived."""


def judge_drill(
    base: DrillResult, manifest: Manifest, restored: RestoredContents, evidence: InterimEvidence
) -> DrillResult:
    """Return the drill's result. It fails only for what the cluster is known to have had at the backup's time.

    The manifest's users and keys are compared with the restored ones, except keys that only users with an unreadable
    listing can see. The restored hidden keys are CloudWatch's count less the listed keys. If they are fewer than the
    manifest's, that is one more difference.

    A difference that is blamed on the backup fails the drill. Failing that, one of unknown cause makes the verdict
    unknown. A difference due to a change in the cluster only gives a note. For example, the backup is from Monday, a
    key was created on Tuesday, and the manifest is from Wednesday: the key is rightly missing.

    Such users and keys (`absent`) are not counted as restored, and `_judge_without_differences` decides on the rest.

    Args:
        base: The result so far, with the drill's ids and times. Its verdict is UNKNOWN, and stays so unless replaced.
        evidence: The source cluster's logs and current contents; empty if they have not been read.
    """
    wanted_keys = manifest.keys_seen_by({*manifest.listed_by} - restored.unread.keys())
    restored_entries = (*restored.users, *restored.keys)
    all_differences, extra_count = differences((*manifest.users, *wanted_keys), restored_entries)
    interim = Interim(manifest, base.backup_at, restored_entries, evidence)
    by_blame: dict[Blame, list[BackupDifference]] = {blame: [] for blame in Blame}
    for difference in all_differences:
        by_blame[interim.blame(difference)].append(difference)
    if (
        restored.count is not None
        and (restored_hidden := max(0, restored.count - len(restored.keys))) < manifest.hidden_keys
    ):
        says = f"{restored_hidden:,} in the backup, {manifest.hidden_keys:,} in the manifest (from key counts)"
        difference = BackupDifference(mismatch=Mismatch.MISSING, kind=COUNTED_KEYS, name="of other users", says=says)
        by_blame[interim.blame_count(manifest.hidden_keys - restored_hidden)].append(difference)
    # These did not exist when the backup was taken, so it is no fault that such a user cannot log in.
    absent = [change for change in by_blame[Blame.CHANGE] if change.mismatch is not Mismatch.ATTRIBUTES]
    absent_users = {change.name for change in absent if change.kind == USER}
    restored = replace(
        restored, unread={user: why for user, why in restored.unread.items() if user not in absent_users}
    )
    base = replace(
        base,
        notes=(
            *_interim_notes(by_blame, manifest.taken_at, base.backup_at),
            *_coverage_notes(manifest, restored, extra_count),
        ),
    )
    if faults := by_blame[Blame.BACKUP]:
        if manifest.taken_at > base.backup_at:  # an older backup is even further from the manifest
            base = replace(base, fix=_retry_after_next_backup_fix(base))
        return replace(_add_differences(base, faults), verdict=DrillVerdict.FAILED)
    if unclear := by_blame[Blame.UNKNOWN]:
        result = _add_differences(base, unclear)
        why = interim.log_doubt or "the audit logs do not show it"
        says = f"{result.says}; cannot tell whether the cluster was like that when the backup was taken: {why}"
        sign = Command("recovery manifest", cluster=base.cluster_id, options={"--sign": Blank("KEY")})
        return replace(result, says=says, fix=sign + "; " + _retry_after_next_backup_fix(base))
    # Keys have a reference; users and the difference in hidden keys do not.
    key_count = len(wanted_keys) - sum(bool(change.reference) for change in absent)
    return _judge_without_differences(base, manifest, restored, len(manifest.users) - len(absent_users), key_count)


def _add_differences(base: DrillResult, reported: Sequence[BackupDifference]) -> DrillResult:
    says = str(reported[0])
    if len(reported) > 1:
        says += f", and {pluralize(len(reported) - 1, 'more difference')}"
    return replace(base, says=says, differences=tuple(reported[:MOST_DIFFERENCES]))


def _judge_without_differences(
    base: DrillResult, manifest: Manifest, restored: RestoredContents, user_count: int, key_count: int
) -> DrillResult:
    """Return the result when this many of the manifest's users and keys were restored, and nothing is lost.

    The verdict of `base` is unknown, and the first of these cases applies:

    1. Some user's keys could not be read: it stays unknown.

    2. None of the manifest's keys existed at the time of the backup: it stays unknown, since no key was compared. The
    exception is a backup that is not older than the manifest and has no listed key, so that all were deleted in
    between.

    3. No key was compared and the manifest has hidden keys: the count decides.

    4. Otherwise the drill passes. The message says so if only some of the manifest's keys existed, or if the manifest
    does not cover every key of the cluster (`scope.complete` is false).
    """
    if restored.unread:
        users = user_names([*restored.unread])
        fix = f"use the password that {users} had at the time of the backup, and repeat the restore test"
        restored_keys = f" and {pluralize(key_count, 'key')}" if key_count else ""
        return replace(
            base,
            says=f"the users{restored_keys} were restored, but {_describe_unread_keys(restored)}",
            fix=fix,
            notes=(),
        )
    if manifest.keys and not key_count and (restored.keys or manifest.taken_at > base.backup_at):
        says = "the cluster had none of the manifest's keys when the backup was taken, so no key was compared"
        return replace(base, says=says, fix=_retry_after_next_backup_fix(base))
    if manifest.hidden_keys and not key_count:
        return _judge_by_count(base, manifest, restored.count, user_count)
    keys = manifest.scope.keys
    if key_count < len(manifest.keys):
        keys = f"{key_count:,} of the manifest's {pluralize(len(manifest.keys), 'key')}; the rest did not exist then"
    elif not manifest.scope.complete:
        keys = f"the {pluralize(key_count, 'key')} of {user_names(manifest.listed_by)}"
    return replace(
        base, verdict=DrillVerdict.PASSED, says=f"restored {pluralize(user_count, 'user')} and {keys}", fix=""
    )


def _judge_by_count(base: DrillResult, manifest: Manifest, count: int | None, user_count: int) -> DrillResult:
    """Return the result for a cluster of which no key can be listed, such as one that serves only KMS."""
    users = f"restored {pluralize(user_count, 'user')}"
    if count is None:
        fix = "make sure that cloudwatch:GetMetricData is allowed, and repeat the restore test"
        return replace(base, says=f"{users}, but no key was listed or counted", fix=fix)
    if count == 0:
        return replace(
            base, says=f"{users}, but the cluster had no key at that time", fix=_retry_after_next_backup_fix(base)
        )
    total = len(manifest.keys) + manifest.hidden_keys
    says = f"{users}; keys were only counted: {count:,} in the backup, {total:,} in the manifest"
    return replace(base, verdict=DrillVerdict.PASSED, says=says, fix="")


def _retry_after_next_backup_fix(result: DrillResult) -> str:
    return "after the next backup: " + Command("backup drill", cluster=result.cluster_id)


def _coverage_notes(manifest: Manifest, restored: RestoredContents, extra_count: int) -> Iterator[str]:
    """Yield notes on what the comparison did not cover.

    Args:
        extra_count: The number of restored keys and users that the manifest does not have.
    """
    if restored.unread:
        yield _describe_unread_keys(restored)
        return
    scope = manifest.scope
    if not scope.complete:
        treatment = "not compared: CloudWatch had no count" if restored.count is None else "compared by count only"
        yield f"Covers {scope.keys}. {scope.uncovered_sentence(treatment)}"
    if without_fingerprint := sum(not key.fingerprint for key in manifest.keys):
        yield (
            f"{pluralize(without_fingerprint, 'key')} without a check value: compared only by reference and attributes"
        )
    if extra_count:
        yield f"keys and users in the backup that the manifest does not have: {extra_count:,}"


def _describe_unread_keys(restored: RestoredContents) -> str:
    return "; ".join(f"the keys of {user} could not be read: {why}" for user, why in restored.unread.items())


def _interim_notes(
    by_blame: Mapping[Blame, Sequence[BackupDifference]], manifest_at: datetime, backup_at: datetime
) -> Iterator[str]:
    """Yield notes that name the differences that are not held against the backup."""
    if not any(by_blame.values()):
        return
    if manifest_at > backup_at:
        yield f"the manifest is {age(manifest_at, backup_at)} newer than the backup"
    else:
        yield f"the manifest is {age(backup_at, manifest_at)} older than the backup"
    for blame, says in ((Blame.CHANGE, "created, changed or deleted"), (Blame.UNKNOWN, "may have changed")):
        if names := [printable(f"{difference.kind} {difference.name}") for difference in by_blame[blame]]:
            yield f"{says} in between: {list_names(names)}"


def drill_results(records: Iterable[Mapping[str, Any]]) -> dict[str, DrillResult]:
    """Return the results in the journal by the id of their drill; garbled records are left out."""
    results = {}
    for record in records:
        if record.get("kind") == DRILL_RECORD_KIND:
            with suppress(KeyError, TypeError, ValueError):
                results[record["result"]["drill_id"]] = _parse_result(restore_advice(record)["result"])
    return results


def _parse_result(fields: Mapping[str, Any]) -> DrillResult:
    stored_differences = (
        BackupDifference(**raw_difference | {"mismatch": Mismatch(raw_difference["mismatch"])})
        for raw_difference in fields["differences"]
    )
    converted: dict[str, Any] = {name: datetime.fromisoformat(fields[name]) for name in ("at", "backup_at")}
    converted |= {
        "verdict": DrillVerdict(fields["verdict"]),
        "differences": tuple(stored_differences),
        "notes": tuple(fields["notes"]),
    }
    converted["fix"] = stored_commands(fields.get("fix", ""))
    return DrillResult(**{**fields, **converted})


def origin(backup: Backup) -> str:
    """Return the id of the cluster whose keys a backup, or a copy of a backup, holds."""
    return backup.cluster_id or backup.source_cluster


def ready_backups(backups: Iterable[Backup], cluster_id: str) -> list[Backup]:
    """Return the READY backups of a cluster, and copies of them, newest first."""
    ready = (backup for backup in backups if backup.state is BackupState.READY and origin(backup) == cluster_id)
    return sorted(ready, key=lambda backup: str(backup.created), reverse=True)
