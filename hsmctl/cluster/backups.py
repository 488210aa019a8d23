"""The service behind the `backup` commands: lists and checks backups, and plans and runs changes."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import override

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.command import SAME_CLUSTER, AwsCommand, Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError, NotFound, UsageError
from hsmctl.base.polling import Wait, poll_until
from hsmctl.change.action import Action, served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults, operations
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.io.drill_manifest import has_manifest_of
from hsmctl.cluster.parked import ParkedClusters
from hsmctl.cluster.rules.backup import (
    CAN_BE_DELETED,
    BackupAction,
    BackupAge,
    BackupCopyInputs,
    BackupInputs,
    can_be_deleted,
    check_accounts,
    check_backup_age,
    check_can_be_rewritten,
    copy_can_be_deleted,
    is_ready,
    shared_with,
    sharing_policy,
    with_drills,
    with_parking,
)
from hsmctl.cluster.rules.past_drills import (
    DRILL_RECORD_KIND,
    PastDrill,
    failure_of_backup,
    has_failed_twice,
    past_drills,
    unresolved_failure,
    without_failed_backups,
)
from hsmctl.cluster.rules.revocations import revoked_since
from hsmctl.cluster.rules.source_backups import SourceBackups
from hsmctl.connection import Service

_COPY_TIME_LIMIT = timedelta(hours=4)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupDetails:
    """A backup, the accounts it is shared with, and whether it can be deleted."""

    backup: Backup
    shared_with: tuple[str, ...]
    sharing_unknown: str | None
    """Why the sharing could not be read; None if it was."""
    deletable: Precondition


class Backups(Service):
    """Reads and changes the backups of one region."""

    def list(self, cluster_id: str | None = None, *, shared: bool = False) -> tuple[Backup, ...]:
        """Return the backups of a cluster, of the region, or shared by other accounts; newest first."""
        if shared:
            backups: Sequence[Backup] = self.use(AwsBackups).shared()
        else:
            backups = self.plane.backups(cluster_id)
        return tuple(sorted(backups, key=lambda backup: str(backup.created), reverse=True))

    def show(self, backup_id: str) -> Backup:
        """Return the backup with this id.

        Raises:
            Conflict: this region and account have no such backup.
        """
        for backup in self.plane.backups():
            if backup.backup_id == backup_id:
                return backup
        raise NotFound(
            f"{backup_id} not found",
            f"no such backup in {self.plane.region}",
            Command("backup list", cluster=SAME_CLUSTER),
        )

    def inspect(self, backup_id: str) -> BackupDetails:
        """Return the backup with its sharing and whether it can be deleted.

        AWS may refuse to show the sharing of a backup that is not READY. That is no error; the sharing is then unknown.
        """
        backup = self.show(backup_id)
        accounts: tuple[str, ...] = ()
        sharing_unknown = None
        try:
            if backup.arn:
                accounts = shared_with(self.use(AwsBackups).policy(backup.arn))
        except CloudHsmRefusal as refusal:
            if backup.state is BackupState.READY:
                raise
            sharing_unknown = refusal.why
        deletable = self._check_deletable(backup, self.sources())
        return BackupDetails(backup=backup, shared_with=accounts, sharing_unknown=sharing_unknown, deletable=deletable)

    def check(self, clusters: Sequence[Cluster], max_age: timedelta) -> tuple[BackupAge, ...]:
        """Compare the age of each cluster's newest READY backup with `max_age`."""
        now = self.clock.now()
        drills = self.drills()
        ages = []
        for cluster in clusters:
            returned_at = self.use(ParkedClusters).returned_at(cluster)
            age = check_backup_age(cluster, self.plane.backups(cluster.cluster_id), now, max_age, returned_at)
            age = with_parking(age, self.use(ParkedClusters).parking(cluster))
            ages.append(with_drills(age, drills))
        return tuple(ages)

    def drills(self) -> tuple[PastDrill, ...]:
        """Return the drills of all clusters that passed or failed, newest first."""
        summary = self.journal.summary()
        drills = past_drills(summary.records)
        if all(drill.passed for drill in drills):
            return drills
        # Only the whole records say what failed and what was checked, and they take longer to read.
        drills = past_drills(summary.records_of(DRILL_RECORD_KIND))
        unresolved = [unresolved_failure(cluster_id, drills) for cluster_id in {drill.cluster_id for drill in drills}]
        repeatable = [
            drill for drill in unresolved if drill and has_manifest_of(drill) and not has_failed_twice(drill, drills)
        ]
        return tuple(replace(drill, can_be_repeated=drill in repeatable) for drill in drills)

    def usable_backups(self, cluster_id: str | None = None) -> tuple[Backup, ...]:
        """Return the backups of a cluster or of the region, except those that failed a drill."""
        return without_failed_backups(self.plane.backups(cluster_id), self.drills())

    def sources(self) -> SourceBackups:
        """Read the region's clusters and backups as they are now."""
        return SourceBackups(self.plane.clusters(), self.plane.backups())

    def failed_drill_warnings(self, *backups: Backup) -> tuple[str, ...]:
        """Return a warning for each of these backups that failed a drill."""
        drills = self.drills()
        failed_drills = [failure_of_backup(backup, drills) for backup in backups]
        return tuple(dict.fromkeys(str(drill) for drill in failed_drills if drill))

    def revocation_warnings(self, backup: Backup) -> tuple[str, ...]:
        """Return a warning that names what the journal has revoked since the backup, if anything."""
        revoked = revoked_since(backup, operations(self.journal.records(backup.created)))
        if not revoked:
            return ()
        return (f"a restore of this backup brings back access that was revoked since: {', '.join(revoked)}",)

    def plan_copy(self, backup: Backup, region: str) -> Plan:
        """Plan to copy the backup to another region and wait until the copy is READY.

        Raises UsageError if the backup is already in that region.
        """
        if region == self.plane.region:
            raise UsageError(f"copy to {region}", "the backup is already in this region", "choose another region")
        copy = BackupCopyInputs(backup=backup.backup_id, region=region)
        steps = (
            CopyBackup(copy=copy).step(f"copy {backup.backup_id} to {region}"),
            WaitForCopy(copy=copy).step(f"wait until the copy is READY in {region}"),
        )
        warnings = (
            *self.failed_drill_warnings(backup),
            *self.revocation_warnings(backup),
            f"no retention policy applies in {region}: the copy stays until you delete it",
        )
        return self._plan(f"copy {backup.backup_id} to {region}", backup, steps, is_ready(backup), warnings=warnings)

    def plan_delete(self, backup: Backup) -> Plan:
        """Plan to delete the backup; it can be undeleted for 7 days."""
        sources = self.sources()
        deletable = self._check_deletable(backup, sources)
        deletion = DeleteBackup(backup=backup.backup_id, cluster_id=_cluster_of(backup))
        step = deletion.step(f"delete {backup.backup_id}", deletable)
        warning = "to cancel the deletion: " + Command("backup undelete", backup.backup_id, cluster=None)
        warnings = (*self._sharing_warnings(backup), warning)
        if deletable.holds:
            warnings = (*sources.warnings(backup), *warnings)
        if backup.never_expires:
            warnings = (f"{backup.backup_id} is marked to be kept forever", *warnings)
        return self._plan(f"delete {backup.backup_id}", backup, (step,), is_ready(backup), warnings=warnings)

    def _sharing_warnings(self, backup: Backup) -> Iterator[str]:
        """Name the accounts that lose a backup when it is deleted."""
        if backup.state is not BackupState.READY:
            return
        try:
            accounts = shared_with(self.use(AwsBackups).policy(backup.arn))
        except HsmctlError as error:
            yield f"could not read whether {backup.backup_id} is shared: {error}"
            return
        if accounts:
            yield f"{backup.backup_id} is shared with {', '.join(accounts)}, who cannot restore it once it is deleted"

    def plan_restore(self, backup: Backup) -> Plan:
        """Plan to cancel the backup's pending deletion. This creates no cluster."""
        fix: str = Command("backup list", cluster=SAME_CLUSTER)
        if backup.state is BackupState.READY:
            fix = "to restore it into a new cluster: " + Command(
                "cluster up", Blank("NAME"), cluster=None, options={"--from-backup": backup.backup_id}
            )
        pending = Precondition(
            what=f"{backup.backup_id} is pending deletion",
            problem=f"{backup.backup_id} is not pending deletion",
            holds=backup.state is BackupState.PENDING_DELETION,
            why=f"it is {backup.state}",
            fix=fix,
        )
        undeletion = UndeleteBackup(backup=backup.backup_id, cluster_id=_cluster_of(backup))
        step = undeletion.step(f"undelete {backup.backup_id}")
        warnings = (
            "if the retention policy deleted it, it will be deleted again; afterwards, run "
            + Command("backup retain", Blank("BACKUP"), cluster=None),
        )
        return self._plan(f"undelete {backup.backup_id}", backup, (step,), pending, warnings=warnings)

    def plan_retain(self, backup: Backup, *, for_ever: bool) -> Plan:
        """Exempt the backup from the retention policy, or apply the policy again."""
        refusals: tuple[Precondition, ...] = ()
        if for_ever:
            verb = "retain"
            how_long = "forever"
            warnings: tuple[str, ...] = ()
        else:
            verb = "release"
            how_long = "to its retention policy"
            sources = self.sources()
            now = self.clock.now()
            refusals = tuple(sources.expiry_refusals(backup, now))
            warnings = tuple(self._sharing_warnings(backup))
            if not refusals:
                warnings += (*sources.expiry_warnings(backup, now), *sources.warnings(backup))
        retention = RetainBackup(
            backup=backup.backup_id, cluster_id=_cluster_of(backup), for_ever=str(for_ever).lower()
        )
        step = retention.step(f"{verb} {backup.backup_id} {how_long}")
        plan = self._plan(f"{verb} {backup.backup_id}", backup, (step,), *refusals, warnings=warnings)
        return replace(plan, is_redundant=backup.never_expires == for_ever)

    def plan_share(self, backup: Backup, accounts: Sequence[str]) -> Plan:
        """Share the backup with more accounts, so that they can restore it.

        Raises:
            UsageError: an account id is invalid.
            Conflict: the backup has a policy that hsmctl cannot rewrite.
        """
        check_accounts(accounts)
        policy = None
        if backup.state is BackupState.READY:  # otherwise the plan is refused
            policy = self.use(AwsBackups).policy(backup.arn)
        check_can_be_rewritten(backup, policy)
        all_accounts = sorted({*shared_with(policy), *accounts})
        warnings = (
            *self.failed_drill_warnings(backup),
            "to make it appear in the other accounts' lists, run: "
            + AwsCommand(t"ram promote-resource-share-created-from-policy --resource-share-arn ARN"),
        )
        plan = self._sharing_plan(f"share {backup.backup_id}", backup, all_accounts, warnings, add=tuple(accounts))
        return replace(plan, is_redundant={*accounts} <= {*shared_with(policy)})

    def plan_unshare(self, backup: Backup, accounts: Sequence[str]) -> Plan:
        """Stop sharing the backup with these accounts, or with all if none is given.

        Raises:
            Conflict: the backup is not READY, is not shared with one of them, or has a policy that hsmctl cannot
                rewrite.
        """
        is_ready(backup).check()
        policy = self.use(AwsBackups).policy(backup.arn)
        current_accounts = shared_with(policy)
        missing = [account for account in accounts if account not in current_accounts]
        if missing or not current_accounts:
            what = f"{backup.backup_id} is not shared with {', '.join(missing) or 'any account'}"
            raise Conflict(
                what,
                f"it is shared with: {', '.join(current_accounts) or 'none'}",
                Command("backup inspect", Blank("BACKUP"), cluster=None),
            )
        remaining = []
        if accounts:
            remaining = [account for account in current_accounts if account not in accounts]
        if remaining:
            check_can_be_rewritten(backup, policy)
        warnings = ("clusters already restored from it are not affected",)
        return self._sharing_plan(f"unshare {backup.backup_id}", backup, remaining, warnings, remove=tuple(accounts))

    def playbook(self) -> Playbook:
        """Return the steps of backup plans, and the function that rechecks a deletion."""
        actions = served_by(self, CopyBackup, WaitForCopy, DeleteBackup, UndeleteBackup, RetainBackup, ShareBackup)
        return Playbook(actions=actions, readers={CAN_BE_DELETED: self._recheck_deletable})

    def _recheck_deletable(self, precondition: Precondition, _: StepResults) -> Precondition:
        return self._check_deletable(self.show(BackupInputs.of(precondition.inputs).backup), self.sources())

    def _check_deletable(self, backup: Backup, sources: SourceBackups) -> Precondition:
        """Check whether the backup can be deleted now.

        A copy from another region has no cluster id, or names a cluster that this region does not have.
        """
        cluster = next((cluster for cluster in sources.clusters if cluster.cluster_id == backup.cluster_id), None)
        if not backup.cluster_id or (cluster is None and backup.source_region):
            check = copy_can_be_deleted(backup, sources.backups, self.drills(), self.plane.region)
        else:
            check = can_be_deleted(backup, sources.backups, cluster, self.drills(), self.plane.region)
        if refusal := next(sources.refusals(backup), None):
            return replace(check, holds=False, why=refusal.why, fix=refusal.fix)
        return check

    def _sharing_plan(
        self, title: str, backup: Backup, accounts: Sequence[str], warnings: tuple[str, ...], **request: tuple[str, ...]
    ) -> Plan:
        says = "stop sharing it"
        if accounts:
            says = f"share it with {', '.join(accounts)}"
        sharing = ShareBackup(backup=backup.backup_id, arn=backup.arn, accounts=tuple(accounts), **request)
        return self._plan(title, backup, (sharing.step(says),), is_ready(backup), warnings=warnings)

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


@dataclass(frozen=True, kw_only=True)
class _BackupCopyAction(Action[Backups]):
    """A step of a copy. AWS does not return its id, so it is recognized as the one that did not exist before."""

    impact = Impact.NONE

    copy: BackupCopyInputs

    def _copies(self) -> Sequence[Backup]:
        return self.service.use(AwsBackups).copies(self.copy.backup, self.copy.region)

    def _new_copy(self, results: StepResults) -> Backup | None:
        known_ids = results.get("known_copies", "").split()
        return next((copy for copy in self._copies() if copy.backup_id not in known_ids), None)


class CopyBackup(_BackupCopyAction):
    """Starts the copy of a backup to another region."""

    action = BackupAction.COPY_BACKUP
    permissions = ("cloudhsm:CopyBackupToRegion", "cloudhsm:TagResource", "cloudhsm:UntagResource")

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        yield is_ready(self.service.show(self.copy.backup))

    @override
    def before(self, results: StepResults) -> StepResults:
        return {"known_copies": " ".join(copy.backup_id for copy in self._copies())}

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        known_copies = self.before(results)
        yield "calling CopyBackupToRegion"
        self.service.use(AwsBackups).copy(self.copy.backup, self.copy.region)
        return known_copies

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return {"known_copies": results.get("known_copies", "")} if self._new_copy(results) else None

    @property
    @override
    def late(self) -> float:
        return self.service.connection.grace_time


class WaitForCopy(_BackupCopyAction):
    """Waits until the copy is READY. AWS shows a failed one as DELETED (user guide, copy-backup-to-region)."""

    action = BackupAction.WAIT_COPY
    effect = Effect.WAIT
    permissions = ("cloudhsm:DescribeBackups",)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        def read_copy() -> Backup | None:
            copy = self._new_copy(results)
            if copy is not None and copy.state is BackupState.DELETED:
                raise Conflict(f"the copy {copy.backup_id} failed", "AWS shows it as DELETED", "start the copy again")
            return copy

        copy = yield from poll_until(
            read_copy,
            _is_ready_copy,
            _copy_progress,
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=_COPY_TIME_LIMIT,
        )
        return {"copy_id": copy.backup_id} if copy else {}


@dataclass(frozen=True, kw_only=True)
class _HeldBackupAction(Action[Backups]):
    """A step that can end a backup, which a hold on its cluster prevents."""

    backup: str
    cluster_id: str | None = None
    """Empty if AWS names none; None in the plans of earlier versions."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, backups: Backups) -> Step:
        stored = cls.of(step.inputs)
        if stored.cluster_id is not None:
            return step
        return step.with_inputs(replace(stored, cluster_id=_cluster_of(backups.show(stored.backup))))


class DeleteBackup(_HeldBackupAction):
    """Deletes a backup."""

    action = BackupAction.DELETE_BACKUP
    effect = Effect.DESTROY
    permissions = ("cloudhsm:DeleteBackup",)
    undo_days = 7
    impact = Impact.FINAL | Impact.DELETES

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        yield is_ready(self.service.show(self.backup))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling DeleteBackup"
        self.service.use(AwsBackups).delete(self.backup)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        is_deleted = self.service.show(self.backup).state in (BackupState.PENDING_DELETION, BackupState.DELETED)
        return {} if is_deleted else None


@dataclass(frozen=True, kw_only=True)
class UndeleteBackup(Action[Backups]):
    """Cancels the pending deletion of a backup."""

    action = BackupAction.RESTORE_BACKUP
    permissions = ("cloudhsm:RestoreBackup",)
    impact = Impact.NONE

    backup: str
    cluster_id: str | None = None

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        return self.service.plan_restore(self.service.show(self.backup)).checks

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling RestoreBackup"
        self.service.use(AwsBackups).restore(self.backup)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return {} if self.service.show(self.backup).state is BackupState.READY else None


@dataclass(frozen=True, kw_only=True)
class RetainBackup(_HeldBackupAction):
    """Exempts a backup from the retention policy, or ends the exemption."""

    action = BackupAction.RETAIN_BACKUP
    permissions = ("cloudhsm:ModifyBackupAttributes",)
    is_repeatable = True

    for_ever: str
    """`true` or `false`."""

    @property
    @override
    def impact(self) -> Impact:
        return Impact.NONE if self.for_ever == "true" else Impact.DELETES

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        return self.service.plan_retain(self.service.show(self.backup), for_ever=self.for_ever == "true").checks

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling ModifyBackupAttributes"
        self.service.use(AwsBackups).retain(self.backup, for_ever=self.for_ever == "true")
        return {}


@dataclass(frozen=True, kw_only=True)
class ShareBackup(Action[Backups]):
    """Adds or removes accounts in the policy that the backup has when the step runs."""

    action = BackupAction.SHARE_BACKUP
    permissions = ("cloudhsm:PutResourcePolicy",)
    impact = Impact.REPLACES
    is_repeatable = True

    backup: str
    arn: str
    accounts: tuple[str, ...]
    """The accounts that would have it afterwards, as the plan saw them. Earlier versions stored only these."""
    add: tuple[str, ...] | None = None
    remove: tuple[str, ...] | None = None
    """The accounts that lose it; if empty, all do except `accounts`."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, backups: Backups) -> Step:
        """Mark an earlier version's step that stops sharing; only its title tells it from one that shares."""
        if plan.title.startswith("unshare"):
            return replace(step, inputs={"remove": "", **step.inputs})
        return step

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        yield is_ready(self.service.show(self.backup))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        aws_backups = self.service.use(AwsBackups)
        policy = aws_backups.policy(self.arn)
        accounts = sorted(self._accounts_after({*shared_with(policy)}))
        if accounts:
            check_can_be_rewritten(self.service.show(self.backup), policy)
            yield "calling PutResourcePolicy"
            aws_backups.share(self.arn, sharing_policy(self.arn, accounts))
        elif shared_with(policy):
            yield "calling DeleteResourcePolicy"
            aws_backups.share(self.arn, None)
        return {}

    def _accounts_after(self, current: set[str]) -> set[str]:
        """Return the accounts that have the backup afterwards.

        Raises OperationFailed if an earlier version's step would add several, because one may have been removed since.
        """
        if self.add is not None:
            return current | {*self.add}
        if self.remove:
            return current - {*self.remove}
        if self.remove is not None:
            return current & {*self.accounts}
        added = {*self.accounts} - current
        if len(added) > 1:
            why = f"it was not recorded which of {', '.join(sorted(added))} you asked for"
            again = Command("backup share", self.backup, cluster=None, options={"--with": Blank("ACCOUNT")})
            raise OperationFailed(f"{self.backup} was not shared", why, again)
        return current | added


def _cluster_of(backup: Backup) -> str:
    return backup.cluster_id or backup.source_cluster or ""


def _is_ready_copy(copy: Backup | None) -> bool:
    return copy is not None and copy.state is BackupState.READY


def _copy_progress(copy: Backup | None) -> str:
    if copy is None:
        return "AWS does not list the copy yet"
    return f"{copy.backup_id} is {copy.state.upper()}"
