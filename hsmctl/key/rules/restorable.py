"""Whether a backup can restore keys after their deletion: only one that is newer than the key can."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.key.rules.key_age import KeyOrigin, KeyOrigins
from hsmctl.token.rules.key import Key, ObjectClass

_NAMED = 5


def backup_warnings(
    backups: Iterable[Backup], retention_days: int | None, keys: Sequence[Key], origins: KeyOrigins
) -> Iterator[str]:
    """What the plan of a deletion says about the latest backup."""
    ready = {backup.created: backup for backup in backups if backup.state is BackupState.READY and backup.created}
    if not ready:
        yield "the key cannot be restored: there is no READY backup (those that failed a restore test are not counted)"
        return
    backup_time = max(ready)
    name = f"{ready[backup_time].backup_id} of {backup_time:%Y-%m-%d %H:%M} UTC"
    in_backup = [(key, _is_in_backup(_origin(key, origins), backup_time)) for key in keys]
    newer = [key for key, answer in in_backup if answer is False]
    # The halves of a pair have one name, and a plan says one thing about it.
    newer_names = {str(key.identity) for key in newer}
    others = [(key, answer) for key, answer in in_backup if str(key.identity) not in newer_names]
    unknown = [key for key, answer in others if answer is None]
    if newer:
        yield f"no backup contains {_names(newer)}: the latest, {name}, predates it. AWS takes a backup every 24 hours"
    if others:
        doubt = f" It may predate {_names(unknown)}, whose age is unknown." if unknown else ""
        expiry = _expiry(ready[backup_time], backup_time, retention_days)
        yield (
            f"latest backup: {name}, which {expiry}.{doubt} To restore a key,"
            " create a cluster from the backup (CreateCluster --source-backup-id)"
            " and copy the key back with key replicate"
        )


def _origin(key: Key, origins: KeyOrigins) -> KeyOrigin | None:
    """The journal has a key pair under the name of its private key."""
    if key.identity.object_class is ObjectClass.PUBLIC:
        pair = origins.get(key.identity._replace(object_class=ObjectClass.PRIVATE))
        if pair and pair.made:
            return pair
    return origins.get(key.identity)


def _is_in_backup(origin: KeyOrigin | None, backup_time: datetime) -> bool | None:
    if origin is None:
        return None
    if origin.at < backup_time:
        return True
    if origin.made or origin.imported:
        return False
    return None  # first seen after the backup, but it may be older


def _expiry(backup: Backup, backup_time: datetime, retention_days: int | None) -> str:
    if backup.never_expires:
        return "does not expire"
    if retention_days:
        return f"expires on {backup_time + timedelta(days=retention_days):%Y-%m-%d}"
    return "is kept until someone deletes it"


def _names(keys: Sequence[Key]) -> str:
    names = list(dict.fromkeys(str(key.identity) for key in keys))
    first_names = ", ".join(names[:_NAMED])
    if len(names) > _NAMED:
        return f"{first_names} and {len(names) - _NAMED:,} more"
    return first_names
