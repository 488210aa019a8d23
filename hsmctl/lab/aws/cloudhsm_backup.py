"""The backup operations of the lab's emulated CloudHSM API: create, list, copy, delete, restore, expire and share.

A function named after an API operation takes the members of the request and returns those of the answer; `cloudhsm.py`
dispatches to it. A backup is a record plus its "contents", a folder with the users and keys of an ACTIVE HSM. Copies in
other regions share that folder, which is deleted with the last copy.
"""

import json
import shutil
from collections.abc import Callable, Mapping
from dataclasses import replace

from hsmctl.aws.cluster import BackupState
from hsmctl.lab.aws.cloudhsm_request import ServiceContext, filter_records, invalid, not_found, paginate
from hsmctl.lab.aws.cloudhsm_state import BackupRecord, ClusterRecord, RegionRecord, new_id
from hsmctl.lab.aws.cloudhsm_tag import parse_tag_list, tag_list
from hsmctl.lab.aws.json_model import Members, standard_regions
from hsmctl.lab.hsm_processes import ProcessState

DAY = 86_400.0
KEPT_DELETED = 3_600.0
"""Seconds for which deleted clusters and backups are still listed; AWS does not document the time."""

_RESTORABLE_SECONDS = 7 * DAY
_PAGE_SIZE = 50
_FILTERS: Mapping[str, Callable[[BackupRecord], str | None]] = {
    "backupIds": lambda backup: backup.backup_id,
    "sourceBackupIds": lambda backup: backup.source_backup,
    "clusterIds": lambda backup: backup.cluster_id,
    "states": lambda backup: backup.state.upper(),
    "neverExpires": lambda backup: str(backup.never_expires).lower(),
}


def working_ids(context: ServiceContext, cluster: ClusterRecord) -> list[str]:
    """Return the ACTIVE HSMs whose contents can be read."""
    failed = (ProcessState.DEAD, ProcessState.UNRESPONSIVE)
    return [hsm.hsm_id for hsm in cluster.active_hsms if context.processes.state(hsm.hsm_id) not in failed]


def take_backup(context: ServiceContext, cluster: ClusterRecord) -> None:
    """Create a backup, as CloudHSM does at activation and when an HSM is added or removed (user guide, backups).

    Uses the first ACTIVE HSM that works; if none does, no backup is created.
    """
    backup_id = new_id("backup")
    if not any(context.processes.back_up(hsm_id, backup_id) for hsm_id in working_ids(context, cluster)):
        return
    context.region.backups[backup_id] = BackupRecord(
        backup_id=backup_id,
        content=backup_id,
        certificate=cluster.certificates["ClusterCertificate"],
        hsm_type=cluster.hsm_type,
        mode=cluster.mode,
        cluster_id=cluster.cluster_id,
        created=context.now,
        state=BackupState.CREATE_IN_PROGRESS,
        since=context.now,
    )


def repeat_backup(context: ServiceContext, request: Members) -> Members:
    """Add a daily backup that shares the contents of the cluster's last one. Used for the demo's history."""
    backups = context.region.backups
    for last_backup in [backup for backup in backups.values() if backup.cluster_id == request["ClusterId"]][-1:]:
        backup_id = new_id("backup")
        backups[backup_id] = replace(last_backup, backup_id=backup_id, created=context.now, since=context.now, tags={})
    return {}


def backup_to_restore(context: ServiceContext, cluster: ClusterRecord) -> BackupRecord | None:
    """Return the backup from which the first HSM of an empty cluster is restored, or None.

    This is the cluster's newest READY backup, or else the backup that the cluster was created from.
    """
    backups = context.region.backups
    source = backups.get(cluster.source_backup or "")
    cluster_backups = [backup for backup in backups.values() if backup.cluster_id == cluster.cluster_id]
    ready = [backup for backup in (source, *cluster_backups) if backup and backup.state is BackupState.READY]
    if ready:
        return ready[-1]
    return None


def apply_backup_changes(context: ServiceContext) -> None:
    """Apply all state changes of backups that are due."""
    for backup in list(context.region.backups.values()):
        if backup.state is BackupState.CREATE_IN_PROGRESS and context.is_due(backup.since):
            backup.state = BackupState.READY
            backup.since = context.now
        elif backup.state is BackupState.PENDING_DELETION and (backup.deleted or 0) <= context.now:
            backup.state = BackupState.DELETED
            backup.since = context.now
        elif backup.state is BackupState.DELETED and backup.since + KEPT_DELETED <= context.now:
            _remove_backup(context, backup)
    for cluster in context.region.clusters.values():
        _apply_retention(context, cluster)


def delete_orphaned_contents(context: ServiceContext) -> None:
    """Delete the folders that no backup uses, left by a crash before the backup's record was saved."""
    folders = context.backups.iterdir() if context.backups.exists() else ()
    for folder in folders:
        if not context.state.is_content_used(folder.name):
            shutil.rmtree(folder)


def describe_backups(context: ServiceContext, request: Members) -> Members:
    """Answer DescribeBackups. `Shared` finds nothing, because the lab has only one account."""
    records = [] if request.get("Shared") else list(context.region.backups.values())
    matches = sorted(
        filter_records(request, records, _FILTERS),
        key=lambda item: (item[1].created, item[0]),
        reverse=not request.get("SortAscending"),
    )
    backups, next_token = paginate(request, matches, _PAGE_SIZE)
    return {"Backups": [_describe_backup(context, backup) for backup in backups], "NextToken": next_token}


def copy_backup_to_region(context: ServiceContext, request: Members) -> Members:
    """Answer CopyBackupToRegion. The copy gets a new id, which the answer does not contain."""
    source = context.backup(request["BackupId"])
    destination = request["DestinationRegion"]
    if source.state is not BackupState.READY:
        raise invalid(f"Backup '{source.backup_id}' is {source.state.upper()}, not READY.")
    if destination == context.region.name or destination not in standard_regions():
        raise invalid(f"A backup of {context.region.name} cannot be copied to {destination}.")
    tags = parse_tag_list(request["TagList"]) if "TagList" in request else dict(source.tags)
    copy = _add_copy(context, source, context.state.region(destination), tags)
    return {
        "DestinationBackup": {
            "CreateTimestamp": copy.created,
            "SourceRegion": copy.source_region,
            "SourceBackup": copy.source_backup,
            "SourceCluster": copy.source_cluster,
        }
    }


def delete_backup(context: ServiceContext, request: Members) -> Members:
    """Answer DeleteBackup: schedule a READY backup for deletion in seven days."""
    backup = context.backup(request["BackupId"])
    if backup.state is not BackupState.READY:
        raise invalid(f"Backup '{backup.backup_id}' is {backup.state.upper()}, not READY.")
    _schedule_deletion(context, backup)
    return {"Backup": _describe_backup(context, backup)}


def restore_backup(context: ServiceContext, request: Members) -> Members:
    """Answer RestoreBackup: cancel a pending deletion."""
    backup = context.backup(request["BackupId"])
    if backup.state is not BackupState.PENDING_DELETION:
        raise invalid(f"Backup '{backup.backup_id}' is {backup.state.upper()}, not PENDING_DELETION.")
    backup.state = BackupState.READY
    backup.since = context.now
    backup.deleted = None
    return {"Backup": _describe_backup(context, backup)}


def modify_backup_attributes(context: ServiceContext, request: Members) -> Members:
    """Answer ModifyBackupAttributes: exempt a backup from the retention policy, or end the exemption."""
    backup = context.backup(request["BackupId"])
    backup.never_expires = request["NeverExpires"]
    return {"Backup": _describe_backup(context, backup)}


def _remove_backup(context: ServiceContext, backup: BackupRecord) -> None:
    """Remove a backup, and its contents unless a copy still uses them."""
    del context.region.backups[backup.backup_id]
    if not context.state.is_content_used(backup.content):
        shutil.rmtree(context.backups / backup.content, ignore_errors=True)


def _add_copy(
    context: ServiceContext, source: BackupRecord, destination: RegionRecord, tags: dict[str, str]
) -> BackupRecord:
    """Create the record of a copy in another region."""
    copy = BackupRecord(
        backup_id=new_id("backup"),
        content=source.content,
        certificate=source.certificate,
        hsm_type=source.hsm_type,
        mode=source.mode,
        created=source.created,
        copied=context.now,
        source_region=context.region.name,
        source_backup=source.backup_id,
        source_cluster=source.cluster_id or source.source_cluster,
        state=BackupState.CREATE_IN_PROGRESS,
        since=context.now,
        tags=tags,
    )
    destination.backups[copy.backup_id] = copy
    return copy


def _apply_retention(context: ServiceContext, cluster: ClusterRecord) -> None:
    """Delete backups older than the retention time, but never a cluster's last backup (user guide, retention)."""
    ready = [
        backup
        for backup in context.region.backups.values()
        if backup.cluster_id == cluster.cluster_id and backup.state is BackupState.READY
    ]
    for backup in ready[:-1]:
        if not backup.never_expires and backup.created + int(cluster.retention_days) * DAY <= context.now:
            _schedule_deletion(context, backup)


def _schedule_deletion(context: ServiceContext, backup: BackupRecord) -> None:
    """Schedule the deletion of a backup; until then it can be restored."""
    backup.state = BackupState.PENDING_DELETION
    backup.since = context.now
    backup.deleted = context.now + _RESTORABLE_SECONDS


def _describe_backup(context: ServiceContext, backup: BackupRecord) -> Members:
    """Return a backup in the format of DescribeBackups."""
    return {
        "BackupId": backup.backup_id,
        "BackupArn": context.backup_arn(backup.backup_id),
        "BackupState": backup.state.upper(),
        "ClusterId": backup.cluster_id,
        "CreateTimestamp": backup.created,
        "CopyTimestamp": backup.copied,
        "NeverExpires": backup.never_expires,
        "SourceRegion": backup.source_region,
        "SourceBackup": backup.source_backup,
        "SourceCluster": backup.source_cluster,
        "DeleteTimestamp": backup.deleted,
        "TagList": tag_list(backup.tags),
        "HsmType": backup.hsm_type,
        "Mode": backup.mode,
    }


def put_resource_policy(context: ServiceContext, request: Members) -> Members:
    """Answer PutResourcePolicy for a READY backup. With only one account, policies are not enforced."""
    backup = _find_backup_by_arn(context, request)
    if backup.state is not BackupState.READY:
        raise invalid(f"Backup '{backup.backup_id}' is {backup.state.upper()}, not READY.")
    backup.policy = _validate_policy(request)
    return {"ResourceArn": request["ResourceArn"], "Policy": backup.policy}


def get_resource_policy(context: ServiceContext, request: Members) -> Members:
    """Answer GetResourcePolicy. AWS gives a backup that is not shared an empty policy."""
    return {"Policy": _find_backup_by_arn(context, request).policy or "{}"}


def delete_resource_policy(context: ServiceContext, request: Members) -> Members:
    """Answer DeleteResourcePolicy."""
    backup = _find_backup_by_arn(context, request)
    policy = _require_policy(backup)
    backup.policy = None
    return {"ResourceArn": request["ResourceArn"], "Policy": policy}


def _find_backup_by_arn(context: ServiceContext, request: Members) -> BackupRecord:
    """Return the backup that `ResourceArn` names. Only backups have policies (API reference, PutResourcePolicy)."""
    arn = request.get("ResourceArn")
    if not arn:
        raise invalid("ResourceArn must be given.")
    backup_id = arn.rpartition("/")[2]
    if not backup_id.startswith("backup-"):
        raise invalid("Only backups have resource policies.")
    if arn != context.backup_arn(backup_id):
        raise not_found(f"{arn} does not exist in this region and account.")
    return context.backup(backup_id)


def _validate_policy(request: Members) -> str:
    """Return the policy text of a request; raise AwsError unless it is a JSON object with statements."""
    text: str = request.get("Policy") or ""
    try:
        document = json.loads(text)
    except ValueError as error:
        raise invalid("The policy is not JSON.") from error
    if not isinstance(document, dict) or not document.get("Statement"):
        raise invalid("The policy has no Statement.")
    return text


def _require_policy(backup: BackupRecord) -> str:
    """Return the backup's resource policy; raise AwsError if it has none."""
    if backup.policy is None:
        raise not_found(f"Backup '{backup.backup_id}' has no resource policy.")
    return backup.policy
