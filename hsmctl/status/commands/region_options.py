"""Turns the options that `status` and `metrics` share into a reader for each region.

Each combination of `--contexts` and `--regions` gets a `RegionReader` with two functions: one returns the status of its
clusters, and one its *unfinished work* (interrupted operations, and what restore tests left behind). `read_regions`
then calls them all in parallel.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import click

from hsmctl.app.cluster_clients import check_clients
from hsmctl.base.asking import Asking, asking
from hsmctl.cli.parameters import ALL, split_names
from hsmctl.cli.session import Session
from hsmctl.cli.suggestions import shell_context_of
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.targets import RequestQuota
from hsmctl.status.status import RegionReader, StatusChecks, StatusOptions
from hsmctl.status.unfinished import UnfinishedWorkFinder

GRACE_SECONDS = 0.5
"""Extra seconds to evaluate the answers that arrived in time."""
HOST = click.option("--host", is_flag=True, help="Also read users, quorum and trust anchors through a client host.")


def region_readers(
    session: Session,
    regions: str | None,
    contexts: str | None,
    options: StatusOptions,
    *,
    clusters: bool = True,
    every_check: bool = False,
    count_request: Callable[[RequestQuota], None] | None = None,
) -> list[RegionReader]:
    """Return a reader for each selected region of each selected context.

    Args:
        regions: The value of --regions: names separated by commas, or `all`; None for each context's own region.
        contexts: The value of --contexts; None for the current context.
        options: What to check. `seconds` is the time limit, and `reach` says whether to analyse the clients' network
            paths.
        clusters: False for `--probe-only`, where Prometheus probes each cluster separately. Then only the unfinished
            work is read that belongs to no probed cluster.
        every_check: Whether to check keys and client hosts too (`--all`). Passwords are prompted for now, and only if
            no region is named.
        count_request: Is called before each request to AWS.
    """
    connections = {name: session.connection_to(name) for name in split_names(contexts)} or {"": session.connection}
    options = replace(options, skips_missing=True)
    readers = []
    for context, connection in connections.items():
        expected_ids = connection.context.clusters if clusters and not options.ids else ()
        for region in _region_names(connection, regions):
            regional_connection = connection
            if region:
                regional_connection = session.connection_in_region(connection, region)
            account = regional_connection.account  # made here, not in the worker threads
            options = replace(options, is_other_region=bool(region) and region != connection.account.region)
            if count_request:
                _count_requests(regional_connection, count_request)
            # A command that ends after one result may cache AWS's responses; one that keeps running may not.
            if session.reads_once:
                # From here on, each distinct request is sent only once.
                account.keep_answers()
            finder = regional_connection.use(UnfinishedWorkFinder)
            read_statuses: Callable[[], tuple[ClusterStatus, ...]]
            if clusters:
                if options.reach and not region:  # the clients are in the context's own region
                    # Start to read their network interfaces in the background.
                    regional_connection.use(NetCollector).read_ahead()
                read_statuses = partial(regional_connection.use(StatusChecks).read_statuses, options)
                if every_check:
                    occasions = Asking.NOTHING if region else Asking.CHECK
                    read_statuses = _prepare_every_check(regional_connection, options, occasions)
                read_unfinished = partial(finder.read, options.seconds)
            else:
                # Calling `tuple` returns no statuses.
                read_statuses = tuple
                read_unfinished = partial(finder.read_unprobed, options.seconds)
            # The options that a suggested command needs in order to address this context and region.
            flags = replace(session.shell_flags, region=region or session.flags.region)
            if context:
                # --lab selects the emulator's context, and cannot be combined with another one.
                flags = replace(flags, context=context, lab=False)
            shell_context = shell_context_of(regional_connection.context, flags)
            readers.append(
                RegionReader(context, account.region, read_statuses, read_unfinished, shell_context, expected_ids)
            )
    return readers


def _count_requests(connection: Connection, count_request: Callable[[RequestQuota], None]) -> None:
    account_id = connection.context.account_id or ""
    region = connection.account.region
    connection.aws.before_request = lambda service: count_request(RequestQuota(account_id, region, service))


def _prepare_every_check(
    connection: Connection, options: StatusOptions, occasions: Asking
) -> Callable[[], tuple[ClusterStatus, ...]]:
    """Prompt for missing passwords if that is allowed, and return the function that runs `status --all`."""
    from hsmctl.status.every_check import EveryCheck  # a plain status starts without the sync check's modules

    checks = connection.use(EveryCheck)
    with asking(occasions):
        checks.ask_passwords(options)
    return asking(occasions)(partial(checks.read_statuses, options, check_clients))


def _region_names(connection: Connection, regions: str | None) -> Sequence[str]:
    """Return the regions that the value of --regions names; the empty name stands for the context's own."""
    names = split_names(regions)
    if names == [ALL]:
        return connection.aws.regions()
    return names or [""]
