"""Tells the operator, in the plan of `key delete`, whether a backup could restore the keys.

Only a backup that is newer than a key contains it. CloudHSM stores no creation date, so the latest READY backup is
compared with each key's *origin*: the time at which hsmctl created, imported or first saw it.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.text_format import join_first_names
from hsmctl.key.rules.key_age import KeyOrigin, KeyOrigins
from hsmctl.token.rules.key import Key, ObjectClass

_MOST_NAMED = 5


def backup_warnings(
    backups: Iterable[Backup], retention_days: int | None, keys: Sequence[Key], origins: KeyOrigins
) -> Iterator[str]:
    """Yield warnings that say which keys the latest READY backup lacks or may lack, and when it expires.

    Args:
        retention_days: How long the cluster keeps its backups.
        origins: When each key was created, imported or first seen.
    """
    ready_by_time = {
        backup.created: backup for backup in backups if backup.state is BackupState.READY and backup.created
    }
    if not ready_by_time:
        yield "the key cannot be restored: there is no READY backup (those that failed a restore test are not counted)"
        return
    backup_time = max(ready_by_time)
    backup = ready_by_time[backup_time]
    name = f"{backup.backup_id} of {backup_time:%Y-%m-%d %H:%M} UTC"
    in_backup = [(key, _is_in_backup(_origin(key, origins), backup_time)) for key in keys]
    newer_keys = [key for key, is_in_backup in in_backup if is_in_backup is False]
    # The halves of a pair have one name, and a plan says one thing about it.
    newer_names = {str(key.identity) for key in newer_keys}
    other_keys = [(key, is_in_backup) for key, is_in_backup in in_backup if str(key.identity) not in newer_names]
    keys_of_unknown_age = [key for key, is_in_backup in other_keys if is_in_backup is None]
    if newer_keys:
        key_names = _key_names_text(newer_keys)
        yield f"no backup contains {key_names}: the latest, {name}, predates it. AWS takes a backup every 24 hours"
    if other_keys:
        doubt = ""
        if keys_of_unknown_age:
            doubt = f" It may predate {_key_names_text(keys_of_unknown_age)}, whose age is unknown."
        expiry = _expiry_text(backup, backup_time, retention_days)
        yield f"latest backup: {name}, which {expiry}.{doubt} To restore a key, see hsmctl help recovery"


def _origin(key: Key, origins: KeyOrigins) -> KeyOrigin | None:
    """Return a key's origin. The journal records a generated pair under the identity of its private key."""
    if key.identity.object_class is ObjectClass.PUBLIC:
        pair = origins.get(key.identity._replace(object_class=ObjectClass.PRIVATE))
        if pair and pair.made:
            return pair
    return origins.get(key.identity)


def _is_in_backup(origin: KeyOrigin | None, backup_time: datetime) -> bool | None:
    """Return whether a key of this origin existed when the backup was taken; None if that is unknown."""
    if origin is None:
        return None
    if origin.at < backup_time:
        return True
    if origin.made or origin.imported:
        return False
    return None  # first seen after the backup, but it may be older


def _expiry_text(backup: Backup, backup_time: datetime, retention_days: int | None) -> str:
    if backup.never_expires:
        return "does not expire"
    if retention_days:
        return f"expires on {backup_time + timedelta(days=retention_days):%Y-%m-%d}"
    return "is kept until someone deletes it"


def _key_names_text(keys: Sequence[Key]) -> str:
    names = list(dict.fromkeys(str(key.identity) for key in keys))
    return join_first_names(names, _MOST_NAMED)
