"""Checks of the rules about backups."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import Command
from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import counted
from hsmctl.cluster.rules.backup import awaits_first_backup
from hsmctl.posture.rules.aws_commands import arn, aws
from hsmctl.posture.rules.facts import BackupCopies, BackupSharing, ClusterFacts
from hsmctl.posture.rules.observation import Observation, broken, kept, not_applicable, or_kept, unknown

LEAST_RETENTION = 90
"""Days; also CloudHSM's default."""
OLDEST_COPY = timedelta(days=30)
_LONGEST_RETENTION = timedelta(days=379)


def retention(cluster: Cluster, _: ClusterFacts) -> Iterator[Observation]:
    """BK-02."""
    days = cluster.backup_retention_days
    if days is None:
        yield unknown("AWS does not report the backup retention period")
    elif days < LEAST_RETENTION:
        yield broken(f"backups are deleted after {days} days")
    else:
        yield kept(f"backups are kept for {days} days")


def copies(found: BackupCopies, facts: ClusterFacts) -> Iterator[Observation]:
    """BK-03: one region with a recent copy is enough, unless that failed a restore test."""
    mine = sorted(_copies_of(found, facts.cluster), key=lambda each: each.created or facts.at, reverse=True)
    newest = next((each for each in mine if each not in found.failed), None)
    if newest is not None and newest.created is not None and facts.at - newest.created <= OLDEST_COPY:
        yield kept(f"{newest.backup_id} is a copy of a backup from {newest.created:%Y-%m-%d}")
    elif isinstance(facts.backups, Ok) and awaits_first_backup(facts.cluster, facts.backups.value, facts.at):
        yield not_applicable("the cluster was just restored, and has no backup of its own to copy yet")
    elif found.unread:
        yield _unread(found)
    elif found.denied and not found.regions:
        yield not_applicable("the organization's service control policies deny all other regions")
    elif mine and mine[0] in found.failed:
        says = f"the newest copy, {mine[0].backup_id}, is of a backup that failed a restore test"
        yield broken(says, fix=_copy_command(found, mine[0], facts))
    else:
        says = (
            f"the newest copy is of a backup from {newest.created:%Y-%m-%d}" if newest else "no other region has a copy"
        )
        yield broken(says, fix=_copy_command(found, newest, facts))
    yield from _denied(found)


def _copy_command(found: BackupCopies, last: Backup | None, facts: ClusterFacts) -> str:
    """Copy the newest backup to the region of the last copy, or to one in the same part of the world."""
    known = facts.backups.value if isinstance(facts.backups, Ok) else ()
    ready = newest_first(known, facts.cluster, BackupState.READY)
    here = facts.cluster.region
    near = (each for each in sorted(found.regions) if each.split("-")[0] == here.split("-")[0])
    region = max(near, key=lambda each: each[:-1] == here[:-1], default="REGION")
    if ready:
        return Command(
            "backup copy", ready[0].backup_id, cluster=None, options={"--to": (last and _region(last)) or region}
        )
    return ""


def sharing(found: BackupSharing, facts: ClusterFacts) -> Iterator[Observation]:
    """BK-04."""
    region = facts.cluster.region

    def fix(backup: str, account: str) -> str:
        if account.isdigit():
            return Command("backup unshare", backup, cluster=None, options={"--with": account})
        resource = arn("cloudhsm", region, facts.account, f"backup/{backup}")
        return aws(region, f"cloudhsmv2 delete-resource-policy --resource-arn {resource}")

    shared = (
        broken(f"{backup} is shared with {account}", account, fix(backup, account))
        for backup, accounts in found.accounts.items()
        for account in accounts
        if account != facts.account
    )
    return or_kept(shared, f"{counted(len(found.accounts), 'backup')} in {region}, none shared with another account")


def deleted_early(backups: Sequence[Backup], facts: ClusterFacts) -> Iterator[Observation]:
    """BK-05."""
    found = (
        broken(
            f"{each.backup_id} of {each.created:%Y-%m-%d} is pending deletion",
            each.backup_id,
            Command("backup restore", each.backup_id, cluster=None),
        )
        for each in pending_early(backups, facts.cluster, facts.at)
    )
    return or_kept(found, "no backup within the retention period is pending deletion")


def retained(backups: Sequence[Backup], facts: ClusterFacts) -> Iterator[Observation]:
    """BK-06."""
    ready = newest_first(backups, facts.cluster, BackupState.READY)
    if forever := [each.backup_id for each in ready if each.never_expires]:
        yield kept(f"{forever[0]} never expires")
    elif ready:
        yield broken("every backup expires", fix=Command("backup retain", ready[0].backup_id, cluster=None))
    else:
        yield not_applicable("there are no backups")


def old_copies(found: BackupCopies, facts: ClusterFacts) -> Iterator[Observation]:
    """BK-07: the retention period does not apply to copies."""
    mine = _copies_of(found, facts.cluster)
    old = [each for each in mine if each.created and facts.at - each.created > _LONGEST_RETENTION]
    for each in old:
        fix = Command("backup list", cluster=None, options={"--region": _region(each)})
        yield broken(f"{each.backup_id} in {_region(each)} is from {each.created:%Y-%m-%d}", each.backup_id, fix)
    if found.unread:
        yield _unread(found)
    elif not old:
        yield kept(f"{counted(len(mine), 'backup')} in other regions, none older than {_LONGEST_RETENTION.days} days")
    yield from _denied(found)


def pending_early(backups: Sequence[Backup], cluster: Cluster, now: datetime) -> list[Backup]:
    """The cluster's backups that are pending deletion although they have not expired."""
    oldest = now - timedelta(days=cluster.backup_retention_days or LEAST_RETENTION)
    pending = newest_first(backups, cluster, BackupState.PENDING_DELETION)
    return [each for each in pending if each.created and each.created > oldest]


def newest_first(backups: Sequence[Backup], cluster: Cluster, state: BackupState) -> list[Backup]:
    """The cluster's backups in this state."""
    mine = (each for each in backups if each.cluster_id == cluster.cluster_id and each.state is state and each.created)
    return sorted(mine, key=lambda each: str(each.created), reverse=True)


def _copies_of(found: BackupCopies, cluster: Cluster) -> list[Backup]:
    ready = (each for each in found.copies if each.state is BackupState.READY and each.created)
    return [each for each in ready if each.source_cluster == cluster.cluster_id]


def _region(backup: Backup) -> str:
    return "".join(backup.arn.split(":")[3:4])


def _denied(found: BackupCopies) -> Iterator[Observation]:
    if found.denied and found.regions:
        yield not_applicable(f"the organization's service control policies deny {', '.join(sorted(found.denied))}")


def _unread(found: BackupCopies) -> Observation:
    return unknown(
        f"not all regions could be read: {', '.join(found.unread)}", fix=Command("iam policy", "auditor", cluster=None)
    )
