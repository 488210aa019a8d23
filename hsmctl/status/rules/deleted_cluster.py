"""Reports a deleted cluster that a command or the settings still name, with the backup that brings it back."""

from datetime import timedelta

from hsmctl.aws.cluster import Backup, BackupState, ClusterState
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.evidence import Ok, value_or
from hsmctl.base.settings.hints import SECTION_NAME, ClusterSection
from hsmctl.cluster.rules.past_drills import without_failed_backups
from hsmctl.cluster.rules.retired_clusters import retired_ids
from hsmctl.status.rules.facts import DeletedWatch, Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import AlternativeStep, NextStep, StepAction, format_minute


def deleted_cluster_problem(facts: Facts, watch: DeletedWatch) -> Problem:
    """Return the problem. Only a person knows whether the cluster was retired, so it has no fix for scripts."""
    brief = "deleted" if facts.cluster.state is ClusterState.DELETED else "being deleted"
    backups = without_failed_backups(value_or(facts.backups, ()), value_or(facts.drills, ()))
    usable = [backup for backup in backups if backup.state is not BackupState.DELETED]
    newest = max(usable, key=lambda backup: str(backup.created), default=None)
    title = "If it is retired, stop watching it"
    steps: list[NextStep] = [AlternativeStep(StepAction.REPLACE, title, watch.end.says, watch.end.command, due=True)]
    restored_ids = _restored_ids(facts)
    says = f"the cluster is {brief}, so none of its keys can be used"
    if restored_ids:
        says = f"the cluster is {brief}, and a backup was restored as {', '.join(restored_ids.values())}"
    if newest is None or newest.backup_id not in restored_ids:
        # The deletion of its HSMs always leaves a newer backup than the one that its successor was restored from.
        has_successor = restored_ids and facts.cluster.cluster_id in retired_ids(value_or(facts.operations, ()))
        if not has_successor:
            steps.insert(0, _step_towards_restore(newest, facts, watch))
    return Problem(
        topic=StatusTopic.STATE,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.STATE,
        brief=brief,
        says=says,
        remedy=Remedy(suggestion=steps[0].fix, steps=tuple(steps)),
    )


def _restored_ids(facts: Facts) -> dict[str | None, str]:
    """Return the clusters that were restored from this one, by their backup."""
    backup_ids = {backup.backup_id for backup in value_or(facts.backups, ())}
    return {
        other.source_backup_id: other.cluster_id
        for other in value_or(facts.region_clusters, ())
        if other.source_backup_id in backup_ids and not (other.is_temporary or other.state.is_deleted)
    }


def _step_towards_restore(backup: Backup | None, facts: Facts, watch: DeletedWatch) -> NextStep:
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
    return _restore_step(backup, facts, watch)


def _restore_step(backup: Backup, facts: Facts, watch: DeletedWatch) -> NextStep:
    cluster = facts.cluster
    others = (other for other in value_or(facts.region_clusters, ()) if not other.state.is_deleted)
    name = cluster.name or "restored"
    if any(other.name == name for other in others):
        name += "-restored"
    says = _last_day(backup, facts)
    if cluster.state is not ClusterState.DELETED or backup.state is not BackupState.READY:
        says += " Wait until the cluster is deleted and that backup is READY."
    if watch.is_context_limited:
        says += " Use a context without the setting clusters."
    elif watch.has_section_by_id:
        rename = ClusterSection(cluster.cluster_id).command({SECTION_NAME: name})
        says += " First run " + rename + " to pass its settings on."
    options: dict[str, OptionValue] = {"--from-backup": backup.backup_id, "--save": True}
    if facts.size.min_hsms:
        options["--hsms"] = str(facts.size.min_hsms)
    options["--subnet"] = tuple(cluster.subnets.values()) or (Blank("SUBNET1"), Blank("SUBNET2"))
    restore = Command("cluster up", name, cluster=None, options=options)
    taken = f" of {format_minute(backup.created)}" if backup.created else ""
    return NextStep(StepAction.REPLACE, f"Restore its backup{taken}", says, restore, due=True)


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
