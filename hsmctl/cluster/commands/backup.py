"""The `backup` commands: list, copy, share, delete and undelete backups, and check their age."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

import click

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import age, instant, pluralize
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.parameters import CLUSTER_NAME
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.cluster.backups import BackupDetails, Backups
from hsmctl.cluster.rules.backup import BackupAge, Freshness, new_backup_fix
from hsmctl.cluster.rules.past_drills import PastDrill, next_drill
from hsmctl.token.rules.hsm_types import CURRENT_TYPE

_MARK_AND_LEVEL: Mapping[str, tuple[Mark, NagiosState]] = {
    Freshness.FRESH: (Mark.REPORTED, NagiosState.OK),
    Freshness.NOT_APPLICABLE: (Mark.UNPROVEN, NagiosState.OK),
    Freshness.OLD: (Mark.BAD, NagiosState.CRITICAL),
    Freshness.NONE: (Mark.BAD, NagiosState.CRITICAL),
    Freshness.AT_RISK: (Mark.BAD, NagiosState.CRITICAL),
    Freshness.DRILL_FAILED: (Mark.BAD, NagiosState.CRITICAL),
}
"""For each result of `backup check`, its symbol in the table and its Nagios state."""
STALE = frozenset(freshness for freshness, (_, level) in _MARK_AND_LEVEL.items() if level is NagiosState.CRITICAL)
"""The results for which `backup check` exits with 1."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupRow:
    """One backup."""

    backup_id: str
    arn: str | None
    state: str
    cluster_id: str | None
    """Null for a copy from another region."""
    created: datetime | None
    copied: datetime | None
    deleted: datetime | None
    """When a deleted backup can no longer be restored."""
    never_expires: bool
    hsm_type: str | None
    mode: str | None
    source_region: str | None
    source_backup: str | None
    source_cluster: str | None
    tags: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupInspected:
    """A backup, the accounts it is shared with, and whether it can be deleted."""

    backup: BackupRow
    shared_with: tuple[str, ...]
    sharing_unknown: str | None = None
    """Why AWS does not show the sharing of a backup that is not READY; `shared_with` is then empty."""
    spare: bool
    """Whether it can be deleted."""
    why: str
    restores_to: tuple[str, ...]
    """The HSM types and modes of clusters it can be restored to."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillRow:
    """A restore test: `backup_at` is when the backup was made, and `at` is when the test ran."""

    cluster_id: str
    backup_id: str
    backup_at: datetime
    at: datetime
    passed: bool
    says: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FreshnessRow:
    """A cluster's newest READY backup."""

    cluster_id: str
    freshness: str
    """One of fresh, old, none, at risk, restore test failed, and n/a. "at risk" means that the last backup of a parked
    cluster is missing or about to expire. "n/a" means that the cluster takes no backups or was just restored."""
    backup_id: str | None
    created: datetime | None
    age_seconds: int | None
    failed_drill: DrillRow | None
    """A failed restore drill, until the same backup or a newer one passes a test of what failed."""


def backup_row(backup: Backup) -> BackupRow:
    """Return the output row of a backup."""
    return BackupRow(
        backup_id=backup.backup_id,
        arn=backup.arn or None,
        state=backup.state,
        cluster_id=backup.cluster_id or None,
        created=backup.created,
        copied=backup.copied,
        deleted=backup.deleted,
        never_expires=backup.never_expires,
        hsm_type=backup.hsm_type or None,
        mode=backup.mode or None,
        source_region=backup.source_region or None,
        source_backup=backup.source_backup or None,
        source_cluster=backup.source_cluster or None,
        tags=backup.tags,
    )


def inspection_document(inspection: BackupDetails) -> BackupInspected:
    """Return the output of `backup inspect`."""
    backup = inspection.backup
    # AWS restores an hsm1.medium backup to hsm2m.medium in FIPS mode.
    return BackupInspected(
        backup=backup_row(backup),
        shared_with=inspection.shared_with,
        sharing_unknown=inspection.sharing_unknown,
        spare=inspection.deletable.holds,
        why=inspection.deletable.why,
        restores_to=(f"{CURRENT_TYPE.name} {backup.mode or 'FIPS'}",),
    )


def freshness_row(backup_age: BackupAge) -> FreshnessRow:
    """Return the output row of a cluster's newest backup."""
    newest = backup_age.newest
    age_seconds = None
    if backup_age.age is not None:
        age_seconds = int(backup_age.age.total_seconds())
    return FreshnessRow(
        cluster_id=backup_age.cluster_id,
        freshness=backup_age.freshness,
        backup_id=newest.backup_id if newest else None,
        created=newest.created if newest else None,
        age_seconds=age_seconds,
        failed_drill=_drill_row(backup_age.failed_drill) if backup_age.failed_drill else None,
    )


def _drill_row(drill: PastDrill) -> DrillRow:
    return DrillRow(
        cluster_id=drill.cluster_id,
        backup_id=drill.backup_id,
        backup_at=drill.backup_at,
        at=drill.at,
        passed=drill.passed,
        says=drill.says,
    )


def _instant_or_blank(moment: datetime | None) -> str:
    if moment is None:
        return ""
    return instant(moment)


def _cluster_cell(row: BackupRow, page: Page) -> str:
    if row.cluster_id:
        return page.clusters.short(row.cluster_id)
    return f"copy from {row.source_region}"


def _retention_cell(row: BackupRow) -> str:
    return "forever" if row.never_expires else ""


def _list_lines(rows: tuple[BackupRow, ...], page: Page) -> list[str]:
    columns: tuple[Column[BackupRow], ...] = (
        Column(title="", cell=lambda row: BackupState(row.state).mark.glyph),
        Column(title="BACKUP", cell=lambda row: row.backup_id),  # a restore needs the whole id
        Column(title="STATE", cell=lambda row: row.state.upper()),
        Column(title="AGE", cell=lambda row: age(page.now, row.created), right=True),
        Column(title="CLUSTER", cell=lambda row: _cluster_cell(row, page), shrinks=True),
        Column(title="RETENTION", cell=_retention_cell),
        Column(title="DELETED", cell=lambda row: _instant_or_blank(row.deleted)),
        Column(title="TYPE", cell=lambda row: row.hsm_type or "", wide=True),
        Column(title="MODE", cell=lambda row: row.mode or "", wide=True),
        Column(title="SOURCE", cell=lambda row: row.source_backup or "", wide=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _show_lines(backup: BackupRow, page: Page) -> list[str]:
    created = ""
    if backup.created:
        created = f"{instant(backup.created)} ({age(page.now, backup.created)})"
    retention = "forever" if backup.never_expires else "by its cluster's retention policy"
    return details(
        [
            ("backup", backup.backup_id),
            ("state", backup.state.upper()),
            ("cluster", backup.cluster_id or ""),
            ("created", created),
            ("copied", _instant_or_blank(backup.copied)),
            ("from", " ".join(part for part in (backup.source_region, backup.source_backup) if part)),
            ("deleted", _instant_or_blank(backup.deleted)),
            ("retention", retention),
            ("type", " ".join(part for part in (backup.hsm_type, backup.mode) if part)),
            ("arn", backup.arn or ""),
            ("tags", " ".join(f"{name}={value}" for name, value in backup.tags.items())),
        ]
    )


def _inspect_lines(inspection: BackupInspected, page: Page) -> Iterator[str]:
    yield from _show_lines(inspection.backup, page)
    yield ""
    if inspection.spare:
        yield f"{Mark.REPORTED.glyph} can be deleted: {inspection.why}"
    else:
        yield f"{Mark.ATTENTION.glyph} cannot be deleted: {inspection.why}"
    if inspection.sharing_unknown:
        yield f"  sharing unknown: {inspection.sharing_unknown}"
    else:
        yield f"  shared with {', '.join(inspection.shared_with) or 'no other account'}"
    yield f"  restores to {', '.join(inspection.restores_to)}; clients need the customer CA of the original cluster"


def _check_lines(rows: tuple[FreshnessRow, ...], page: Page) -> list[str]:
    columns: tuple[Column[FreshnessRow], ...] = (
        Column(title="", cell=lambda row: _MARK_AND_LEVEL[row.freshness][0].glyph),
        Column(title="CLUSTER", cell=lambda row: page.clusters.short(row.cluster_id), shrinks=True),
        Column(title="STATUS", cell=lambda row: row.freshness),
        Column(title="AGE", cell=lambda row: age(page.now, row.created), right=True),
        Column(title="BACKUP", cell=lambda row: row.backup_id or "", shrinks=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _monitoring_result(rows: tuple[FreshnessRow, ...]) -> MonitoringResult:
    """Summarize the rows of `backup check` for monitoring output, such as `-o nagios`."""
    level = max((_MARK_AND_LEVEL[row.freshness][1] for row in rows), default=NagiosState.OK)
    stale_clusters = [f"{row.cluster_id} {row.freshness}" for row in rows if row.freshness in STALE]
    oldest_seconds = max((row.age_seconds or 0 for row in rows), default=0)
    cases = [
        Case(labels={"cluster": row.cluster_id}, level=_MARK_AND_LEVEL[row.freshness][1], says=row.freshness)
        for row in rows
    ]
    says = ", ".join(stale_clusters) or f"backups of {pluralize(len(rows), 'cluster')} are fresh"
    return MonitoringResult(
        level=level, says=says, figures={"clusters": len(rows), "oldest_seconds": oldest_seconds}, cases=cases
    )


LIST: View[tuple[BackupRow, ...]] = View(
    schema="backup.list@1",
    document=tuple[BackupRow, ...],
    lines=_list_lines,
    names=lambda rows: [row.backup_id for row in rows],
    items=lambda rows: rows,
    nothing="no backups. AWS takes the first one when a cluster is activated",
)
SHOW: View[BackupRow] = View(
    schema="backup.show@1", document=BackupRow, lines=_show_lines, names=lambda backup: [backup.backup_id]
)
INSPECT: View[BackupInspected] = View(
    schema="backup.inspect@1",
    document=BackupInspected,
    lines=_inspect_lines,
    names=lambda inspection: [inspection.backup.backup_id],
)
CHECK: View[tuple[FreshnessRow, ...]] = View(
    schema="backup.check@1",
    document=tuple[FreshnessRow, ...],
    lines=_check_lines,
    names=lambda rows: [row.cluster_id for row in rows],
    items=lambda rows: rows,
    check=_monitoring_result,
)


@verb("list", "hsmctl backup list", "hsmctl backup list cluster-a2b3c4d5e6f -o wide", "hsmctl backup list --shared")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--shared", is_flag=True, help="List the backups that other accounts share with yours.")
def list_backups(session: Session, cluster: str | None, *, shared: bool) -> int:
    """List the backups of the region or of one cluster, newest first."""
    backups = session.connection.use(Backups).list(cluster, shared=shared)
    warnings = session.connection.use(Backups).failed_drill_warnings(*backups)
    return session.show(
        LIST, tuple(map(backup_row, backups)), region=session.connection.aws.plane.region, warnings=warnings
    )


@verb("show", "hsmctl backup show backup-q2w3e4r5t6y")
@click.argument("backup")
def show_backup(session: Session, backup: str) -> int:
    """Show one backup.

    For its sharing, and whether it can be deleted, use `backup inspect`.
    """
    service = session.connection.use(Backups)
    described_backup = service.show(backup)
    warnings = service.failed_drill_warnings(described_backup)
    return session.show(SHOW, backup_row(described_backup), region=service.plane.region, warnings=warnings)


@verb("inspect", "hsmctl backup inspect backup-q2w3e4r5t6y", rare=True)
@click.argument("backup")
def inspect_backup(session: Session, backup: str) -> int:
    """Show a backup, its sharing, and whether it can be deleted."""
    service = session.connection.use(Backups)
    inspection = service.inspect(backup)
    warnings = service.failed_drill_warnings(inspection.backup)
    return session.show(INSPECT, inspection_document(inspection), region=service.plane.region, warnings=warnings)


@verb("check", "hsmctl backup check", "hsmctl backup check --max-age 26h -o nagios", checks=True)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--max-age", type=Seconds(), default="26h", show_default=True, help="Maximum age of the newest backup.")
def check_backups(session: Session, cluster: str | None, max_age: float) -> int:
    """Check the age of each cluster's newest backup. Exit 1 if one is too old or missing, or a restore test failed."""
    session.check_account()
    connection = session.connection
    if cluster:
        clusters: tuple[Cluster, ...] = (connection.account.cluster(cluster),)
    else:
        clusters = connection.account.clusters()
    backup_ages = connection.use(Backups).check(clusters, timedelta(seconds=max_age))
    code = ExitCode.OK
    warnings = []
    for backup_age in backup_ages:
        if backup_age.freshness in STALE:
            code = ExitCode.NO
        if backup_age.freshness in (Freshness.OLD, Freshness.NONE):
            warnings.append(f"{backup_age.cluster_id}: " + str(new_backup_fix(backup_age.cluster_id)))
        if backup_age.parking and backup_age.parking.risk:
            warnings.append(backup_age.parking.warning)
        if drill := backup_age.failed_drill:
            warnings.append(f"{drill}; next: " + next_drill(drill, backup_age.newest, connection.account.region))
    rows = tuple(map(freshness_row, backup_ages))
    view = CHECK
    if not rows:
        location = connection.account.location()
        view = replace(CHECK, nothing=f"no clusters in {location}").without_clusters(location)
        code = ExitCode.PARTIAL
    elif not cluster and (missing := connection.account.missing_clusters([found.cluster_id for found in clusters])):
        view = CHECK.with_unchecked("the setting clusters", "; ".join(missing))
        warnings += missing
        code = code or ExitCode.PARTIAL
    return session.show(view, rows, region=connection.aws.plane.region, code=code, warnings=tuple(warnings))


@verb("copy", "hsmctl backup copy backup-q2w3e4r5t6y --to eu-west-1")
@click.argument("backup")
@click.option("--to", "target", metavar="REGION", required=True, help="Region to copy it to.")
@changes
def copy_backup(session: Session, backup: str, target: str, options: ChangeOptions) -> int:
    """Copy a backup to another region and wait until the copy is READY."""
    service = session.connection.use(Backups)
    return run_change(session, options, lambda: service.plan_copy(service.show(backup), target))


@verb("delete", "hsmctl backup delete backup-q2w3e4r5t6y --confirm 4r5t6y")
@click.argument("backup")
@changes
def delete_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Delete a backup that is no longer needed. It can be undeleted for 7 days."""
    service = session.connection.use(Backups)
    return run_change(session, options, lambda: service.plan_delete(service.show(backup)))


@verb("restore", "hsmctl backup restore backup-q2w3e4r5t6y", aliases=("undelete",))
@click.argument("backup")
@changes
def restore_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Cancel the deletion of a backup. It creates no cluster.

    To restore a cluster from a backup use `cluster create --from-backup`.
    """
    service = session.connection.use(Backups)
    return run_change(session, options, lambda: service.plan_restore(service.show(backup)))


@verb("retain", "hsmctl backup retain backup-q2w3e4r5t6y")
@click.argument("backup")
@changes
def retain_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Keep a backup forever. The cluster's retention policy does not delete it."""
    service = session.connection.use(Backups)
    return run_change(session, options, lambda: service.plan_retain(service.show(backup), for_ever=True))


@verb("release", "hsmctl backup release backup-q2w3e4r5t6y", rare=True)
@click.argument("backup")
@changes
def release_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Let the cluster's retention policy delete a backup again."""
    service = session.connection.use(Backups)
    return run_change(session, options, lambda: service.plan_retain(service.show(backup), for_ever=False))


@verb("share", "hsmctl backup share backup-q2w3e4r5t6y --with 111122223333")
@click.argument("backup")
@click.option(
    "--with", "accounts", metavar="ACCOUNT", multiple=True, required=True, help="Account id; can be repeated."
)
@changes
def share_backup(session: Session, backup: str, accounts: tuple[str, ...], options: ChangeOptions) -> int:
    """Share a backup with other accounts, so that they can restore it."""
    service = session.connection.use(Backups)
    return run_change(session, options, lambda: service.plan_share(service.show(backup), accounts))


@verb("unshare", "hsmctl backup unshare backup-q2w3e4r5t6y --with 111122223333", rare=True)
@click.argument("backup")
@click.option(
    "--with", "accounts", metavar="ACCOUNT", multiple=True, help="Account id; can be repeated. Default: all accounts."
)
@changes
def unshare_backup(session: Session, backup: str, accounts: tuple[str, ...], options: ChangeOptions) -> int:
    """Stop sharing a backup. Clusters already restored from it stay."""
    service = session.connection.use(Backups)
    return run_change(session, options, lambda: service.plan_unshare(service.show(backup), accounts))


noun = Noun(
    "backup",
    "List, copy, share and test backups.",
    list_backups,
    show_backup,
    inspect_backup,
    check_backups,
    copy_backup,
    delete_backup,
    restore_backup,
    retain_backup,
    release_backup,
    share_backup,
    unshare_backup,
    later={"drill": "hsmctl.recovery.commands.drill"},
)
