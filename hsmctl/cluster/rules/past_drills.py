"""Reads the results of earlier restore tests from the journal.

The results let `backup check` report an unresolved failure, and keep other commands from recommending or relying on a
backup that failed. Every `drills` parameter must be sorted newest first, as `past_drills` returns it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from hsmctl.aws.cluster import Backup
from hsmctl.base.command import Command

DRILL_RECORD_KIND = "backup-drill"
"""The kind of a drill's record in the journal."""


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
            )
            drills.append(drill)
    drills.sort(key=lambda drill: drill.at)
    return tuple(reversed(drills))  # of two at the same time, the later record is first


def last_drill_if_failed(backup: Backup, drills: Sequence[PastDrill]) -> PastDrill | None:
    """Return the last drill of a backup, or of the one that it is a copy of, if that drill failed."""
    last = next((drill for drill in drills if drill.backup_id in (backup.backup_id, backup.source_backup)), None)
    if last is None or last.passed:
        return None
    return last


def without_failed_backups(backups: Iterable[Backup], drills: Sequence[PastDrill]) -> tuple[Backup, ...]:
    """Return the backups whose last drill did not fail, including those that were never tested."""
    return tuple(backup for backup in backups if last_drill_if_failed(backup, drills) is None)


def unresolved_failure(cluster_id: str, drills: Sequence[PastDrill]) -> PastDrill | None:
    """Return the cluster's newest failed drill that no later drill has resolved, or None.

    A failure is resolved when the same backup or a newer one passes.
    """
    passed_backup_times: list[datetime] = []
    for drill in drills:
        if drill.cluster_id != cluster_id:
            continue
        if drill.passed:
            passed_backup_times.append(drill.backup_at)
        elif all(backup_at < drill.backup_at for backup_at in passed_backup_times):
            return drill
    return None


def next_drill(failed: PastDrill, newest: Backup | None) -> str:
    """Return advice on the drill that can resolve a failure; `newest` is the newest READY backup."""
    command = Command("backup drill", cluster=failed.cluster_id)
    is_newer = newest and newest.created and newest.created > failed.backup_at
    if is_newer:
        return command
    return "after the next backup: " + command
