"""What restore drills have shown about backups, according to the journal."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from hsmctl.aws.cluster import Backup

RECORD = "backup-drill"
"""The kind of a drill's record in the journal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PastDrill:
    """A drill that passed or failed."""

    cluster_id: str
    backup_id: str
    backup_at: datetime
    at: datetime
    passed: bool
    says: str

    def __str__(self) -> str:
        verdict = "passed" if self.passed else "failed"
        return f"the restore drill of {self.backup_id} {verdict} on {self.at:%Y-%m-%d}: {self.says}"


def past_drills(records: Iterable[Mapping[str, Any]]) -> tuple[PastDrill, ...]:
    """The drills with a verdict, newest first; garbled records are left out."""
    found = []
    for record in (each for each in records if each.get("kind") == RECORD):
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
            found.append(drill)
    return tuple(sorted(found, key=lambda each: each.at)[::-1])


def failure_of(backup: Backup, drills: Sequence[PastDrill]) -> PastDrill | None:
    """The last drill of a backup, or of the one that it is a copy of, if that drill failed."""
    last = next((each for each in drills if each.backup_id in (backup.backup_id, backup.source_backup)), None)
    return None if last is None or last.passed else last


def without_failed(backups: Iterable[Backup], drills: Sequence[PastDrill]) -> tuple[Backup, ...]:
    """The backups that can be recommended."""
    return tuple(each for each in backups if failure_of(each, drills) is None)


def unresolved_failure(cluster_id: str, drills: Sequence[PastDrill]) -> PastDrill | None:
    """A failed drill counts until the same backup or a newer one passes."""
    passed: list[datetime] = []
    for each in (each for each in drills if each.cluster_id == cluster_id):
        if each.passed:
            passed.append(each.backup_at)
        elif all(at < each.backup_at for at in passed):
            return each
    return None


def next_drill(failed: PastDrill, newest: Backup | None) -> str:
    """The command that resolves a failure; `newest` is the cluster's newest READY backup."""
    command = f"hsmctl backup drill {failed.cluster_id}"
    newer = newest and newest.created and newest.created > failed.backup_at
    return command if newer else f"after the next backup: {command}"
