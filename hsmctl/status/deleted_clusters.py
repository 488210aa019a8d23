"""Finds the deleted clusters that a command or the settings still name.

AWS lists a deleted cluster only for a while. After that its backups show that it has existed, and this machine may
remember its name, subnets and retention. Once a deletion was reported, this machine remembers that too, so that the
alarm does not end when the last backup goes.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from hsmctl.aws.cluster import Backup, Cluster, ClusterState
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.connection import Service
from hsmctl.state.rules.roster import ClusterOutline, Roster


class DeletedClusters(Service):
    """It sends no request while AWS lists an activated cluster for every name."""

    def report(self, names: Iterable[str], listed: Sequence[Cluster]) -> list[Cluster]:
        """Return what `named` does, and remember it for as long as it is asked for."""
        deleted = self.named(names, listed)
        if certain := [cluster for cluster in deleted if self._is_of_this_account(cluster, listed)]:
            self.connection.rosters.add(certain, self.clock.now(), deleted_in=self.account.caller().account)
        return deleted

    def _is_of_this_account(self, cluster: Cluster, listed: Sequence[Cluster]) -> bool:
        """Return whether AWS has shown that. One that stands in for unread backups may exist in another account."""
        if self.connection.rosters.of(cluster).deleted_in == self.account.caller().account:
            return True
        if any(other.cluster_id == cluster.cluster_id for other in listed):
            return True
        return any(backup.cluster_id == cluster.cluster_id for backup in self._read_backups() or ())

    def named(self, names: Iterable[str], listed: Sequence[Cluster]) -> list[Cluster]:
        """Return the newest deleted cluster for each name or id that no existing cluster has; one with backups wins.

        Args:
            listed: What DescribeClusters shows for these names.
        """
        deleted = {}
        for name in names:
            matches = [cluster for cluster in _with_name(name, listed) if not self._is_empty_stranger(cluster)]
            if not all(cluster.state.is_deleted for cluster in matches):
                continue
            with_backups = _with_name(name, self._of_backups(listed))
            backed_up_ids = {cluster.cluster_id for cluster in with_backups}
            restorable = [cluster for cluster in matches if cluster.cluster_id in backed_up_ids] or with_backups
            if candidates := restorable or matches or _with_name(name, self._reported_earlier()):
                newest = max(candidates, key=lambda cluster: str(cluster.created))
                deleted[newest.cluster_id] = newest
        return list(deleted.values())

    def _is_empty_stranger(self, cluster: Cluster) -> bool:
        """Return whether another tool has created it, without keys. Terraform replaces a cluster in that way."""
        if has_keys(cluster) or cluster.source_backup_id:
            return False
        with suppress(HsmctlError):  # `status` reports a journal that cannot be read
            operations = self.connection.operations.current()
            plans = (operation.plan for operation in operations if operation.target == cluster.cluster_id)
            return all(step.action != ClusterAction.CREATE_CLUSTER for plan in plans for step in plan.steps)
        return True

    def _of_backups(self, listed: Sequence[Cluster]) -> Iterator[Cluster]:
        """Yield the cluster of each backup that was taken in this region, newest first, unless it exists.

        While the backups cannot be read, the remembered clusters stand in, so that no alarm ends for that reason.
        """
        existing_ids = {cluster.cluster_id for cluster in listed if not cluster.state.is_deleted}
        with suppress(HsmctlError):  # the name then matches nothing, and the other clusters are still checked
            rosters = self.connection.rosters.of_region(self.plane.region)
            backups = self._read_backups()
            names = [(cluster_id, "") for cluster_id in rosters]
            if backups is not None:
                names = [(backup.cluster_id, backup.tags.get("Name", "")) for backup in backups]
            for cluster_id, name in names:
                if cluster_id in existing_ids:
                    continue
                outline = rosters.get(cluster_id, Roster()).outline or ClusterOutline(name=name)
                yield self._stand_in(cluster_id, outline)

    def _reported_earlier(self) -> Iterator[Cluster]:
        for cluster_id, roster in self.connection.rosters.of_region(self.plane.region).items():
            if roster.outline and roster.deleted_in and roster.deleted_in == self.account.caller().account:
                yield self._stand_in(cluster_id, roster.outline)

    def _stand_in(self, cluster_id: str, outline: ClusterOutline) -> Cluster:
        return Cluster(
            cluster_id=cluster_id,
            state=ClusterState.DELETED,
            region=self.plane.region,
            tags={"Name": outline.name},
            subnets=outline.subnets,
            backup_retention_days=outline.retention_days,
        )

    def _read_backups(self) -> list[Backup] | None:
        """Return the backups that were taken in this region, newest first; None if they cannot be read."""
        read = partial(self.account.read_once, "backups of the region", self.plane.backups)
        try:
            backups = run_within(read, "CloudHSM", clock=self.clock, deadline=deadline_for_extras(self.clock))
        except HsmctlError:
            return None
        taken_here = (backup for backup in backups if not backup.source_region)
        return sorted(taken_here, key=lambda backup: str(backup.created), reverse=True)


def _with_name(name: str, clusters: Iterable[Cluster]) -> list[Cluster]:
    return [cluster for cluster in clusters if name in (cluster.cluster_id, cluster.name)]
