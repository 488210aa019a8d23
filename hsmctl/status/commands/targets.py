"""The command `metrics targets`, and the set-up of probes that it shares with `metrics serve`.

For a large fleet, Prometheus scrapes each cluster as a target of its own: a *probe* of `/probe?cluster=ID` on one of
several exporters. This command prints these targets for Prometheus's file discovery.
"""

import logging
import re
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.json_encoding import json_text
from hsmctl.base.settings import Context, Settings
from hsmctl.base.time_limit import current_limit, seconds_left
from hsmctl.cli.parameters import ALL, Completed, Rare, split_names, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.status.batch_reader import BatchReader
from hsmctl.status.commands.exporter_home import exporter_home
from hsmctl.status.commands.monitoring_files import OUT, show_file
from hsmctl.status.io.known_clusters import KnownClusters
from hsmctl.status.metrics import context_label
from hsmctl.status.probes import Probes
from hsmctl.status.problem_log import ProblemLogs
from hsmctl.status.region_collector import Pacing, RegionCollector
from hsmctl.status.rules.targets import BATCH, RequestQuota
from hsmctl.status.status import StatusOptions

ADDRESS = "127.0.0.1:9555"
RATE = 10
"""The default number of requests per second to each AWS service; CloudHSM documents no limit."""
_BACKUP_PAGES = 4
"""The requests to allow for each cluster's backups. It limits a batch to what fits into the time limit."""
REGIONS = click.option("--regions", metavar="R1,R2|all", help="Regions to check, or all.")
CONTEXTS = click.option("--contexts", type=Completed("contexts"), metavar="C1,C2", help="Contexts to check.")
EXPORTERS = click.option(
    "--exporters",
    cls=Rare,
    metavar="HOST:PORT,…",
    help="All exporters that share the clusters, as Prometheus reaches them.",
)


@verb(
    "targets",
    "hsmctl -c prod metrics targets",
    "hsmctl -c prod metrics targets --regions all --exporters mon1:9555,mon2:9555 --out hsmctl.json",
    rare=True,
)
@REGIONS
@CONTEXTS
@EXPORTERS
@OUT
@timeout_option()
def print_targets(
    session: Session,
    regions: str | None,
    contexts: str | None,
    exporters: str | None,
    out: Path | None,
) -> int:
    """Print a target for each cluster, for Prometheus's file discovery.

    A region that cannot be listed becomes one target for all its clusters. The exit code is then 6, or 3 if no region
    was listed.
    """
    places = selected_places(session, regions, contexts)
    options = StatusOptions(reports_deleted=True)
    logs = ProblemLogs(logging.getLogger("hsmctl.metrics").log)
    probes = build_probes(session, places, options, exporters, logs, every=current_limit().seconds, rate=RATE)
    with closing(probes):
        targets = probes.targets(ADDRESS, max(1.0, seconds_left()))
    unlisted_regions = [target.labels["instance"] for target in targets if "__param_cluster" not in target.labels]
    for name in unlisted_regions:
        session.out.say(f"{name} could not be listed")
    if not unlisted_regions:
        code = ExitCode.OK
    elif len(unlisted_regions) < len(places):
        code = ExitCode.PARTIAL
    else:
        code = ExitCode.UNKNOWN
    return show_file(session, json_text(targets) + "\n", out, code)


def selected_places(session: Session, regions: str | None, contexts: str | None) -> list[Settings]:
    """Return the settings for each selected region of each selected context; by default only the current one."""
    named_regions = list(dict.fromkeys(split_names(regions)))
    connections = [session.connection_to(name) for name in dict.fromkeys(split_names(contexts))] or [session.connection]
    places = []
    for connection in connections:
        if named_regions == [ALL]:
            region_names = list(connection.aws.regions())
        else:
            region_names = named_regions or [connection.aws.plane.region]
        places += [session.connection_in_region(connection, region).settings for region in region_names]
    return places


def build_probes(
    session: Session,
    places: list[Settings],
    options: StatusOptions,
    exporters: str | None,
    logs: ProblemLogs,
    *,
    every: float,
    rate: float,
    keeps_targets: bool = False,
) -> Probes:
    """Build the object that answers probes for these places. Nothing is read until a probe arrives.

    Args:
        exporters: The value of --exporters.
        every: The seconds between two readings of a cluster.
        rate: The requests per second for all exporters together; this one gets an equal share.
        keeps_targets: Whether a region that cannot be listed keeps the targets that an earlier process found.
    """
    clock = session.without_context.clock
    addresses = exporter_addresses(exporters)
    own_rate = rate / max(1, len(addresses))
    pacing = Pacing(clock, own_rate)
    batch = max(1, min(BATCH, round(own_rate * options.seconds / _BACKUP_PAGES)))
    regions = []
    for place in places:
        context = place.context
        labels = {
            "environment": str(context.environment),
            "context": context_label(context.name),
            "region": context.region or "",
        }
        own_options = replace(options, skips_missing=True, is_other_region=_is_other_region(session, context))
        reader = partial(_paced_reader, session, place, own_options, pacing)
        known = KnownClusters(place) if keeps_targets else None
        regions.append(RegionCollector(labels, reader, clock, every, batch, log=logs.of(labels), known=known))
    home = exporter_home(session.environ, (place.context for place in places))
    return Probes(clock=clock, regions=regions, pacing=pacing, exporters=addresses, home=home)


def _is_other_region(session: Session, context: Context) -> bool:
    """Return whether `--regions` has given a context another region than its own."""
    is_chosen = context.name == session.connection.context.name
    connection = session.connection if is_chosen else session.connection_to(context.name)
    return context.region != connection.account.region


def exporter_addresses(text: str | None) -> tuple[str, ...]:
    """Return the addresses in the value of --exporters, without duplicates.

    Raises UsageError if one is not HOST:PORT.
    """
    addresses = tuple(dict.fromkeys(name.strip() for name in split_names(text)))
    for address in addresses:
        match = re.fullmatch(r"(?:[\w.-]+|\[[0-9A-Fa-f:.]+\]):(\d{1,5})", address, re.ASCII)
        if not (match and 0 < int(match[1]) < 65_536):
            raise UsageError(f"--exporters {address}", "it is not HOST:PORT", "--exporters mon1:9555,mon2:9555")
    return addresses


def _paced_reader(session: Session, place: Settings, options: StatusOptions, pacing: Pacing) -> BatchReader:
    """Return a reader for one region whose requests to AWS wait for their turn in `pacing`."""
    connection = session.open_connection(place)
    context = place.context
    reader = BatchReader(connection, options)

    def wait(service: str) -> None:
        pacing.wait(RequestQuota(context.account_id or reader.account, context.region or "", service))

    connection.aws.before_request = wait
    return reader
