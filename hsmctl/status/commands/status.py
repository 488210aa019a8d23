"""The command `hsmctl status`, which shows the health of clusters, worst first.

It reads all selected regions in parallel within one time limit, builds the answer with `status_document.py`, and prints
it with `status_view.py`. The judging is done in `rules/status.py`. The command's function is called `noun`, because the
command tree looks for that name in the module of each top-level command.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

import click

from hsmctl.aws.cluster import ClusterState
from hsmctl.aws.cluster_section import unmatched_sections
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, HsmctlError, UsageError
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.clients import client_hint, has_client_host
from hsmctl.base.time_limit import larger_limit, seconds_left
from hsmctl.cli.first_steps import FIRST_STEPS, NO_CONFIGURATION
from hsmctl.cli.parameters import Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.status.commands.region_options import GRACE_SECONDS, HOST, region_readers
from hsmctl.status.commands.status_document import status_document
from hsmctl.status.commands.status_view import VIEW
from hsmctl.status.deleted_backups import DeletedBackups
from hsmctl.status.rules.problem import StatusSeverity
from hsmctl.status.rules.unfinished import WorkState
from hsmctl.status.status import RegionStatus, StatusOptions, read_regions
from hsmctl.status.unfinished import UnfinishedWorkFinder


@verb(
    "status",
    "hsmctl --lab status",
    "hsmctl -c prod status --all",
    "hsmctl -c prod status -o nagios",
    "hsmctl -c prod status cluster-a2b3c4d5e6f --max-age 26h --host -o wide",
    "hsmctl -c prod status --regions eu-central-1,us-east-1 --timeout 10s",
    'hsmctl -c prod status -o json --query "clusters[*].[severity,cluster_id,why]"',
    checks=True,
)
@click.argument("clusters", type=Completed("cluster"), nargs=-1, metavar="[CLUSTER]...")
@click.option(
    "--max-age", cls=Rare, type=Seconds(), default="26h", show_default=True, help="Maximum age of the newest backup."
)
@click.option("--all", "every_check", is_flag=True, help="Also check users, keys and every client host; this logs in.")
@HOST
@click.option("--no-reach", cls=Rare, is_flag=True, help="Do not check whether clients reach the HSMs.")
@click.option("--regions", metavar="R1,R2|all", help="Regions to check, or all.")
@click.option("--contexts", type=Completed("contexts"), metavar="C1,C2", help="Contexts to check.")
@timeout_option(says="Time limit; what is missing then is unknown.")
def noun(
    session: Session,
    clusters: tuple[str, ...],
    max_age: float,
    regions: str | None,
    contexts: str | None,
    *,
    every_check: bool,
    host: bool,
    no_reach: bool,
) -> int:
    """Show the health of clusters, worst first, with the cause of each problem.

    It checks state, HSMs and their health, zones, keys, users, KMS key stores, backups, network access of clients,
    certificates, capacity, end of support of hsm1, rollback deadline of a migration, holds and interrupted operations.
    It uses no key, does not log in and does not connect to an HSM. What could not be read is unknown, never ok.

    --all adds what --host, `client check` and `sync check` find, as one list of problems.

    Exit code 1: something is critical or a warning. 6: something is unknown. 3 or 4: nothing could be read.

    Start here. To audit security use `posture check`.
    """
    seconds = max(1.0, seconds_left())
    longer = Command("status", cluster=None, options={"--timeout": larger_limit()}, repeats=True)
    options = StatusOptions(
        ids=clusters,
        reports_deleted=True,
        oldest_backup=timedelta(seconds=max_age),
        host=host,
        reach=not no_reach,
        seconds=seconds,
        timeout_hint="if this lasts, ask the network's owner or AWS Support; to wait longer: " + longer,
    )
    try:
        readers = region_readers(session, regions, contexts, options, every_check=every_check)
    except UsageError:
        _say_unfinished(session, seconds)
        raise
    results = read_regions(readers, session.without_context.clock, seconds + GRACE_SECONDS)
    shown = status_document(results, host=host, every_check=every_check)
    session.out.risk = _takeover_warning(results)
    names = dict.fromkeys(result.region.name for result in results)
    view = VIEW
    if not (shown.clusters or shown.unread):
        locations = session.locations((reader.context, reader.name) for reader in readers)
        view = VIEW.without_clusters(locations)
        if not shown.unfinished:
            shown = replace(shown, says=f"No clusters found in {locations}")
        if every_check and shown.exit == ExitCode.OK:
            shown = replace(shown, severity=StatusSeverity.UNKNOWN, exit=ExitCode.PARTIAL)
    warnings: tuple[str, ...] = ()
    if not contexts:
        context = session.connection.context
        deleted = [row for row in shown.clusters if row.state == ClusterState.DELETED]
        reported = {name for row in deleted for name in (row.cluster_id, row.name)}
        sections = {key: section for key, section in context.cluster.items() if key not in reported}
        warnings = unmatched_sections(replace(context, cluster=sections), session.connection.account.listed_so_far())
        is_region_empty = not (shown.clusters or shown.unread or regions)
        if is_region_empty and (last := session.connection.use(DeletedBackups).find_any()):
            warnings += (f"{last.says}; to restore it: " + last.restore,)
    code = session.show(view, shown, region=",".join(names), warnings=warnings, code=shown.exit)
    if shown.clusters and not contexts:
        _advise_client_host(session)
    elif shown.unread and not contexts and session.lacks_configuration:
        session.out.advise(f"{NO_CONFIGURATION}; " + FIRST_STEPS)
    return code


def _advise_client_host(session: Session) -> None:
    """Suggest configuring a client host if there is none, because `--all` needs one."""
    context = session.connection.context
    if not (has_client_host(context) or context.conveniences.hsms_are_tokens):
        session.out.advise("for --all, " + client_hint(context, "host"))


def _takeover_warning(results: Sequence[RegionStatus]) -> str:
    """Return a warning about the clusters that anyone could take over because they are not activated; or ""."""
    risks: list[str] = []
    for result in results:
        if isinstance(result.outcome, Ok):
            risks += (takeover_warning(status.cluster) for status in result.outcome.value)
    return ". ".join(dict.fromkeys(filter(None, risks)))


def _say_unfinished(session: Session, seconds: float) -> None:
    """Print the interrupted operations when AWS is not configured; those on tokens and hosts do not need it."""
    with suppress(HsmctlError):
        for work in session.connection.use(UnfinishedWorkFinder).read(seconds):
            if work.state is WorkState.INTERRUPTED:
                session.out.say(f"{work.problem.says}: " + str(work.problem.remedy.fix))
