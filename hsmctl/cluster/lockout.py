"""Reads the backups and audit logs of a cluster on which no admin can log in. No login is tried."""

from collections.abc import Mapping, Sequence
from datetime import timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import Command
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.fanout import fan_out
from hsmctl.base.fix import Fix
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.lockout import ONLY_RESTORE, lock_times, removal_fix, restore_fix
from hsmctl.cluster.rules.log_search import LogSearch
from hsmctl.cluster.rules.past_drills import without_failed_backups
from hsmctl.connection import Service
from hsmctl.host.rules.user import HsmUser, Role

_LOG_DAYS = 30


class Lockouts(Service):
    """Finds the way back to an admin."""

    def fix(self, cluster: Cluster, users: Sequence[HsmUser], deadline: float | None = None) -> Fix:
        """Return what remains if these users have no `acting_admin`. What cannot be read in time is called unknown."""
        admins = [user for user in users if user.role == Role.ADMIN]
        if admin := next((admin for admin in admins if admin.locked != "true"), None):
            return removal_fix(cluster, admin.name, lock_times(admin.name, self._logs(cluster, [admin], deadline)))
        until = deadline_for_extras(self.clock, deadline)
        ((_, backups),) = fan_out(["AWS"], lambda _: self._usable_backups(cluster), clock=self.clock, deadline=until)
        if isinstance(backups, Failed):
            says = f"{ONLY_RESTORE}. The backups could not be read ({backups.error})"
            return Fix(says=says, command=Command("backup list", cluster=cluster.cluster_id))
        logs = self._logs(cluster, admins, deadline)
        # A backup can come from any HSM, and needs only one admin who is not locked.
        first_locks = (min(lock_times(admin.name, logs).values(), default=None) for admin in admins)
        return restore_fix(cluster, backups.value, max(filter(None, first_locks), default=None))

    def _usable_backups(self, cluster: Cluster) -> list[Backup]:
        """Return the cluster's own backups, newest first, and then the one that it was restored from."""
        backups = list(self.account.backups(cluster.cluster_id))
        if source := cluster.source_backup_id:
            backups += (backup for backup in self.plane.backups() if source in (backup.backup_id, backup.arn))
        not_failed = without_failed_backups(backups, self.use(Backups).drills())
        return [backup for backup in not_failed if backup.state is BackupState.READY]

    def _logs(
        self, cluster: Cluster, admins: Sequence[HsmUser], deadline: float | None
    ) -> Mapping[str, Sequence[AuditEntry]]:
        """Return by HSM the entries about the admins. A log that is cut short would date the lock too late."""
        log = self.use(AwsAuditLog)
        now = self.clock.now()
        days = max(_LOG_DAYS, cluster.backup_retention_days or 0)  # later tries must not pass for the lock
        since = now - timedelta(days=days)
        search = LogSearch(any_of=tuple(admin.name for admin in admins))

        def read(cluster_id: str) -> Mapping[str, Sequence[AuditEntry]]:
            streams = log.streams(cluster_id, since)
            readings = {stream: log.entries(cluster_id, stream, since, now, search=search) for stream in streams}
            if any(reading.cut_at for reading in readings.values()):
                return {}
            return {stream: reading.entries for stream, reading in readings.items()}

        until = deadline_for_extras(self.clock, deadline)
        ((_, logs),) = fan_out([cluster.cluster_id], read, clock=self.clock, deadline=until)
        return logs.value if isinstance(logs, Ok) else {}
