"""Decides which restored clusters still need the backup that they were created from, and when a backup expires."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import Command
from hsmctl.base.text_format import instant
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.safety_checks import newest_ready


@dataclass(frozen=True, slots=True)
class SourceBackups:
    """All clusters and backups of a region."""

    clusters: Sequence[Cluster]
    backups: Sequence[Backup]

    def dependents(self, backup: Backup) -> list[Cluster]:
        """Return the clusters that were restored from the backup, and have no READY backup of their own."""
        return [
            cluster
            for cluster in self.clusters
            if (cluster.source_backup_id or "").rpartition("/")[2] == backup.backup_id
            and not cluster.state.is_deleted
            and newest_ready(self.backups, cluster.cluster_id) is None
        ]

    def refusals(self, backup: Backup) -> Iterator[Precondition]:
        """Yield a failed check for each cluster whose keys are only in the backup."""
        for cluster in self.dependents(backup):
            if not cluster.active_hsms:
                yield Precondition(
                    what=f"no restored cluster needs {backup.backup_id}",
                    problem=f"{backup.backup_id} would be deleted",
                    holds=False,
                    why=f"{cluster.cluster_id} was restored from it, and has no ACTIVE HSM yet",
                    fix=f"keep the backup until {cluster.cluster_id} has an ACTIVE HSM, or is deleted",
                )

    def warnings(self, backup: Backup) -> Iterator[str]:
        """Name each cluster that would be left without a backup."""
        for cluster in self.dependents(backup):
            yield f"{cluster.cluster_id} was restored from {backup.backup_id}, and has no backup of its own yet"

    def newer_backup_warnings(self, backup: Backup) -> Iterator[str]:
        """Name the newest READY backup of the same cluster, or copy of one, if it is newer than this one."""
        origin = backup.source_cluster or backup.cluster_id
        dates = {
            other.backup_id: other.created
            for other in self.backups
            if other.state is BackupState.READY and other.created and origin in (other.source_cluster, other.cluster_id)
        }
        newest_id = max(dates, key=dates.__getitem__, default="")
        if origin and newest_id and backup.created and dates[newest_id] > backup.created:
            yield f"there is a newer backup: {newest_id} of {instant(dates[newest_id])}"

    def expiry(self, backup: Backup, days: int | None = None) -> datetime | None:
        """Return when the retention policy deletes a backup that is not retained; None if never, or unknown.

        Args:
            days: A retention in place of the cluster's.
        """
        retentions = {cluster.cluster_id: cluster.backup_retention_days for cluster in self.clusters}
        days = days or retentions.get(backup.cluster_id)
        if not (self._can_expire(backup) and days and backup.created):
            return None
        return backup.created + timedelta(days=days)

    def expiry_refusals(self, backup: Backup, now: datetime, days: int | None = None) -> Iterator[Precondition]:
        """Yield the `refusals` of a backup that the retention policy would delete at once."""
        expiry = self.expiry(backup, days)
        if expiry and expiry <= now:
            yield from self.refusals(backup)

    def expiry_warnings(self, backup: Backup, now: datetime) -> Iterator[str]:
        """Warn if the retention policy deletes the backup within a week, or may do so."""
        expiry = self.expiry(backup)
        is_listed = any(cluster.cluster_id == backup.cluster_id for cluster in self.clusters)
        if self._can_expire(backup) and not (is_listed or backup.source_region):
            says = f"{backup.backup_id} may expire at once: the retention of {backup.cluster_id} cannot be read"
        elif expiry is None or expiry - now > timedelta(days=7):
            return
        elif expiry > now:
            says = f"{backup.backup_id} expires on {expiry:%Y-%m-%d}"
        else:
            says = f"the retention of {backup.backup_id} expired on {expiry:%Y-%m-%d}, so AWS will delete it"
        yield f"{says}; to keep it: " + Command("backup retain", backup.backup_id, cluster=None)

    def _can_expire(self, backup: Backup) -> bool:
        """AWS keeps a cluster's last backup, and copies from other regions (user guide, manage-backup-retention)."""
        newest = newest_ready(self.backups, backup.cluster_id) if backup.cluster_id else None
        return backup.state is BackupState.READY and newest is not None and newest.backup_id != backup.backup_id
