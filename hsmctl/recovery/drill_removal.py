"""Deletes a temporary cluster, its HSMs and its backups.

Each step looks at what is there and deletes it, so it can be repeated after a crash. It goes on while AWS does not
answer or is not ready, because an HSM that stays costs money.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial
from itertools import islice

from hsmctl.aws.cluster import BackupState, Cluster, ClusterState, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, Unreachable, after_change
from hsmctl.base.polling import Wait, until
from hsmctl.change.operations import Runner
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service
from hsmctl.recovery.rules.drill import ready_backups
from hsmctl.recovery.rules.drill_steps import DrillInputs
from hsmctl.status.rules.drill_leftovers import TAG, own_backups

_LIMIT = timedelta(hours=1)
_KEEP = "to keep it: " + Command("operation abandon", Blank("ID"), cluster=None, options={"--reason": Blank("TEXT")})

Attempt = Callable[[DrillInputs, str], str]
"""Deletes what it can of a cluster, and returns what is still there; empty when it is done."""


class DrillRemoval(Service):
    """Runs the steps that delete."""

    def runners(self) -> Mapping[str, Runner]:
        """The runner of each step."""
        attempts = {
            ClusterAction.DELETE_HSM: self._hsms,
            ClusterAction.DELETE_CLUSTER: self._cluster,
            BackupAction.DELETE_BACKUP: self._backups,
        }
        return {action: Runner(partial(self._repeat, attempt)) for action, attempt in attempts.items()}

    def _repeat(self, attempt: Attempt, step: Step, found: StepResults) -> Wait[StepResults]:
        look = partial(_tried, attempt, DrillInputs.of(step.inputs), found["cluster_id"])
        waiting = until(
            look, lambda left: not left, str, clock=self.clock, every=self.connection.poll_interval, limit=_LIMIT
        )
        try:
            yield from islice(waiting, 1)
            with after_change("the deletion has begun"):
                yield from waiting
        except Unreachable as error:
            raise Unreachable(
                f"cannot {step.says}", error.what, "resume the operation; the HSMs are still billed"
            ) from error
        return {}

    def _hsms(self, inputs: DrillInputs, cluster_id: str) -> str:
        cluster = self._checked(inputs, cluster_id)
        if cluster:
            return self._delete_hsms(cluster)
        return ""

    def _delete_hsms(self, cluster: Cluster) -> str:
        for hsm in existing_hsms(cluster):
            self.plane.delete_hsm(cluster.cluster_id, hsm.hsm_id)
        return ", ".join(f"deleting {hsm.hsm_id}" for hsm in cluster.hsms if hsm.state is not HsmState.DELETED)

    def _cluster(self, inputs: DrillInputs, cluster_id: str) -> str:
        cluster = self._checked(inputs, cluster_id)
        if cluster is None:
            return ""
        # A CreateHsm without an answer can still have added an HSM.
        if cluster.state is not ClusterState.DELETE_IN_PROGRESS and not self._delete_hsms(cluster):
            self.plane.delete_cluster(cluster_id)
        return f"deleting {cluster_id}"

    def _backups(self, inputs: DrillInputs, cluster_id: str) -> str:
        """AWS never deletes the last backup of a cluster itself, and these hold every key."""
        every = self.plane.backups()
        source = inputs.source
        own = own_backups(every, cluster_id, inputs.backup)
        if own and not ready_backups(every, source):
            why = f"{source} no longer has a READY backup, so this may be the last copy of its keys"
            raise Conflict(f"{own[0].backup_id} is not deleted", why, _KEEP)
        for backup in own:
            if backup.state is BackupState.READY:
                self.use(AwsBackups).delete(backup.backup_id)
        return ", ".join(f"deleting {backup.backup_id}" for backup in own)

    def _checked(self, inputs: DrillInputs, cluster_id: str) -> Cluster | None:
        """The cluster, None if it is deleted."""
        cluster = next((c for c in self.plane.clusters([cluster_id]) if c.state is not ClusterState.DELETED), None)
        if cluster is None or cluster.state is ClusterState.DELETE_IN_PROGRESS:
            return cluster
        if cluster.tags.get(TAG) != inputs.drill:
            raise Conflict(f"{cluster_id} is not deleted", f"its tag {TAG} is not {inputs.drill}", _KEEP)
        if len(cluster.subnets) != 1:
            raise Conflict(
                f"{cluster_id} is not deleted", "it has several subnets, so it was not created by a restore test", _KEEP
            )
        for precondition in self.use(SafetyChecks).before_all(cluster, SafetyCheck.HOLD, waivers={}):
            precondition.check()
        return cluster


def _tried(attempt: Attempt, inputs: DrillInputs, cluster_id: str) -> str:
    try:
        return attempt(inputs, cluster_id)
    except (Unreachable, CloudHsmRefusal) as error:
        return str(error)
