"""Decides whether a backup can be deleted, whether it is recent enough, and whom it is shared with.

The service `Backups` passes in what it has read from AWS and the journal. It gets preconditions for its plans and the
results for `backup check` (user guide, backups and sharing).
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState
from hsmctl.base.command import SAME_CLUSTER, AwsCommand, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.fix import Fix
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.shared_actions import SharedAction
from hsmctl.cluster.rules.parking import Parking
from hsmctl.cluster.rules.past_drills import PastDrill, unresolved_failure, without_failed_backups
from hsmctl.cluster.rules.safety_checks import existing_hsms, newest_ready


class BackupAction(StrEnum):
    """The steps that change backups; the journal stores these words."""

    COPY_BACKUP = SharedAction.COPY_BACKUP
    WAIT_COPY = SharedAction.WAIT_COPY
    DELETE_BACKUP = "delete-backup"
    RESTORE_BACKUP = "restore-backup"
    RETAIN_BACKUP = "retain-backup"
    SHARE_BACKUP = "share-backup"


CAN_BE_DELETED = "backup-spare"
"""Key of the precondition that a backup can be deleted."""

_SHARED_ACTIONS = ("cloudhsm:CreateCluster", "cloudhsm:DescribeBackups")
_ACCOUNT = re.compile(r"\d{12}")
_FIRST_BACKUP = timedelta(hours=26)
"""The time that a restored cluster gets for its first daily backup."""
_FIRST_READY = timedelta(hours=1)
"""The time that a cluster's first backup gets to become ready."""


class Freshness(StrEnum):
    """Whether a cluster's newest backup is recent enough."""

    FRESH = "fresh"
    OLD = "old"
    NONE = "none"
    AT_RISK = "at risk"
    """The last backup of a parked cluster is missing, or about to expire."""
    DRILL_FAILED = "restore test failed"
    NOT_APPLICABLE = "n/a"
    """AWS takes no backups without HSMs; one before activation holds no keys; or the first is not due yet."""


@dataclass(frozen=True, kw_only=True)
class BackupInputs(Inputs):
    """The inputs of a step or precondition about one backup."""

    backup: str


@dataclass(frozen=True, kw_only=True)
class BackupCopyInputs(BackupInputs):
    """The step inputs for copying a backup to `region`."""

    region: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupAge:
    """The result of `backup check` for one cluster: its newest READY backup, and the verdict on it."""

    cluster_id: str
    freshness: Freshness
    newest: Backup | None
    age: timedelta | None
    failed_drill: PastDrill | None = None
    parking: Parking | None = None


def can_be_deleted(
    backup: Backup, backups: Sequence[Backup], cluster: Cluster | None, drills: Sequence[PastDrill], region: str
) -> Precondition:
    """Return the precondition for deleting a backup of a cluster in this region.

    Args:
        backups: All backups of the cluster.
        cluster: The backup's cluster; None if AWS no longer lists it.
    """
    objection = ""
    fix = "delete an older backup instead: " + Command("backup list", cluster=SAME_CLUSTER)
    newest = newest_ready(backups, backup.cluster_id)
    if cluster is None or cluster.state is ClusterState.DELETED:
        objection = f"{backup.cluster_id} is deleted: its keys exist only in backups"
        fix = "hsmctl does not delete it; only to destroy the keys: " + aws_delete_command(backup.backup_id, region)
    elif not existing_hsms(cluster):
        objection = f"{cluster.cluster_id} has no HSMs: its keys exist only in backups"
        fix = "keep its backups until it has an HSM again, or is deleted"
    elif newest is not None and newest.backup_id == backup.backup_id:
        objection = f"it is the newest READY backup of {backup.cluster_id}"
    elif newest_ready(without_failed_backups(backups, drills), backup.cluster_id) == backup:
        objection = f"every newer backup of {backup.cluster_id} failed a restore test"
    return _deletion_check(backup, objection, "a newer backup is READY", fix)


def copy_can_be_deleted(
    copy: Backup, backups: Sequence[Backup], drills: Sequence[PastDrill], region: str
) -> Precondition:
    """Check that this region keeps a backup of the cluster that is no older than the copy to be deleted."""
    cluster_id = copy.source_cluster or copy.cluster_id
    others = [
        backup
        for backup in backups
        if cluster_id
        and cluster_id in (backup.source_cluster, backup.cluster_id)
        and backup.state is BackupState.READY
        and backup.backup_id != copy.backup_id
    ]
    successors = [backup for backup in others if backup.created and copy.created and backup.created >= copy.created]
    objection = ""
    if not others:
        objection = f"it is the only READY backup of {cluster_id or 'its cluster'} in {region}"
    elif not successors:
        objection = f"it is the newest READY backup of {cluster_id} in {region}"
    elif not without_failed_backups(successors, drills):
        objection = f"every newer backup of {cluster_id} in {region} failed a restore test"
    fix = f"first copy a newer backup to {region}; only to give up this copy: " + aws_delete_command(
        copy.backup_id, region
    )
    return _deletion_check(copy, objection, f"{region} keeps a READY backup of {cluster_id} that is no older", fix)


def _deletion_check(backup: Backup, objection: str, why_safe: str, fix: str) -> Precondition:
    """Build the precondition for a deletion; it holds if `objection` is empty."""
    return Precondition(
        key=CAN_BE_DELETED,
        what=f"{backup.backup_id} can be deleted",
        problem=f"{backup.backup_id} cannot be deleted",
        holds=not objection,
        inputs=BackupInputs(backup=backup.backup_id).stored(),
        why=objection or why_safe,
        fix=fix,
    )


def aws_delete_command(backup_id: str, region: str) -> str:
    """Return the AWS CLI's command to delete a backup, which is left to the operator if no HSM has the keys."""
    return AwsCommand(t"cloudhsmv2 delete-backup --backup-id {backup_id}", region=region)


def check_backup_age(
    cluster: Cluster, backups: Sequence[Backup], now: datetime, max_age: timedelta, returned_at: datetime | None = None
) -> BackupAge:
    """Compare the age of a cluster's newest READY backup with `max_age`.

    Args:
        returned_at: When the cluster last came back from having no HSMs. Until then no key could change and AWS could
            take no backup, so the limit counts from there.
    """
    newest = newest_ready(backups, cluster.cluster_id)
    age = None
    if newest and newest.created:
        age = max(now - newest.created, timedelta())  # AWS's clock may be ahead of ours
    if (
        not existing_hsms(cluster)
        or cluster.state.awaits_activation
        or is_first_backup_under_way(backups, now)
        or (age is None and was_restored_within(cluster, now, min(max_age, _FIRST_BACKUP)))
    ):
        freshness = Freshness.NOT_APPLICABLE
    elif age is None:
        freshness = Freshness.NONE
    elif age <= max_age or (returned_at and now - returned_at <= max_age):
        freshness = Freshness.FRESH
    else:
        freshness = Freshness.OLD
    return BackupAge(cluster_id=cluster.cluster_id, freshness=freshness, newest=newest, age=age)


def new_backup_fix(cluster_id: str) -> Fix:
    """Return advice on how to get a new backup.

    AWS takes none on request, but takes one when an HSM is added or removed (user guide, backups).
    """
    says = (
        "if AWS has taken none for a day, tell AWS Support. To get a backup now, add an HSM, "
        "which is billed until you remove it"
    )
    return Fix(command=Command("hsm add", cluster=cluster_id), says=says, title="Add an HSM to get a backup")


def awaits_first_backup(cluster: Cluster, backups: Sequence[Backup], now: datetime) -> bool:
    """Return whether the cluster was just restored, and AWS has not yet had to take a backup of it."""
    return newest_ready(backups, cluster.cluster_id) is None and was_restored_within(cluster, now, _FIRST_BACKUP)


def is_first_backup_under_way(backups: Sequence[Backup], now: datetime) -> bool:
    """Return whether the cluster has backups, and all of them are recent and still being created."""
    return bool(backups) and all(
        backup.state is BackupState.CREATE_IN_PROGRESS and backup.created and now - backup.created <= _FIRST_READY
        for backup in backups
    )


def was_restored_within(cluster: Cluster, now: datetime, period: timedelta) -> bool:
    """Return whether the cluster was created from a backup at most this long ago."""
    return bool(cluster.source_backup_id and cluster.created and now - cluster.created <= period)


def with_parking(backup_age: BackupAge, parking: Parking | None) -> BackupAge:
    """Replace the verdict if the cluster is parked: its backup may be old, but must not expire."""
    if parking is None:
        return backup_age
    freshness = Freshness.AT_RISK if parking.risk else Freshness.NOT_APPLICABLE
    return replace(backup_age, freshness=freshness, parking=parking)


def with_drills(backup_age: BackupAge, drills: Sequence[PastDrill]) -> BackupAge:
    """Take drills into account: a recent backup is not enough while a drill of the cluster has failed."""
    failed_drill = unresolved_failure(backup_age.cluster_id, drills)
    freshness = backup_age.freshness
    if failed_drill and freshness in (Freshness.FRESH, Freshness.NOT_APPLICABLE):
        freshness = Freshness.DRILL_FAILED
    return replace(backup_age, failed_drill=failed_drill, freshness=freshness)


def is_ready(backup: Backup) -> Precondition:
    """Check that the backup is READY, which copying and sharing need."""
    why = f"it is {backup.state.upper()}"
    if backup.state is BackupState.READY:
        why = f"a backup of {backup.cluster_id}"
    fix = Command("backup list", cluster=SAME_CLUSTER)
    if backup.state is BackupState.PENDING_DELETION:
        fix = Command("backup restore", backup.backup_id, cluster=None)
    return Precondition(
        what=f"{backup.backup_id} is READY",
        problem=f"{backup.backup_id} is not READY",
        holds=backup.state is BackupState.READY,
        why=why,
        fix=fix,
    )


def check_accounts(accounts: Sequence[str]) -> None:
    """Refuse texts that are not account ids.

    Raises:
        UsageError: one of them is not 12 digits.
    """
    for account in accounts:
        if not _ACCOUNT.fullmatch(account):
            raise UsageError(f"account {account}", "an account ID has 12 digits", "--with 111122223333")


def sharing_policy(arn: str, accounts: Sequence[str]) -> str:
    """Return a resource policy that allows accounts to see and restore the backup."""
    statement = {
        "Sid": "HsmctlShare",
        "Effect": "Allow",
        "Principal": {"AWS": sorted(accounts)},
        "Action": list(_SHARED_ACTIONS),
        "Resource": arn,
    }
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def shared_with(policy: str | None) -> tuple[str, ...]:
    """Return the accounts in a resource policy, sorted; other principals are returned unchanged."""
    if not policy:
        return ()
    statements = _statements(policy)
    if statements is None:
        return ("a policy that is not JSON",)
    accounts = {_account_of(principal) for statement in statements for principal in _principals(statement)}
    return tuple(sorted(accounts))


def check_can_be_rewritten(backup: Backup, policy: str | None) -> None:
    """Raise Conflict if `sharing_policy` would allow the principals of the backup's policy more than they have."""
    statements = _statements(policy or "{}")
    if statements is None or not all(map(_allows_any_restore, statements)):
        raise Conflict(
            f"cannot change the policy of {backup.backup_id}",
            "it has restrictions that hsmctl would drop",
            "change it where it was written, such as in AWS RAM; or remove all sharing: "
            + Command("backup unshare", backup.backup_id, cluster=None),
        )


def _allows_any_restore(statement: Mapping[str, Any]) -> bool:
    allows_restore = statement.get("Effect") == "Allow" and "cloudhsm:CreateCluster" in statement.get("Action", ())
    return allows_restore and "Condition" not in statement


def _statements(policy: str) -> list[Mapping[str, Any]] | None:
    """Return the statements of a policy; None if it is not JSON."""
    try:
        statements = json.loads(policy).get("Statement", [])
    except ValueError:
        return None
    return statements if isinstance(statements, list) else [statements]


def _principals(statement: Mapping[str, Any]) -> list[str]:
    """List a statement's principals, which IAM writes as `*`, or as one name or a list under `AWS`."""
    principals = statement.get("Principal", {})
    if isinstance(principals, dict):
        principals = principals.get("AWS", [])
    if isinstance(principals, str):
        return [principals]
    return list(principals)


def _account_of(principal: str) -> str:
    if match := re.fullmatch(r"arn:[^:]+:iam::(\d{12}):root", principal):
        return match[1]
    return principal
