"""Reads the results of earlier restore tests from the journal, and decides which failures still count.

Only a passed test of the same thing ends a failure. So a failed test records its `faults`, and a test that passes
records which of the earlier failures it has `rechecked`. Both fields stand beside `result`, because 0.8.0 drops a
record whose result has an unknown field. A failure without `faults`, which 0.8.0 or an earlier release has recorded,
ends with any pass of that backup or a newer one.

Every `drills` parameter must be sorted newest first, as `past_drills` returns it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from itertools import takewhile
from typing import Any

from hsmctl.aws.cluster import Backup
from hsmctl.base.command import Blank, Command
from hsmctl.base.text_format import user_names
from hsmctl.base.typed_json import JsonMismatch, read_member

DRILL_RECORD_KIND = "backup-drill"
"""The kind of a drill's record in the journal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillFaults:
    """What a failed drill found wrong in a backup. With only its defaults, AWS could not restore an HSM."""

    manifest_at: datetime | None = None
    """When the manifest was taken with which the backup was compared."""
    entries: Mapping[str, str] = field(default_factory=dict)
    """The digest of the manifest's entry for each key and user that was missing or differed, by its id."""
    has_more_entries: bool = False
    """Whether there were too many to record them all."""
    owners: tuple[str, ...] = ()
    """The crypto users whose keys are among them."""
    lacks_counted_keys: bool = False
    """Whether the backup had too few of the keys that nobody could list."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillCoverage:
    """What a drill that passed has checked. Keys and users have the ids and digests of `DrillFaults.entries`."""

    backup_at: datetime
    manifest_at: datetime
    restored_digests: frozenset[str]
    """All keys and users that the restored cluster listed, whether or not the manifest has them."""
    matched_ids: frozenset[str]
    """The manifest's keys and users that were restored unchanged."""
    untested_ids: frozenset[str]
    """Those that were created or changed after the backup, and so could not be compared."""
    unlisted_users: frozenset[str]
    """The crypto users who may have keys that the manifest does not list."""
    has_count: bool
    """Whether the number of those keys was compared."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PastDrill:
    """A drill that passed or failed.

    `backup_at` is when the backup was made, `at` is when the drill ran, and `says` is its result as a sentence.
    """

    cluster_id: str
    backup_id: str
    backup_at: datetime
    at: datetime
    passed: bool
    says: str
    drill_id: str = ""
    region: str = ""
    manifest: str = ""
    """The path of the manifest on the machine that ran the drill."""
    manifest_sha256: str = ""
    can_be_repeated: bool = False
    """Of an unresolved failure: whether this machine has that very file, and no other backup has failed with it."""
    faults: DrillFaults | None = None
    """None if the drill passed, or if an earlier release has recorded it."""
    rechecked: frozenset[str] = frozenset()
    """The ids of the failed drills whose faults this one has checked."""

    def __str__(self) -> str:
        verdict = "passed" if self.passed else "failed"
        return f"the restore test of {self.backup_id} {verdict} on {self.at:%Y-%m-%d}: {self.says}"


def past_drills(records: Iterable[Mapping[str, Any]]) -> tuple[PastDrill, ...]:
    """Return the drills that passed or failed, newest first; malformed records are left out."""
    drills = []
    for record in records:
        if record.get("kind") != DRILL_RECORD_KIND:
            continue
        with suppress(KeyError, TypeError, ValueError):
            result = record["result"]
            drill = PastDrill(
                cluster_id=str(result["cluster_id"]),
                backup_id=str(result["backup_id"]),
                backup_at=datetime.fromisoformat(result["backup_at"]),
                at=datetime.fromisoformat(result["at"]),
                passed={"passed": True, "failed": False}[result["verdict"]],
                says=str(result["says"]),
                drill_id=str(result.get("drill_id", "")),
                region=str(result.get("region", "")),
                manifest=str(result.get("manifest", "")),
                manifest_sha256=str(result.get("manifest_sha256", "")),
                faults=_read_faults(record),
                rechecked=frozenset(record.get("rechecked", ())),
            )
            drills.append(drill)
    drills.sort(key=lambda drill: drill.at)
    return tuple(reversed(drills))  # of two at the same time, the later record is first


def _read_faults(record: Mapping[str, Any]) -> DrillFaults | None:
    """Return a record's faults; None if it has none that can be read, so that the failure itself is still reported."""
    try:
        return read_member(dict(record), "faults", DrillFaults)
    except JsonMismatch:
        return None


def rechecked_failures(cluster_id: str, coverage: DrillCoverage, drills: Sequence[PastDrill]) -> list[str]:
    """Return the ids of the cluster's failed drills of which a drill that passed has checked every fault."""
    return [
        failed.drill_id
        for failed in drills
        if failed.cluster_id == cluster_id
        and failed.faults is not None
        and _has_checked(coverage, failed.faults, failed.backup_at)
    ]


def _has_checked(coverage: DrillCoverage, faults: DrillFaults, failed_backup_at: datetime) -> bool:
    """Return whether a drill that passed has checked all these faults.

    A key or user that was restored just as the failed drill expected it is checked, whatever the manifest. All else
    needs the failed drill's manifest or a newer one: an older one may lack the key, or expect its earlier attributes.
    The key must then match that manifest, or be gone from its owner's keys.

    Counted keys have no names, so the deletion of one hides the loss of another. A newer manifest's count therefore
    proves nothing about the same backup.
    """
    if faults.manifest_at is None:
        return True
    unseen_ids = {entry_id for entry_id, digest in faults.entries.items() if digest not in coverage.restored_digests}
    if coverage.manifest_at < faults.manifest_at:
        return not (unseen_ids or faults.has_more_entries or faults.lacks_counted_keys)
    unmatched_ids = unseen_ids - coverage.matched_ids
    if not unmatched_ids.isdisjoint(coverage.untested_ids):
        return False
    if (unmatched_ids or faults.has_more_entries) and not coverage.unlisted_users.isdisjoint(faults.owners):
        return False
    if faults.lacks_counted_keys and coverage.unlisted_users:
        is_comparable = coverage.manifest_at == faults.manifest_at or coverage.backup_at > failed_backup_at
        return coverage.has_count and is_comparable
    return True


def _failures(drills: Sequence[PastDrill]) -> Iterator[tuple[PastDrill, list[PastDrill]]]:
    """Yield each failed drill, newest first, with the later ones of its cluster that passed and were no weaker."""
    passes: list[PastDrill] = []
    for drill in drills:
        if drill.passed:
            passes.append(drill)
        else:
            yield drill, [passed for passed in passes if _is_no_weaker(passed, drill)]


def _is_no_weaker(passed: PastDrill, failed: PastDrill) -> bool:
    if passed.cluster_id != failed.cluster_id:
        return False
    was_compared = failed.faults is not None and failed.faults.manifest_at is not None
    return not was_compared or failed.drill_id in passed.rechecked


def failure_of_backup(backup: Backup, drills: Sequence[PastDrill]) -> PastDrill | None:
    """Return the newest failed drill that counts against a backup, or None.

    A copy also has the failures of its original. A test of the copy can end those for the copy, but a test of the
    original does not end the copy's own.
    """
    own_and_original = (backup.backup_id, backup.source_backup)
    for failed, passes in _failures(drills):
        clearing_ids = own_and_original if failed.faults is None else (backup.backup_id, failed.backup_id)
        if failed.backup_id in own_and_original and not any(passed.backup_id in clearing_ids for passed in passes):
            return failed
    return None


def without_failed_backups(backups: Iterable[Backup], drills: Sequence[PastDrill]) -> tuple[Backup, ...]:
    """Return the backups against which no failed drill counts, including those that were never tested."""
    return tuple(backup for backup in backups if failure_of_backup(backup, drills) is None)


def unresolved_failure(cluster_id: str, drills: Sequence[PastDrill]) -> PastDrill | None:
    """Return the cluster's newest failed drill that no later drill has resolved, or None.

    A failure is resolved when the same backup or a newer one passes a test that is no weaker, in the same region.
    """
    for failed, passes in _failures(drills):
        is_resolved = any(
            passed.backup_at >= failed.backup_at and (failed.faults is None or passed.region == failed.region)
            for passed in passes
        )
        if failed.cluster_id == cluster_id and not is_resolved:
            return failed
    return None


def has_failed_twice(failed: PastDrill, drills: Sequence[PastDrill]) -> bool:
    """Return whether another backup has failed with the same manifest, so that the cluster may lack the key too."""
    with_manifest = (other for other in drills if other.manifest_sha256 == failed.manifest_sha256)
    since_last_pass = takewhile(lambda other: not other.passed, with_manifest)
    return any(other.backup_at != failed.backup_at for other in since_last_pass)


def next_drill(failed: PastDrill, newest: Backup | None, region: str) -> str:
    """Return the steps that resolve a failure.

    They name the manifest, because the one that a machine would choose may be older, or list fewer users.

    Args:
        newest: The cluster's newest READY backup.
        region: The cluster's region.
    """
    newer_backup = newest if newest and newest.created and newest.created > failed.backup_at else None
    drill = Command("backup drill", cluster=failed.cluster_id)
    before = "" if newer_backup else "after the next backup: "
    if failed.faults is None:
        return before + drill
    if failed.region != region:
        backup_id = newer_backup.backup_id if newer_backup else Blank("BACKUP")
        before += Command("backup copy", backup_id, cluster=None, options={"--to": failed.region}) + ", then "
        drill = drill.with_changes(options={"--region": failed.region, "--subnet": Blank("SUBNET")})
    if failed.can_be_repeated:
        drill = drill.with_changes(options={"--manifest": failed.manifest})
    else:
        file = Blank("FILE")
        sign = Command("recovery manifest", cluster=failed.cluster_id, options={"--sign": Blank("KEY"), "--out": file})
        if failed.faults.entries:
            before += "if the cluster lacks it too, get it back unless you can do without it; "
        if failed.faults.owners:
            before += f"with the password of {user_names(failed.faults.owners)}: "
        before += sign + ", then "
        drill = drill.with_changes(options={"--manifest": file})
    return before + drill
