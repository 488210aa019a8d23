"""Describes what a restore test has found wrong or has checked, so that `past_drills.py` can compare two tests."""

import json
from hashlib import sha256

from hsmctl.cluster.rules.past_drills import DrillCoverage, DrillFaults
from hsmctl.recovery.rules.drill import COUNTED_KEYS, MOST_DIFFERENCES, DrillResult, RestoredContents
from hsmctl.recovery.rules.manifest import USER, BackupDifference, Manifest, ManifestEntry, differences

_DIGEST_LENGTH = 16


def drill_faults(failed: DrillResult, manifest: Manifest) -> DrillFaults:
    """Return what a drill has found wrong by comparing the backup with this manifest."""
    faulty_ids = set(map(_entry_id, failed.differences))
    faulty_entries = [entry for entry in (*manifest.users, *manifest.keys) if _entry_id(entry) in faulty_ids]
    has_more_entries = len(failed.differences) >= MOST_DIFFERENCES
    keys = manifest.keys if has_more_entries else [entry for entry in faulty_entries if entry.kind != USER]
    owners = {owner for key in keys for owner in key.attributes.get("owners", "").lower().split() or manifest.listed_by}
    has_count_difference = any(difference.kind == COUNTED_KEYS for difference in failed.differences)
    return DrillFaults(
        manifest_at=manifest.taken_at,
        entries={_entry_id(entry): _digest(entry) for entry in faulty_entries},
        has_more_entries=has_more_entries,
        owners=tuple(sorted(owners)),
        lacks_counted_keys=has_count_difference or (has_more_entries and manifest.hidden_keys > 0),
    )


def drill_coverage(passed: DrillResult, manifest: Manifest, restored: RestoredContents) -> DrillCoverage:
    """Return what a drill has checked.

    It has passed, so every difference is a change between manifest and backup. If the manifest is the older, the backup
    rightly has that change, such as a logged deletion. If it is the newer, it cannot tell what the backup should have.
    """
    wanted_entries = (*manifest.users, *manifest.keys)
    restored_entries = (*restored.users, *restored.keys)
    changes, _ = differences(wanted_entries, restored_entries)
    changed_ids = frozenset(map(_entry_id, changes))
    unlisted_users = () if manifest.has_all_keys else manifest.scope.unlisted_users
    return DrillCoverage(
        backup_at=passed.backup_at,
        manifest_at=manifest.taken_at,
        restored_digests=frozenset(map(_digest, restored_entries)),
        matched_ids=frozenset(map(_entry_id, wanted_entries)) - changed_ids,
        untested_ids=changed_ids if manifest.taken_at > passed.backup_at else frozenset(),
        unlisted_users=frozenset(user.lower() for user in unlisted_users),
        has_count=restored.count is not None,
    )


def _entry_id(entry: ManifestEntry | BackupDifference) -> str:
    return entry.reference or f"{entry.kind} {entry.name}"


def _digest(entry: ManifestEntry) -> str:
    compared = (entry.kind, entry.name, entry.reference, entry.fingerprint, sorted(entry.attributes.items()))
    return sha256(json.dumps(compared).encode()).hexdigest()[:_DIGEST_LENGTH]
