"""Lists and checks backups, and plans and runs their changes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.polling import Wait, until
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.rules.backup import (
    CAN_BE_DELETED,
    BackupAction,
    BackupAge,
    can_be_deleted,
    check_accounts,
    checked,
    is_ready,
    shared_with,
    sharing_policy,
)
from hsmctl.connection import Service

_LIMIT = timedelta(hours=4)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupDetails:
    """A backup, the accounts it is shared with, and whether it can be deleted."""

    backup: Backup
    shared_with: tuple[str, ...]
    spare: Precondition


class Backups(Service):
    """The backups of one region."""

    def list(self, cluster_id: str | None = None, *, shared: bool = False) -> tuple[Backup, ...]:
        """The backups of a cluster, of the region, or shared by other accounts; newest first."""
        found = self.use(AwsBackups).shared() if shared else self.plane.backups(cluster_id)
        return tuple(sorted(found, key=lambda backup: str(backup.created), reverse=True))

    def show(self, backup_id: str) -> Backup:
        """The backup with this id.

        Raises:
            Conflict: this region and account have no such backup.
        """
        for backup in self.plane.backups():
            if backup.backup_id == backup_id:
                return backup
        raise Conflict(f"{backup_id} not found", f"no such backup in {self.plane.region}", "hsmctl backup list")

    def inspect(self, backup_id: str) -> BackupDetails:
        """The backup with its sharing and whether it can be deleted."""
        backup = self.show(backup_id)
        accounts = shared_with(self.use(AwsBackups).policy(backup.arn)) if backup.arn else ()
        return BackupDetails(backup=backup, shared_with=accounts, spare=self._spare(backup))

    def check(self, clusters: Sequence[Cluster], most: timedelta) -> tuple[BackupAge, ...]:
        """Compare the age of each cluster's newest READY backup with the maximum `most`."""
        now = self.clock.now()
        return tuple(checked(each, self.plane.backups(each.cluster_id), now, most) for each in clusters)

    def plan_copy(self, backup: Backup, region: str) -> Plan:
        """Copy the backup to another region and wait until the copy is READY.

        Raises:
            UsageError: the backup is already in that region.
        """
        if region == self.plane.region:
            raise UsageError(f"copy to {region}", "the backup is already in this region", "choose another region")
        inputs = {"backup": backup.backup_id, "region": region}
        steps = (
            Step(
                action=BackupAction.COPY_BACKUP,
                says=f"copy {backup.backup_id} to {region}",
                inputs=inputs,
                permissions=("cloudhsm:CopyBackupToRegion", "cloudhsm:TagResource", "cloudhsm:UntagResource"),
            ),
            Step(
                action=BackupAction.WAIT_COPY,
                says=f"wait until the copy is READY in {region}",
                effect=Effect.WAIT,
                inputs=inputs,
                permissions=("cloudhsm:DescribeBackups",),
            ),
        )
        warnings = (f"no retention policy applies in {region}: the copy stays until you delete it",)
        return self._plan(f"copy {backup.backup_id} to {region}", backup, steps, is_ready(backup), warnings=warnings)

    def plan_delete(self, backup: Backup) -> Plan:
        """Delete the backup; it can be restored for 7 days."""
        step = _one(
            BackupAction.DELETE_BACKUP, f"delete {backup.backup_id}", backup, "cloudhsm:DeleteBackup", Effect.DESTROY
        )
        step = replace(step, preconditions=(self._spare(backup),))
        return self._plan(
            f"delete {backup.backup_id}", backup, (step,), is_ready(backup), warnings=("it can be restored for 7 days",)
        )

    def plan_restore(self, backup: Backup) -> Plan:
        """Cancel the backup's pending deletion."""
        pending = Precondition(
            what=f"{backup.backup_id} is pending deletion",
            problem=f"{backup.backup_id} is not pending deletion",
            holds=backup.state is BackupState.PENDING_DELETION,
            why=f"it is {backup.state}",
            fix="hsmctl backup list",
        )
        step = _one(BackupAction.RESTORE_BACKUP, f"restore {backup.backup_id}", backup, "cloudhsm:RestoreBackup")
        warnings = (
            "if the retention policy deleted it, it will be deleted again: run hsmctl backup retain afterwards",
        )
        return self._plan(f"restore {backup.backup_id}", backup, (step,), pending, warnings=warnings)

    def plan_retain(self, backup: Backup, *, for_ever: bool) -> Plan:
        """Exempt the backup from the retention policy, or apply the policy again."""
        what = "retain" if for_ever else "release"
        words = "forever" if for_ever else "to its retention policy"
        says = f"{what} {backup.backup_id} {words}"
        step = _one(BackupAction.RETAIN_BACKUP, says, backup, "cloudhsm:ModifyBackupAttributes")
        step = replace(step, inputs={**step.inputs, "for_ever": str(for_ever).lower()})
        return self._plan(f"{what} {backup.backup_id}", backup, (step,))

    def plan_share(self, backup: Backup, accounts: Sequence[str]) -> Plan:
        """Share the backup with more accounts, so that they can restore it.

        Raises:
            UsageError: an account id is invalid.
        """
        check_accounts(accounts)
        every = sorted({*shared_with(self.use(AwsBackups).policy(backup.arn)), *accounts})
        warnings = (
            "the other accounts see it in lists only after: aws ram promote-resource-share-created-from-policy",
        )
        return self._sharing(f"share {backup.backup_id}", backup, every, warnings)

    def plan_unshare(self, backup: Backup, accounts: Sequence[str]) -> Plan:
        """Stop sharing the backup with these accounts, or with all if none is given.

        Raises:
            Conflict: the backup is not shared with one of them.
        """
        shared = shared_with(self.use(AwsBackups).policy(backup.arn))
        missing = [account for account in accounts if account not in shared]
        if missing or not shared:
            what = f"{backup.backup_id} is not shared with {', '.join(missing) or 'any account'}"
            raise Conflict(what, f"it is shared with: {', '.join(shared) or 'none'}", "hsmctl backup inspect")
        left = [account for account in shared if accounts and account not in accounts]
        warnings = ("clusters already restored from it stay",)
        return self._sharing(f"unshare {backup.backup_id}", backup, left, warnings)

    def playbook(self) -> Playbook:
        """How plans about backups are run."""
        runners: dict[str, Runner] = {
            BackupAction.COPY_BACKUP: Runner(
                self._copy, self._copied, self._known_copies, late=self.connection.grace_time
            ),
            BackupAction.WAIT_COPY: Runner(self._wait_copy),
            BackupAction.DELETE_BACKUP: Runner(self._delete, self._deleted),
            BackupAction.RESTORE_BACKUP: Runner(self._restore, self._restored),
            # It sets a value, so it can be repeated without looking first.
            BackupAction.RETAIN_BACKUP: Runner(self._retain, lambda *_: None),
            BackupAction.SHARE_BACKUP: Runner(self._share, self._unshared),
        }
        return Playbook(runners, {CAN_BE_DELETED: self._read_spare})

    def _known_copies(self, step: Step, _: StepResults) -> StepResults:
        copies = self.use(AwsBackups).copies(step.inputs["backup"], step.inputs["region"])
        return {"known_copies": " ".join(copy.backup_id for copy in copies)}

    def _copy(self, step: Step, found: StepResults) -> Wait[StepResults]:
        known = self._known_copies(step, found)
        yield "calling CopyBackupToRegion"
        self.use(AwsBackups).copy(step.inputs["backup"], step.inputs["region"])
        return known

    def _copied(self, step: Step, found: StepResults) -> StepResults | None:
        """Done if there is a copy that did not exist before."""
        new = self._new_copy(step, found)
        return {"known_copies": found.get("known_copies", "")} if new else None

    def _new_copy(self, step: Step, found: StepResults) -> Backup | None:
        known = found.get("known_copies", "").split()
        copies = self.use(AwsBackups).copies(step.inputs["backup"], step.inputs["region"])
        return next((copy for copy in copies if copy.backup_id not in known), None)

    def _wait_copy(self, step: Step, found: StepResults) -> Wait[StepResults]:
        """Find the new copy, because AWS does not return its id, and wait until it is READY.

        Raises:
            Conflict: the copy failed; AWS then shows it as DELETED (user guide, copy-backup-to-region).
        """

        def look() -> Backup | None:
            copy = self._new_copy(step, found)
            if copy is not None and copy.state is BackupState.DELETED:
                raise Conflict(f"the copy {copy.backup_id} failed", "AWS shows it as DELETED", "start the copy again")
            return copy

        copy = yield from until(
            look,
            lambda copy: copy is not None and copy.state is BackupState.READY,
            lambda copy: f"{copy.backup_id} is {copy.state}" if copy else "AWS does not list the copy yet",
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=_LIMIT,
        )
        return {"copy_id": copy.backup_id} if copy else {}

    def _delete(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield "calling DeleteBackup"
        self.use(AwsBackups).delete(step.inputs["backup"])
        return {}

    def _deleted(self, step: Step, _: StepResults) -> StepResults | None:
        gone = (BackupState.PENDING_DELETION, BackupState.DELETED)
        return {} if self.show(step.inputs["backup"]).state in gone else None

    def _restore(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield "calling RestoreBackup"
        self.use(AwsBackups).restore(step.inputs["backup"])
        return {}

    def _restored(self, step: Step, _: StepResults) -> StepResults | None:
        return {} if self.show(step.inputs["backup"]).state is BackupState.READY else None

    def _retain(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield "calling ModifyBackupAttributes"
        self.use(AwsBackups).retain(step.inputs["backup"], for_ever=step.inputs["for_ever"] == "true")
        return {}

    def _share(self, step: Step, _: StepResults) -> Wait[StepResults]:
        arn, accounts = step.inputs["arn"], step.inputs["accounts"].split()
        yield "calling PutResourcePolicy" if accounts else "calling DeleteResourcePolicy"
        self.use(AwsBackups).share(arn, sharing_policy(arn, accounts) if accounts else None)
        return {}

    def _unshared(self, step: Step, _: StepResults) -> StepResults | None:
        """Done if the policy was to be deleted and is gone. Setting a policy can be repeated."""
        return None if step.inputs["accounts"] or self.use(AwsBackups).policy(step.inputs["arn"]) else {}

    def _read_spare(self, precondition: Precondition, _: StepResults) -> Precondition:
        return self._spare(self.show(precondition.inputs["backup"]))

    def _spare(self, backup: Backup) -> Precondition:
        """Check whether the backup can be deleted now."""
        clusters = self.plane.clusters([backup.cluster_id]) if backup.cluster_id else ()
        backups = self.plane.backups(backup.cluster_id) if backup.cluster_id else ()
        return can_be_deleted(backup, backups, clusters[0] if clusters else None)

    def _sharing(self, title: str, backup: Backup, accounts: Sequence[str], warnings: tuple[str, ...]) -> Plan:
        says = f"share it with {', '.join(accounts)}" if accounts else "stop sharing it"
        step = _one(BackupAction.SHARE_BACKUP, says, backup, "cloudhsm:PutResourcePolicy")
        step = replace(step, inputs={**step.inputs, "arn": backup.arn, "accounts": " ".join(accounts)})
        return self._plan(title, backup, (step,), is_ready(backup), warnings=warnings)

    def _plan(
        self,
        title: str,
        backup: Backup,
        steps: tuple[Step, ...],
        *preconditions: Precondition,
        warnings: tuple[str, ...] = (),
    ) -> Plan:
        return self.connection.plan(
            "backup", title, None, steps, preconditions, subject=backup.backup_id, warnings=warnings
        )


def _one(action: str, says: str, backup: Backup, permission: str, effect: Effect = Effect.CHANGE) -> Step:
    return Step(action=action, says=says, effect=effect, inputs={"backup": backup.backup_id}, permissions=(permission,))
