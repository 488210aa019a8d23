"""The command `backup drill`, which tests that a backup can be restored."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import click

from hsmctl.aws.cluster import Backup
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.base.text_format import instant
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.change_progress import run_with_progress
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.table import details
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.commands.cluster_change import parse_tags
from hsmctl.recovery.rules.drill import DrillResult, origin
from hsmctl.recovery.rules.drill_failure import DrillNotPassed

_MAX_DIFFERENCES_SHOWN = 20
_FILE = click.Path(path_type=Path)


@verb(
    "drill",
    "hsmctl -c prod backup drill --dry-run",
    "hsmctl -c prod backup drill cluster-a2b3c4d5e6f --backup backup-q2w3e4r5t6y --confirm 4d5e6f",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--backup", metavar="BACKUP", help="Backup to restore. Default: the newest.")
@click.option(
    "--manifest", cls=Rare, metavar="FILE", type=_FILE, help="Manifest. Default: the last one before the backup."
)
@click.option(
    "--signer",
    cls=Rare,
    metavar="FILE",
    type=_FILE,
    help="Public key of the manifest, if the journal does not know it.",
)
@click.option(
    "--client",
    type=Completed("client"),
    metavar="NAME",
    help="Client host that reads the keys. Default: one that serves the cluster.",
)
@click.option(
    "--subnet", cls=Rare, metavar="ID", help="Subnet of the temporary cluster. Default: one of the cluster's."
)
@click.option("--tag", "tags", cls=Rare, metavar="NAME=VALUE", multiple=True, help="Tag of the temporary cluster.")
@changes
def drill(
    session: Session,
    cluster: str | None,
    backup: str | None,
    manifest: Path | None,
    signer: Path | None,
    client: str | None,
    subnet: str | None,
    tags: tuple[str, ...],
    options: ChangeOptions,
) -> int:
    """Test a backup: restore it into a temporary cluster, compare keys and users, and delete that cluster.

    The plan shows the cost first. The cluster itself is not changed, and no key is used. The backup is compared with a
    manifest from "hsmctl recovery manifest", or else with the cluster as it is now. Exit code 1: the test failed. 3: it
    could not compare.
    """
    from hsmctl.recovery.drills import DrillOptions, Drills

    def make_plan() -> Plan:
        drill_options = DrillOptions(
            manifest=manifest,
            signer=signer,
            client=client,
            subnet=subnet,
            tags=parse_tags(tags),
            reads_passwords=not options.dry_run,
        )
        return session.connection.use(Drills).plan_drill(_choose_backup(session, cluster, backup), drill_options)

    return run_change(session, options, make_plan, partial(_run_and_show_result, session))


verbs = (drill,)


def _choose_backup(session: Session, cluster: str | None, name: str | None) -> Backup:
    """Return the named backup, or the cluster's newest; the cluster can be deleted or in another region."""
    from hsmctl.recovery.drills import Drills

    connection = session.connection
    if name is None:
        return connection.use(Drills).newest(cluster or connection.account.cluster_or_only(None).cluster_id)
    backup = connection.use(Backups).show(name)
    if cluster not in (None, origin(backup)):
        raise Conflict(name, f"it is a backup of {origin(backup)}", Command("backup list", cluster=cluster))
    return backup


def _run_and_show_result(session: Session, plan: Plan, events: Iterator[Event]) -> int:
    """Run the confirmed plan, and print the test's result even if the test did not pass."""
    from hsmctl.recovery.drills import Drills

    with suppress(DrillNotPassed):
        run_with_progress(session, events)
    result = session.connection.use(Drills).result(plan.steps[0])
    warnings: tuple[str, ...] = ()
    if failed := session.connection.use(Drills).remaining_failure(result):
        report = Command("recovery report", cluster=result.cluster_id)
        warnings = (f"this test does not end an earlier failure: {failed}; see " + report,)
    return session.show(DRILL, result, region=plan.region, code=result.verdict.exit_code, warnings=warnings)


def _result_lines(result: DrillResult, page: Page) -> Iterator[str]:
    yield f"{result.verdict.mark.glyph} {result}"
    if result.differences[1:]:
        shown = result.differences if page.wide else result.differences[:_MAX_DIFFERENCES_SHOWN]
        yield from (f"  {difference.mismatch.mark.glyph} {difference}" for difference in shown)
    full_list_command = (
        Command("recovery report", cluster=SAME_CLUSTER, options={"-o": "wide"})
        if result.differences[_MAX_DIFFERENCES_SHOWN:] and not page.wide
        else ""
    )
    facts = [
        ("more", full_list_command),
        ("backup", f"of {result.cluster_id}, taken {instant(result.backup_at)}"),
        ("manifest", result.manifest),
        ("deleted", f"{result.temporary_cluster}, its HSMs and its backups"),
        *(("note", note) for note in result.notes),
        ("next", result.fix),
    ]
    yield from (f"  {line}" for line in details(facts))


DRILL: View[DrillResult] = View(
    schema="backup.drill@1", document=DrillResult, lines=_result_lines, names=lambda result: [result.backup_id]
)
