"""Names the backup that has the keys of a deleted cluster, wherever an operator could take that cluster for gone."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Backup, BackupState, Cluster, NoSuchCluster, existing_clusters
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import RestoredBackup, step_tags
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.connection import Service
from hsmctl.status.deleted_clusters import DeletedClusters

_GROWING_ACTIONS = (ClusterAction.CREATE_HSM, ClusterAction.INITIALIZE, ClusterAction.ACTIVATE)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeletedBackup:
    """A deleted cluster's newest backup."""

    cluster: Cluster
    backup: Backup
    restore: Command
    """The command that restores it, or that prints the steps if it is not READY."""

    @property
    def says(self) -> str:
        """Where the keys are."""
        cluster_id = self.cluster.cluster_id
        title = ClusterNames({cluster_id: self.cluster.name}).full(cluster_id)
        return f"{title} was deleted, and its keys are in {self.backup.backup_id}"


class DeletedBackups(Service):
    """It only adds advice, so what cannot be read counts as no backup."""

    def find(self, names: Iterable[str], *, besides: str = "") -> DeletedBackup | None:
        """Return the newest backup of the deleted clusters with these names or ids; None if they have none.

        Args:
            besides: The id of an existing cluster that has such a name, but not the keys.
        """
        with suppress(HsmctlError):
            listed = [cluster for cluster in self.account.describe_clusters() if cluster.cluster_id != besides]
            candidates = [
                (backup, cluster)
                for cluster in self.use(DeletedClusters).named(names, listed)
                if cluster.cluster_id != besides and not cluster.is_temporary
                for backup in self.account.backups(cluster.cluster_id)
                if backup.state is not BackupState.DELETED
            ]
            if candidates:
                backup, cluster = max(candidates, key=lambda pair: str(pair[0].created))
                return DeletedBackup(cluster=cluster, backup=backup, restore=self._restore_command(cluster, backup))
        return None

    def find_any(self) -> DeletedBackup | None:
        """Return the newest READY backup of any deleted cluster of the context."""
        with suppress(HsmctlError):
            backups = self.account.read_once("backups of the region", self.plane.backups)
            ids = {backup.cluster_id for backup in backups if backup.state is BackupState.READY}
            return self.find(ids.intersection(self.context.clusters or ids))
        return None

    def explain(self, error: NoSuchCluster) -> HsmctlError:
        """Return the error with the backup of the cluster that may be meant, and its restore as the first hint."""
        deleted = self.find([error.name]) if error.name else self.find_any()
        if deleted is None:
            return error
        hint = "to restore it: " + deleted.restore + "; otherwise: " + error.hint
        return NoSuchCluster(error.what, deleted.says, hint)

    def add_namesake_warning(self, plan: Plan) -> Plan:
        """Warn if the plan creates or builds up a cluster without keys that has the name of a deleted one."""
        name = self._empty_cluster_name(plan)
        if name and (deleted := self.find([name], besides=plan.cluster_id or "")):
            warning = f"{deleted.says}; this cluster starts without them. To restore them instead: " + deleted.restore
            return replace(plan, warnings=(warning, *plan.warnings))
        return plan

    def _empty_cluster_name(self, plan: Plan) -> str:
        for step in plan.steps:
            if step.action == ClusterAction.CREATE_CLUSTER:
                return "" if RestoredBackup.of(step.inputs).source_backup else step_tags(step).get("Name", "")
        if plan.cluster_id and any(step.action in _GROWING_ACTIONS for step in plan.steps):
            with suppress(HsmctlError):
                cluster = self.account.cluster(plan.cluster_id)
                if not (has_keys(cluster) or cluster.source_backup_id):
                    return cluster.name
        return ""

    def _restore_command(self, cluster: Cluster, backup: Backup) -> Command:
        if backup.state is not BackupState.READY:
            return Command("status", cluster=cluster.cluster_id)
        name = cluster.name or "restored"
        if any(other.name == name for other in existing_clusters(self.account.describe_clusters())):
            name += "-restored"
        subnets = tuple(cluster.subnets.values()) or (Blank("SUBNET1"), Blank("SUBNET2"))
        options: dict[str, OptionValue] = {"--from-backup": backup.backup_id, "--save": True, "--subnet": subnets}
        return Command("cluster up", name, cluster=None, options=options)
