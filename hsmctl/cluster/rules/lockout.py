"""Says what remains when no admin can log in. Only an admin can unlock a user, and AWS cannot reset one."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.command import Blank, Command
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import instant, join_first_names
from hsmctl.cluster.rules.audit_log import SUCCESS, AuditEntry

LOGINS_UNTIL_LOCK = 5
"""Failed logins that lock a user (user guide, cloudhsm_cli-login)."""
ONLY_RESTORE = "no admin can log in, and only the restore of a backup from before the lock brings one back"
_MOST_NAMED = 3


def lock_times(name: str, logs: Mapping[str, Sequence[AuditEntry]]) -> Mapping[str, datetime]:
    """Return, by HSM, the time of the failed login that locked the user, unless a login or new password followed."""
    locks = {}
    for hsm_id, log in logs.items():
        failures: list[datetime] = []
        for entry in sorted(log, key=lambda logged: logged.sequence):
            if entry.user.lower() == name and entry.opcode in ("CN_LOGIN", "CN_CHANGE_PSWD"):
                if entry.code == SUCCESS:
                    failures = []
                elif len(failures) < LOGINS_UNTIL_LOCK:
                    failures.append(entry.at)
        if len(failures) == LOGINS_UNTIL_LOCK:
            locks[hsm_id] = failures[-1]
    return locks


def removal_fix(cluster: Cluster, admin: str, locking_ids: Collection[str]) -> Fix:
    """Say how to get back an admin whom some HSMs still accept; `locking_ids` have logged its lock."""
    says = (
        f"no admin can log in on every HSM. Remove the HSMs on which {admin} is locked or missing, and only then add "
        "new ones, which could copy the fault"
    )
    hsm_ids = [hsm.hsm_id for hsm in cluster.hsms if hsm.hsm_id in locking_ids]
    if 0 < len(hsm_ids) < len(cluster.hsms):
        if len(cluster.hsms) - len(hsm_ids) == 1:
            says += ". Applications stop while one HSM is left, so the plan will ask for overrides; add no HSM first"
        return Fix(says=says, command=Command("hsm remove", *hsm_ids, cluster=cluster.cluster_id))
    says += ". Do not guess which they are: ask AWS Support unless the audit log shows it"
    return Fix(says=says, command=Command("timeline", cluster=cluster.cluster_id))


def restore_fix(cluster: Cluster, backups: Sequence[Backup], locked_at: datetime | None) -> Fix:
    """Name the backups that may have an admin who is not locked, and say how to keep and restore one.

    Args:
        backups: The cluster's usable backups, newest first.
        locked_at: When the last admin was locked; None if that is unknown.
    """
    if locked_at:
        backups = [backup for backup in backups if backup.created and backup.created < locked_at]
    if not backups:
        return Fix(
            says=f"{ONLY_RESTORE}. {cluster.region} has no such backup of this cluster. Keep the cluster, whose crypto "
            "users still work, and look for a deleted backup or a copy in another region, or ask AWS Support"
        )
    names = join_first_names([_with_expiry(backup, cluster) for backup in backups], _MOST_NAMED)
    says = f"The time of the lock is unknown, so these may be too new: {names}"
    backup_id: str = Blank("BACKUP")
    if locked_at:
        says = f"These are from before {instant(locked_at)}: {names}"
        backup_id = backups[0].backup_id
    command: str = Command("cluster up", Blank("NAME"), cluster=None, options={"--from-backup": backup_id})
    if not (locked_at and backups[0].never_expires):
        command = Command("backup retain", backup_id, cluster=None) + ", then " + command
    return Fix(says=f"{ONLY_RESTORE}. {says}. Keep this cluster, because a backup lacks newer keys", command=command)


def _with_expiry(backup: Backup, cluster: Cluster) -> str:
    """The newest backup expires too, because AWS goes on taking backups."""
    if backup.never_expires:
        return f"{backup.backup_id} (never expires)"
    if not (backup.created and cluster.backup_retention_days and backup.cluster_id == cluster.cluster_id):
        return f"{backup.backup_id} (expiry unknown)"
    return f"{backup.backup_id} (expires {backup.created + timedelta(days=cluster.backup_retention_days):%Y-%m-%d})"
