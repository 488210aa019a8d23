"""The posture rules about a cluster's backups and their copies in other regions (BK).

Each decorator declares a rule. Its function gets the fact that `needs` names and all facts of the cluster, and yields
findings: `broken` (failed), `kept` (passed), `unknown` or `not_applicable`.
"""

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
"""The shortest retention period that passes, in days. It is also CloudHSM's default."""
OLDEST_COPY = timedelta(days=30)
"""The greatest age at which a copy in another region still counts as recent."""
_LONGEST_RETENTION = timedelta(days=379)
"""The longest retention period that CloudHSM allows."""


def retention(cluster: Cluster, _: ClusterFacts) -> Iterator[Observation]:
    """Check that backups are kept for at least 90 days (BK-02)."""
    days = cluster.backup_retention_days
    if days is None:
        yield unknown("AWS does not report the backup retention period")
    elif days < LEAST_RETENTION:
        yield broken(f"backups are deleted after {days} days")
    else:
        yield kept(f"backups are kept for {days} days")


def copies(found: BackupCopies, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that another region has a recent copy of a backup that has not failed a restore test (BK-03)."""
    cluster_copies = sorted(_copies_of(found, facts.cluster), key=lambda copy: copy.created or facts.at, reverse=True)
    newest = next((copy for copy in cluster_copies if copy not in found.failed), None)
    if newest is not None and newest.created is not None and facts.at - newest.created <= OLDEST_COPY:
        yield kept(f"{newest.backup_id} is a copy of a backup from {newest.created:%Y-%m-%d}")
    elif isinstance(facts.backups, Ok) and awaits_first_backup(facts.cluster, facts.backups.value, facts.at):
        yield not_applicable("the cluster was just restored, and has no backup of its own to copy yet")
    elif found.unread:
        yield _unread_regions_finding(found)
    elif found.denied and not found.regions:
        yield not_applicable("the organization's service control policies deny all other regions")
    elif cluster_copies and cluster_copies[0] in found.failed:
        says = f"the newest copy, {cluster_copies[0].backup_id}, is of a backup that failed a restore test"
        yield broken(says, fix=_copy_command(found, cluster_copies[0], facts))
    else:
        says = (
            f"the newest copy is of a backup from {newest.created:%Y-%m-%d}" if newest else "no other region has a copy"
        )
        yield broken(says, fix=_copy_command(found, newest, facts))
    yield from _denied_regions_findings(found)


def _copy_command(elsewhere: BackupCopies, last_copy: Backup | None, facts: ClusterFacts) -> str:
    """Return the command that copies the newest backup to another region; empty if there is no backup.

    The target is the region of `last_copy`, or else a region in the same part of the world.
    """
    backups = facts.backups.value if isinstance(facts.backups, Ok) else ()
    ready = newest_first(backups, facts.cluster, BackupState.READY)
    home_region = facts.cluster.region
    nearby_regions = (name for name in sorted(elsewhere.regions) if name.split("-")[0] == home_region.split("-")[0])
    region = max(nearby_regions, key=lambda name: name[:-1] == home_region[:-1], default="REGION")
    if ready:
        return Command(
            "backup copy",
            ready[0].backup_id,
            cluster=None,
            options={"--to": (last_copy and _region(last_copy)) or region},
        )
    return ""


def sharing(shares: BackupSharing, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that no backup is shared with another account (BK-04)."""
    region = facts.cluster.region

    def unshare_command(backup: str, account: str) -> str:
        if account.isdigit():
            return Command("backup unshare", backup, cluster=None, options={"--with": account})
        resource = arn("cloudhsm", region, facts.account, f"backup/{backup}")
        return aws(region, f"cloudhsmv2 delete-resource-policy --resource-arn {resource}")

    shared = (
        broken(f"{backup} is shared with {account}", account, unshare_command(backup, account))
        for backup, accounts in shares.accounts.items()
        for account in accounts
        if account != facts.account
    )
    return or_kept(shared, f"{counted(len(shares.accounts), 'backup')} in {region}, none shared with another account")


def deleted_early(backups: Sequence[Backup], facts: ClusterFacts) -> Iterator[Observation]:
    """Check that no backup was deleted before its retention period ended (BK-05)."""
    findings = (
        broken(
            f"{backup.backup_id} of {backup.created:%Y-%m-%d} is pending deletion",
            backup.backup_id,
            Command("backup restore", backup.backup_id, cluster=None),
        )
        for backup in pending_early(backups, facts.cluster, facts.at)
    )
    return or_kept(findings, "no backup within the retention period is pending deletion")


def retained(backups: Sequence[Backup], facts: ClusterFacts) -> Iterator[Observation]:
    """Check that at least one backup never expires (BK-06)."""
    ready = newest_first(backups, facts.cluster, BackupState.READY)
    if permanent_ids := [backup.backup_id for backup in ready if backup.never_expires]:
        yield kept(f"{permanent_ids[0]} never expires")
    elif ready:
        yield broken("every backup expires", fix=Command("backup retain", ready[0].backup_id, cluster=None))
    else:
        yield not_applicable("there are no backups")


def old_copies(elsewhere: BackupCopies, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that no copy in another region is very old (BK-07). The retention period does not apply to copies."""
    cluster_copies = _copies_of(elsewhere, facts.cluster)
    old = [copy for copy in cluster_copies if copy.created and facts.at - copy.created > _LONGEST_RETENTION]
    for copy in old:
        fix = Command("backup list", cluster=None, options={"--region": _region(copy)})
        yield broken(f"{copy.backup_id} in {_region(copy)} is from {copy.created:%Y-%m-%d}", copy.backup_id, fix)
    if elsewhere.unread:
        yield _unread_regions_finding(elsewhere)
    elif not old:
        yield kept(
            f"{counted(len(cluster_copies), 'backup')} in other regions, none older than {_LONGEST_RETENTION.days} days"
        )
    yield from _denied_regions_findings(elsewhere)


def pending_early(backups: Sequence[Backup], cluster: Cluster, now: datetime) -> list[Backup]:
    """Return the cluster's backups that are pending deletion although they have not expired."""
    oldest = now - timedelta(days=cluster.backup_retention_days or LEAST_RETENTION)
    pending = newest_first(backups, cluster, BackupState.PENDING_DELETION)
    return [backup for backup in pending if backup.created and backup.created > oldest]


def newest_first(backups: Sequence[Backup], cluster: Cluster, state: BackupState) -> list[Backup]:
    """Return the cluster's backups that are in this state, newest first."""
    matching = (
        backup
        for backup in backups
        if backup.cluster_id == cluster.cluster_id and backup.state is state and backup.created
    )
    return sorted(matching, key=lambda backup: str(backup.created), reverse=True)


def _copies_of(elsewhere: BackupCopies, cluster: Cluster) -> list[Backup]:
    """Return the ready copies of this cluster's backups."""
    ready = (copy for copy in elsewhere.copies if copy.state is BackupState.READY and copy.created)
    return [copy for copy in ready if copy.source_cluster == cluster.cluster_id]


def _region(backup: Backup) -> str:
    return "".join(backup.arn.split(":")[3:4])


def _denied_regions_findings(elsewhere: BackupCopies) -> Iterator[Observation]:
    """Yield a remark on the regions that the organization denies, if any other region could be read."""
    if elsewhere.denied and elsewhere.regions:
        yield not_applicable(f"the organization's service control policies deny {', '.join(sorted(elsewhere.denied))}")


def _unread_regions_finding(elsewhere: BackupCopies) -> Observation:
    return unknown(
        f"not all regions could be read: {', '.join(elsewhere.unread)}",
        fix=Command("iam policy", "auditor", cluster=None),
    )
