"""The posture rules about a cluster's backups and their copies in other regions (BK)."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Ok
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.backup import awaits_first_backup
from hsmctl.posture.rules.aws_commands import arn, aws
from hsmctl.posture.rules.facts import BackupCopies, BackupSharing, ClusterFacts
from hsmctl.posture.rules.observation import PostureFinding, broken, kept, kept_if_empty, not_applicable, unknown
from hsmctl.posture.rules.rule import cluster_rule
from hsmctl.posture.rules.status_findings import findings_from_status
from hsmctl.status.rules.problem import StatusTopic
from hsmctl.status.rules.status import ClusterStatus

MIN_RETENTION_DAYS = 90
"""The shortest retention period that passes, in days. It is also CloudHSM's default."""
OLDEST_COPY = timedelta(days=30)
"""The greatest age at which a copy in another region still counts as recent."""
_LONGEST_RETENTION = timedelta(days=379)
"""The longest retention period that CloudHSM allows."""


@cluster_rule(
    "BK-01",
    RuleSeverity.HIGH,
    says="there should be a backup from the last 26 hours",
    why="keys that are newer than the backup are lost with the cluster",
    fix=Command("hsm add", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, backups; NIST SP 800-53 CP-9",
    needs="status",
)
def check_recent_backup(status: ClusterStatus, _: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that AWS has taken a backup recently (BK-01)."""
    return findings_from_status(
        status, StatusTopic.BACKUP, default=not_applicable("AWS takes no backups while the cluster is in this state")
    )


@cluster_rule(
    "BK-02",
    RuleSeverity.MEDIUM,
    says="backups should be kept for at least 90 days",
    why="a loss that is noticed late cannot be undone",
    fix=Command("cluster modify", cluster=SAME_CLUSTER, options={"--retention": "90"}),
    basis="CloudHSM user guide, backup retention; PCI DSS 3.7",
    needs="cluster",
)
def check_retention(cluster: Cluster, _: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that backups are kept for at least 90 days (BK-02)."""
    days = cluster.backup_retention_days
    if days is None:
        yield unknown("AWS does not report the backup retention period")
    elif days < MIN_RETENTION_DAYS:
        yield broken(f"backups are deleted after {days} days")
    else:
        yield kept(f"backups are kept for {days} days")


@cluster_rule(
    "BK-03",
    RuleSeverity.HIGH,
    says="another region should have a copy of a backup from the last 30 days",
    why="losing the region means losing all keys",
    fix=Command("backup list", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, copying backups; NIST SP 800-53 CP-9(3)",
    needs="copies",
    also_needs=("backups",),
)
def check_recent_copy(elsewhere: BackupCopies, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that another region has a recent copy of a backup that has not failed a restore test (BK-03).

    Without such a copy the rule fails, with three exceptions. It does not apply to a just-restored cluster that has no
    backup yet. It is unknown if some region could not be read. It does not apply if service control policies deny all
    other regions.

    Args:
        elsewhere: The `copies` in other regions, and in `failed` those that failed a restore test. `regions` names the
            regions that were read, `denied` those that a service control policy denies, and `unread` those that gave
            another error.
    """
    cluster_copies = sorted(
        _copies_of(elsewhere, facts.cluster), key=lambda copy: copy.created or facts.at, reverse=True
    )
    newest = next((copy for copy in cluster_copies if copy not in elsewhere.failed), None)
    if newest is not None and newest.created is not None and facts.at - newest.created <= OLDEST_COPY:
        yield kept(f"{newest.backup_id} is a copy of a backup from {newest.created:%Y-%m-%d}")
    elif isinstance(facts.backups, Ok) and awaits_first_backup(facts.cluster, facts.backups.value, facts.at):
        yield not_applicable("the cluster was just restored, and has no backup of its own to copy yet")
    elif elsewhere.unread:
        yield _unread_regions_finding(elsewhere)
    elif elsewhere.denied and not elsewhere.regions:
        yield not_applicable("the organization's service control policies deny all other regions")
    elif cluster_copies and cluster_copies[0] in elsewhere.failed:
        says = f"the newest copy, {cluster_copies[0].backup_id}, is of a backup that failed a restore test"
        yield broken(says, fix=_copy_command(elsewhere, cluster_copies[0], facts))
    elif newest:
        says = f"the newest copy is of a backup from {newest.created:%Y-%m-%d}"
        yield broken(says, fix=_copy_command(elsewhere, newest, facts))
    else:
        yield broken("no other region has a copy", fix=_copy_command(elsewhere, None, facts))
    yield from _denied_regions_findings(elsewhere)


def _copy_command(elsewhere: BackupCopies, last_copy: Backup | None, facts: ClusterFacts) -> str:
    """Return the command that copies the newest backup to another region; empty if there is no backup.

    The target is the region of `last_copy`, or else a region in the same part of the world.
    """
    backups = facts.backups.value if isinstance(facts.backups, Ok) else ()
    ready = newest_first(backups, facts.cluster, BackupState.READY)
    home_region = facts.cluster.region
    nearby_regions = (name for name in sorted(elsewhere.regions) if name.split("-")[0] == home_region.split("-")[0])
    # Prefer a region that differs only in its number, such as eu-west-2 for eu-west-1.
    region = max(nearby_regions, key=lambda name: name[:-1] == home_region[:-1], default="REGION")
    if ready:
        return Command(
            "backup copy",
            ready[0].backup_id,
            cluster=None,
            options={"--to": (last_copy and _region_of(last_copy)) or region},
        )
    return ""


@cluster_rule(
    "BK-04",
    RuleSeverity.HIGH,
    says="backups should not be shared with other accounts",
    why="that account can create a cluster with all keys and users",
    basis="CloudHSM user guide, sharing backups; NIST SP 800-53 AC-3",
    needs="sharing",
)
def check_sharing(shares: BackupSharing, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that no backup is shared with another account (BK-04)."""
    region = facts.cluster.region

    def unshare_command(backup: str, account: str) -> str:
        if account.isdigit():
            return Command("backup unshare", backup, cluster=None, options={"--with": account})
        resource = arn("cloudhsm", region, facts.account, f"backup/{backup}")
        return aws(region, t"cloudhsmv2 delete-resource-policy --resource-arn {resource}")

    shared = (
        broken(f"{backup} is shared with {account}", account, unshare_command(backup, account))
        for backup, accounts in shares.accounts.items()
        for account in accounts
        if account != facts.account
    )
    return kept_if_empty(
        shared, f"{pluralize(len(shares.accounts), 'backup')} in {region}, none shared with another account"
    )


@cluster_rule(
    "BK-05",
    RuleSeverity.HIGH,
    says="backups should not be deleted before their retention period ends",
    why="after 7 days it cannot be restored",
    basis="CloudHSM user guide, backups; NIST SP 800-53 CP-9",
    needs="backups",
)
def check_early_deletions(backups: Sequence[Backup], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that no backup was deleted before its retention period ended (BK-05)."""
    findings = (
        broken(
            f"{backup.backup_id} of {backup.created:%Y-%m-%d} is pending deletion",
            backup.backup_id,
            Command("backup restore", backup.backup_id, cluster=None),
        )
        for backup in backups_deleted_early(backups, facts.cluster, facts.at)
    )
    return kept_if_empty(findings, "no backup within the retention period is pending deletion")


@cluster_rule(
    "BK-06",
    RuleSeverity.LOW,
    says="at least one backup should never expire",
    why="a key that was deleted before the retention period cannot be recovered",
    basis="CloudHSM user guide, backup retention",
    needs="backups",
)
def check_permanent_backup(backups: Sequence[Backup], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that at least one backup never expires (BK-06)."""
    ready = newest_first(backups, facts.cluster, BackupState.READY)
    if permanent_ids := [backup.backup_id for backup in ready if backup.never_expires]:
        yield kept(f"{permanent_ids[0]} never expires")
    elif ready:
        yield broken("every backup expires", fix=Command("backup retain", ready[0].backup_id, cluster=None))
    else:
        yield not_applicable("there are no backups")


@cluster_rule(
    "BK-07",
    RuleSeverity.LOW,
    says="copies in other regions should not be older than the longest retention period",
    why="copies never expire, and still contain keys that were deleted",
    basis="NIST SP 800-57 part 1, 8.3.4",
    needs="copies",
)
def check_old_copies(elsewhere: BackupCopies, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that no copy in another region is very old (BK-07). The retention period does not apply to copies."""
    cluster_copies = _copies_of(elsewhere, facts.cluster)
    old = [copy for copy in cluster_copies if copy.created and facts.at - copy.created > _LONGEST_RETENTION]
    for copy in old:
        fix = Command("backup list", cluster=None, options={"--region": _region_of(copy)})
        yield broken(f"{copy.backup_id} in {_region_of(copy)} is from {copy.created:%Y-%m-%d}", copy.backup_id, fix)
    if elsewhere.unread:
        yield _unread_regions_finding(elsewhere)
    elif elsewhere.denied and not elsewhere.regions:
        yield not_applicable("the organization's service control policies deny all other regions")
    elif not old:
        yield kept(
            f"{pluralize(len(cluster_copies), 'backup')} in other regions, "
            f"none older than {_LONGEST_RETENTION.days} days"
        )
    yield from _denied_regions_findings(elsewhere)


def backups_deleted_early(backups: Sequence[Backup], cluster: Cluster, now: datetime) -> list[Backup]:
    """Return the cluster's backups that are pending deletion although they have not expired."""
    oldest = now - timedelta(days=cluster.backup_retention_days or MIN_RETENTION_DAYS)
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


def _region_of(backup: Backup) -> str:
    return "".join(backup.arn.split(":")[3:4])


def _denied_regions_findings(elsewhere: BackupCopies) -> Iterator[PostureFinding]:
    """Yield a remark on the regions that the organization denies, if any other region could be read."""
    if elsewhere.denied and elsewhere.regions:
        yield not_applicable(f"the organization's service control policies deny {', '.join(sorted(elsewhere.denied))}")


def _unread_regions_finding(elsewhere: BackupCopies) -> PostureFinding:
    return unknown(
        f"not all regions could be read: {', '.join(elsewhere.unread)}",
        fix=elsewhere.unread_fix,
    )
