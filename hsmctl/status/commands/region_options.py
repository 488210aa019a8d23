"""Turns the options that `status` and `metrics` share into a reader for each region."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import click

from hsmctl.cli.session import ALL, Session, shell_context_of, split_names
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.status.rules.status import ClusterStatus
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
) -> list[RegionReader]:
    """Return a reader for each region to check in each context: those named, all, or the context's own.

    Without `clusters` only the unfinished work is read that the probe of no cluster shows. With `every_check`,
    keys and client hosts are checked too; passwords are asked for now, for the context's own region.
    """
    connections = {name: session.elsewhere(name) for name in split_names(contexts)} or {"": session.connection}
    readers = []
    for context, connection in connections.items():
        for region in _region_names(connection, regions):
            regional = connection
            if region:
                regional = session.in_region(connection, region)
            account = regional.account  # made here, not in the worker threads
            if session.reads_once:
                account.keep_answers()
            finder = regional.use(UnfinishedWorkFinder)
            look: Callable[[], tuple[ClusterStatus, ...]]
            if clusters:
                if options.reach and not region:  # the clients are in the context's own region
                    regional.use(NetCollector).read_ahead()
                look = partial(regional.use(StatusChecks).look, options)
                if every_check:
                    look = _every_check(session, regional, options, may_prompt=not region)
                unfinished = partial(finder.read, options.seconds)
            else:
                look = tuple
                unfinished = partial(finder.beside_probes, options.seconds)
            flags = replace(session.shell_flags, region=region or session.flags.region)
            if context:
                flags = replace(flags, context=context, lab=False)
            shell_context = shell_context_of(regional.context, flags)
            readers.append(RegionReader(context, account.region, look, unfinished, shell_context))
    return readers


def _every_check(
    session: Session, connection: Connection, options: StatusOptions, *, may_prompt: bool
) -> Callable[[], tuple[ClusterStatus, ...]]:
    from hsmctl.status.every_check import EveryCheck  # a plain status starts without the sync check's modules

    checks = connection.use(EveryCheck)
    if may_prompt:
        checks.ask_passwords(options.ids)
    return partial(checks.look, options, session.check_clients, may_prompt=may_prompt)


def _region_names(connection: Connection, regions: str | None) -> Sequence[str]:
    """Return the regions that the value of --regions names; the empty name stands for the context's own."""
    names = split_names(regions)
    if names == [ALL]:
        return connection.aws.regions()
    return names or [""]
