"""`backup`: list, copy, share, delete and restore backups, and check how old the newest is."""

from __future__ import annotations

from datetime import timedelta

import click

from hsmctl.base.errors import ExitCode
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, Seconds, verb
from hsmctl.cluster.commands.backup_output import (
    CHECK,
    INSPECT,
    LIST,
    SHOW,
    STALE,
    backup_row,
    freshness_row,
    inspected_backup,
)


@verb("list", "hsmctl backup list", "hsmctl backup list cluster-a2b3c4d5e6f -o wide", "hsmctl backup list --shared")
@click.argument("cluster", required=False)
@click.option("--shared", is_flag=True, help="List the backups that other accounts share with yours.")
def list_backups(session: Session, cluster: str | None, *, shared: bool) -> int:
    """List the backups of the region or of one cluster, newest first."""
    found = session.hsmctl.backup.list(cluster, shared=shared)
    return session.show(LIST, tuple(map(backup_row, found)), region=session.hsmctl.aws.plane.region)


@verb("show", "hsmctl backup show backup-q2w3e4r5t6y")
@click.argument("backup")
def show_backup(session: Session, backup: str) -> int:
    """Show one backup."""
    return session.show(SHOW, backup_row(session.hsmctl.backup.show(backup)), region=session.hsmctl.aws.plane.region)


@verb("inspect", "hsmctl backup inspect backup-q2w3e4r5t6y")
@click.argument("backup")
def inspect_backup(session: Session, backup: str) -> int:
    """Show a backup, its sharing, and whether it can be deleted."""
    found = session.hsmctl.backup.inspect(backup)
    return session.show(INSPECT, inspected_backup(found), region=session.hsmctl.aws.plane.region)


@verb("check", "hsmctl backup check", "hsmctl backup check --max-age 26h -o nagios", checks=True)
@click.argument("cluster", required=False)
@click.option("--max-age", type=Seconds(), default="26h", show_default=True, help="Maximum age of the newest backup.")
def check_backups(session: Session, cluster: str | None, max_age: float) -> int:
    """Check the age of each cluster's newest backup. Exit 1 if one is too old or missing."""
    session.check_account()
    facade = session.hsmctl
    clusters = (facade.cluster.show(cluster),) if cluster else facade.cluster.list()
    found = tuple(map(freshness_row, facade.backup.check(clusters, timedelta(seconds=max_age))))
    bad = any(each.freshness in STALE for each in found)
    return session.show(CHECK, found, region=facade.aws.plane.region, code=ExitCode.NO if bad else ExitCode.OK)


@verb("copy", "hsmctl backup copy backup-q2w3e4r5t6y --to eu-west-1")
@click.argument("backup")
@click.option("--to", "target", metavar="REGION", required=True, help="Region to copy it to.")
@changes
def copy_backup(session: Session, backup: str, target: str, options: ChangeOptions) -> int:
    """Copy a backup to another region and wait until the copy is READY."""
    service = session.hsmctl.backup
    return run_change(session, options, lambda: service.plan_copy(service.show(backup), target))


@verb("delete", "hsmctl backup delete backup-q2w3e4r5t6y --confirm 4r5t6y")
@click.argument("backup")
@changes
def delete_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Delete a backup that is no longer needed. It can be restored for 7 days."""
    service = session.hsmctl.backup
    return run_change(session, options, lambda: service.plan_delete(service.show(backup)))


@verb("restore", "hsmctl backup restore backup-q2w3e4r5t6y")
@click.argument("backup")
@changes
def restore_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Cancel the deletion of a backup. To restore a cluster: `cluster create --from-backup`."""
    service = session.hsmctl.backup
    return run_change(session, options, lambda: service.plan_restore(service.show(backup)))


@verb("retain", "hsmctl backup retain backup-q2w3e4r5t6y")
@click.argument("backup")
@changes
def retain_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Keep a backup forever. The cluster's retention policy does not delete it."""
    service = session.hsmctl.backup
    return run_change(session, options, lambda: service.plan_retain(service.show(backup), for_ever=True))


@verb("release", "hsmctl backup release backup-q2w3e4r5t6y")
@click.argument("backup")
@changes
def release_backup(session: Session, backup: str, options: ChangeOptions) -> int:
    """Let the cluster's retention policy delete a backup again."""
    service = session.hsmctl.backup
    return run_change(session, options, lambda: service.plan_retain(service.show(backup), for_ever=False))


@verb("share", "hsmctl backup share backup-q2w3e4r5t6y --with 111122223333")
@click.argument("backup")
@click.option(
    "--with", "accounts", metavar="ACCOUNT", multiple=True, required=True, help="Account id; can be repeated."
)
@changes
def share_backup(session: Session, backup: str, accounts: tuple[str, ...], options: ChangeOptions) -> int:
    """Share a backup with other accounts, so that they can restore it."""
    service = session.hsmctl.backup
    return run_change(session, options, lambda: service.plan_share(service.show(backup), accounts))


@verb("unshare", "hsmctl backup unshare backup-q2w3e4r5t6y --with 111122223333")
@click.argument("backup")
@click.option(
    "--with", "accounts", metavar="ACCOUNT", multiple=True, help="Account id; can be repeated. Default: all accounts."
)
@changes
def unshare_backup(session: Session, backup: str, accounts: tuple[str, ...], options: ChangeOptions) -> int:
    """Stop sharing a backup. Clusters already restored from it stay."""
    service = session.hsmctl.backup
    return run_change(session, options, lambda: service.plan_unshare(service.show(backup), accounts))


noun = Noun(
    "backup",
    "Manage backups.",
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
