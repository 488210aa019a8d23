"""Deletes the temporary cluster of a restore test (drill), with its HSMs and its backups.

These are the last steps of `backup drill`, and the steps of `recovery clean`. Each checks what still exists and deletes
it, so it can be repeated after a crash. It keeps retrying while AWS does not respond or is not ready, because an HSM
that is left behind costs money. A failed safety check is not retried, and ends the step.
"""

from abc import abstractmethod
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from itertools import islice
from typing import override

from hsmctl.aws.cluster import BackupState, Cluster, ClusterState, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, Unreachable, after_change
from hsmctl.base.polling import Wait, poll_until
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.cluster.rules.cluster_steps import DESCRIBE_PERMISSIONS
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.rules.source_backups import SourceBackups
from hsmctl.connection import Service
from hsmctl.recovery.rules.drill import ready_backups
from hsmctl.recovery.rules.drill_steps import DrillInputs
from hsmctl.status.rules.drill_leftovers import TAG, own_backups

_DELETION_TIMEOUT = timedelta(hours=1)
_KEEP_HINT = "to keep it: " + Command(
    "operation abandon", Blank("ID"), cluster=None, options={"--reason": Blank("TEXT")}
)


@dataclass(frozen=True, kw_only=True)
class _Removal(Action[Service]):
    """A step that repeats an attempt until nothing is left, for up to an hour; its progress says what is left."""

    effect = Effect.DESTROY
    impact = Impact.FINAL
    is_repeatable = True

    drill: DrillInputs

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        try_once = partial(self._try_once, self.drill.temporary_id(results))
        waiting = poll_until(
            try_once,
            lambda remaining: not remaining,
            str,
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=_DELETION_TIMEOUT,
        )
        try:
            # After the first attempt something may be deleted, so a later refusal is reported as a partial change.
            yield from islice(waiting, 1)
            with after_change("the deletion has begun"):
                yield from waiting
        except Unreachable as error:
            raise Unreachable(
                f"cannot {self.planned.says}", error.what, "resume the operation; the HSMs are still billed"
            ) from error
        return {}

    @abstractmethod
    def _attempt(self, cluster_id: str) -> str:
        """Delete what can be deleted now, and describe what is left; empty when the step is done."""

    def _try_once(self, cluster_id: str) -> str:
        """Run an attempt. If AWS refuses or does not respond, return the error text, so that it is retried."""
        try:
            return self._attempt(cluster_id)
        except (Unreachable, CloudHsmRefusal) as error:
            return str(error)

    def _delete_hsms(self, cluster: Cluster) -> str:
        """Request the deletion of each HSM that is not being deleted yet; describe those that are not gone, if any."""
        for hsm in existing_hsms(cluster):
            self.service.plane.delete_hsm(cluster.cluster_id, hsm.hsm_id)
        return ", ".join(f"deleting {hsm.hsm_id}" for hsm in cluster.hsms if hsm.state is not HsmState.DELETED)

    def _find_deletable_cluster(self, cluster_id: str) -> Cluster | None:
        """Return the temporary cluster, or None if it is already deleted.

        Raises an error if it lacks this test's tag, has several subnets, or is under a hold that blocks deletions.
        """
        cluster = next(
            (
                candidate
                for candidate in self.service.plane.clusters([cluster_id])
                if candidate.state is not ClusterState.DELETED
            ),
            None,
        )
        if cluster is None or cluster.state is ClusterState.DELETE_IN_PROGRESS:
            return cluster
        if cluster.tags.get(TAG) != self.drill.drill:
            raise Conflict(f"{cluster_id} is not deleted", f"its tag {TAG} is not {self.drill.drill}", _KEEP_HINT)
        if len(cluster.subnets) != 1:
            raise Conflict(
                f"{cluster_id} is not deleted",
                "it has several subnets, so it was not created by a restore test",
                _KEEP_HINT,
            )
        self.service.use(Guards).check_hold(cluster_id).check()
        return cluster


class DeleteTemporaryHsms(_Removal):
    """Deletes whatever HSMs the temporary cluster has."""

    action = ClusterAction.DELETE_HSM
    permissions = ("cloudhsm:DeleteHsm", "ec2:DeleteNetworkInterface", *DESCRIBE_PERMISSIONS)
    usual = timedelta(minutes=5)

    @override
    def _attempt(self, cluster_id: str) -> str:
        cluster = self._find_deletable_cluster(cluster_id)
        if cluster:
            return self._delete_hsms(cluster)
        return ""


class DeleteTemporaryCluster(_Removal):
    """Deletes the temporary cluster."""

    action = ClusterAction.DELETE_CLUSTER
    permissions = ("cloudhsm:DeleteCluster", "ec2:DeleteSecurityGroup")

    @override
    def _attempt(self, cluster_id: str) -> str:
        """Request the cluster's deletion once it has no HSMs; describe what is left until it is gone.

        Any HSM that it still has is deleted first, and the cluster in a later attempt.
        """
        cluster = self._find_deletable_cluster(cluster_id)
        if cluster is None:
            return ""
        # A CreateHsm without an answer can still have added an HSM.
        if cluster.state is not ClusterState.DELETE_IN_PROGRESS and not self._delete_hsms(cluster):
            self.service.plane.delete_cluster(cluster_id)
        return f"deleting {cluster_id}"


class DeleteTemporaryBackups(_Removal):
    """Deletes the backups that AWS took of the temporary cluster."""

    action = BackupAction.DELETE_BACKUP
    permissions = ("cloudhsm:DeleteBackup", "cloudhsm:DescribeBackups")

    @override
    def _attempt(self, cluster_id: str) -> str:
        """Delete the temporary cluster's backups, unless the source cluster no longer has a READY one.

        They hold every key, and AWS never deletes the last backup of a cluster by itself. `own_backups` are the
        undeleted ones that AWS took of the temporary cluster, never the one that was restored.
        """
        all_backups = self.service.plane.backups()
        source = self.drill.source
        temporary_backups = own_backups(all_backups, cluster_id, self.drill.backup)
        if temporary_backups and not ready_backups(all_backups, source):
            why = f"{source} no longer has a READY backup, so this may be the last copy of its keys"
            raise Conflict(f"{temporary_backups[0].backup_id} is not deleted", why, _KEEP_HINT)
        for backup in temporary_backups:
            if backup.state is BackupState.READY:
                for refusal in SourceBackups(self.service.plane.clusters(), all_backups).refusals(backup):
                    refusal.check()
                self.service.use(AwsBackups).delete(backup.backup_id)
        return ", ".join(f"deleting {backup.backup_id}" for backup in temporary_backups)


def removal_steps(drill: DrillInputs) -> tuple[Step, ...]:
    """Return the steps that delete the temporary cluster."""
    return (
        DeleteTemporaryHsms(drill=drill).step("delete the HSMs of the temporary cluster"),
        DeleteTemporaryCluster(drill=drill).step("delete the temporary cluster"),
        DeleteTemporaryBackups(drill=drill).step("delete the backups that AWS took of the temporary cluster"),
    )
