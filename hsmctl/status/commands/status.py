"""`status`: the status of clusters, worst first, each with the reason."""

from __future__ import annotations

import shlex
from contextlib import suppress
from datetime import timedelta
from functools import partial

import click

from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.cli.session import ALL, Session, split_names
from hsmctl.cli.verb import Seconds, verb
from hsmctl.status.commands.status_output import VIEW, document
from hsmctl.status.rules.unfinished import WorkState
from hsmctl.status.status import RegionReader, StatusOptions, read_regions

HOST = click.option("--host", is_flag=True, help="Also read users, quorum and trust anchors through a client host.")


@verb(
    "status",
    "hsmctl --lab status",
    "hsmctl -c prod status -o nagios",
    "hsmctl -c prod status cluster-a2b3c4d5e6f --max-age 26h --host -o wide",
    "hsmctl -c prod status --regions eu-central-1,us-east-1 --timeout 10s",
    'hsmctl -c prod status -o json --query "clusters[*].[severity,cluster_id,why]"',
    checks=True,
)
@click.argument("clusters", nargs=-1, metavar="[CLUSTER]...")
@click.option("--max-age", type=Seconds(), default="26h", show_default=True, help="Maximum age of the newest backup.")
@HOST
@click.option("--no-reach", is_flag=True, help="Do not check whether clients reach the HSMs.")
@click.option("--regions", metavar="R1,R2|all", help="Regions to check, or all.")
@click.option("--contexts", metavar="C1,C2", help="Contexts to check.")
@click.option(
    "--deadline", type=Seconds(), default="20s", show_default=True, help="Time limit; what is missing then is unknown."
)
def noun(
    session: Session,
    clusters: tuple[str, ...],
    max_age: float,
    regions: str | None,
    contexts: str | None,
    deadline: float,
    *,
    host: bool,
    no_reach: bool,
) -> int:
    """Show the status of clusters, worst first, each with the reason.

    It checks state, HSMs and their health, zones, keys, users, KMS key stores, backups, network access of clients,
    certificates, capacity, end of support of hsm1, rollback deadline of a migration, holds and interrupted operations.
    It uses no key, does not log in and does not connect to an HSM. What could not be read is unknown, never ok.

    Exit code 1: something is critical or a warning. 6: something is unknown. 3 or 4: nothing could be read.
    """
    left = max(1.0, deadline - session.lived())
    options = StatusOptions(
        ids=clusters, oldest_backup=timedelta(seconds=max_age), host=host, reach=not no_reach, seconds=left
    )
    try:
        readers = regions_of(session, regions, contexts, options)
    except UsageError:
        _say_unfinished(session, left)
        raise
    surveyed = read_regions(readers, session.unbound.clock, left + _GRACE)
    shown = document(surveyed, host=host)
    names = dict.fromkeys(each.region.name for each in surveyed)
    return session.show(VIEW, shown, region=",".join(names), code=shown.exit)


def _say_unfinished(session: Session, seconds: float) -> None:
    """Name the operations on tokens and hosts in a context without AWS."""
    with suppress(HsmctlError):
        for each in session.hsmctl.unfinished.read(seconds):
            if each.state is WorkState.INTERRUPTED:
                session.out.say(f"{each.says}: {each.fix}")


_GRACE = 0.5
"""Extra seconds to evaluate the answers that arrived in time."""


def regions_of(
    session: Session, regions: str | None, contexts: str | None, options: StatusOptions, *, clusters: bool = True
) -> list[RegionReader]:
    """The regions to check: those named, all, or the context's own; for each context.

    Without `clusters` only the unfinished work is read that the probe of no cluster shows.
    """
    facades = {name: session.elsewhere(name) for name in split_names(contexts)} or {"": session.hsmctl}
    wanted = split_names(regions)
    places = []
    for name, facade in facades.items():
        for region in facade.aws.regions() if wanted == [ALL] else wanted or [""]:
            there = session.in_region(facade, region) if region else facade
            service = there.status  # made here, not in the worker thread
            flags = [*(("--context", name) if name else ()), *(("--region", region) if region else ())]
            look, unfinished = partial(service.look, options), partial(service.unfinished.read, options.seconds)
            if not clusters:
                look, unfinished = partial(tuple, ()), partial(service.unfinished.beside_probes, options.seconds)
            places.append(RegionReader(name, service.plane.region, look, unfinished, shlex.join(flags)))
    return places
