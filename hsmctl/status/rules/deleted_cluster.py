"""Reports a deleted cluster that a command or the settings still name, with the backup that brings it back."""

from __future__ import annotations

from datetime import timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.evidence import Ok, value_or
from hsmctl.base.fix import Fix
from hsmctl.cluster.rules.past_drills import without_failed_backups
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import AlternativeStep, NextStep, StepAction, format_minute

_RESTORABLE = (BackupState.READY, BackupState.PENDING_DELETION)


def deleted_cluster_problem(facts: Facts, end_of_watch: Fix) -> Problem:
    """Return the problem. Only a person knows whether the cluster was retired, so it has no fix for scripts."""
    brief = "deleted" if facts.cluster.state is ClusterState.DELETED else "being deleted"
    backups = without_failed_backups(value_or(facts.backups, ()), value_or(facts.drills, ()))
    usable = [backup for backup in backups if backup.state in _RESTORABLE]
    newest = max(usable, key=lambda backup: str(backup.created), default=None)
    title = "If it is retired, stop watching it"
    steps: list[NextStep] = [
        AlternativeStep(StepAction.REPLACE, title, end_of_watch.says, end_of_watch.command, due=True)
    ]
    if newest and (restored := _restored_from(newest, facts)):
        says = f"the cluster is {brief}, and was restored as {restored.cluster_id}"
    else:
        says = f"the cluster is {brief}, so none of its keys can be used"
        steps.insert(0, _restore_step(newest, facts))
    return Problem(
        topic=StatusTopic.STATE,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.STATE,
        brief=brief,
        says=says,
        remedy=Remedy(suggestion=steps[0].fix, steps=tuple(steps)),
    )


def _restored_from(backup: Backup, facts: Facts) -> Cluster | None:
    for other in value_or(facts.region_clusters, ()):
        if other.source_backup_id == backup.backup_id and not (other.is_temporary or other.state.is_deleted):
            return other
    return None


def _restore_step(backup: Backup | None, facts: Facts) -> NextStep:
    cluster = facts.cluster
    if not isinstance(facts.backups, Ok):
        listing = Command("backup list", cluster=cluster.cluster_id)
        return NextStep(StepAction.REPLACE, "Look for a backup to restore", "", listing, due=True)
    if backup is None:
        says = f"It has no usable backup in {cluster.region}. Look for a copy in another region, or ask AWS Support."
        return NextStep(StepAction.REPLACE, "", says, due=True)
    if backup.state is BackupState.PENDING_DELETION:
        says = f"That is possible until {format_minute(backup.deleted)}." if backup.deleted else ""
        undelete = Command("backup undelete", backup.backup_id, cluster=None)
        return NextStep(StepAction.REPLACE, "First get its deleted backup back", says, undelete, due=True)
    options: dict[str, OptionValue] = {"--from-backup": backup.backup_id, "--save": True}
    if facts.size.min_hsms:
        options["--hsms"] = str(facts.size.min_hsms)
    options["--subnet"] = tuple(cluster.subnets.values()) or (Blank("SUBNET1"), Blank("SUBNET2"))
    restore = Command("cluster up", cluster.name or Blank("NAME"), cluster=None, options=options)
    taken = f" of {format_minute(backup.created)}" if backup.created else ""
    return NextStep(StepAction.REPLACE, f"Restore its backup{taken}", _last_day(backup, facts), restore, due=True)


def _last_day(backup: Backup, facts: Facts) -> str:
    """AWS spares a cluster's last backup, but does not say that this holds for a deleted cluster."""
    if backup.never_expires:
        return "That backup does not expire."
    retention_days = facts.cluster.backup_retention_days
    retain = Command("backup retain", backup.backup_id, cluster=None)
    if not (backup.created and retention_days):
        return "AWS no longer shows when that backup expires; " + retain + " keeps it."
    last_day = backup.created + timedelta(days=retention_days)
    return f"The last day of its retention is {last_day:%Y-%m-%d}; " + retain + " keeps it."
