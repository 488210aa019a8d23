"""Read from AWS which clients reach a cluster's HSMs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.reachability import Reachability
from hsmctl.screens.state.shell_commands import for_shell

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import UsageError
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.links import LinkHistories, client_links
from hsmctl.net.rules.endpoint import Client, parse_client

COLLECT_SECONDS = 90.0


async def read_paths(connection: Connection, cluster: Cluster, more: Sequence[str] = ()) -> Reachability:
    """Evaluate the paths from the context's clients and from `more`.

    Raises:
        HsmctlError: a client is invalid, or AWS did not answer.
    """
    return await call(partial(_read, connection, without_absent_hsms(cluster), more), seconds=COLLECT_SECONDS)


def _read(connection: Connection, cluster: Cluster, more: Sequence[str]) -> Reachability:
    names = {entry.source: entry.name for entry in connection.use(ExpectedClients).entries(cluster) if entry.source}
    clients = tuple(map(checked_client, dict.fromkeys((*names, *more))))
    if not clients or not cluster.hsms:
        return Reachability()
    families = tuple(dict.fromkeys(family for client in clients for family in client.families or (4,)))
    collected = connection.use(NetCollector).collect(Endpoints(cluster=cluster, clients=clients, families=families))
    inquiry = replace(load(collected.document), families=families, asked=None)
    pairs = explain(inquiry).pairs
    links = client_links(inquiry, pairs)
    return Reachability(
        pairs=for_shell(pairs, connection.context, cluster.cluster_id),
        names=names,
        failed_requests=sum(not hole.account for hole in collected.holes),
        links=links,
        histories=connection.use(LinkHistories).read(links, inquiry.snapshot.accounts),
    )


def checked_client(word: str) -> Client:
    """Return the client that the text names.

    Raises:
        UsageError: it is no instance, interface, address or prefix.
    """
    try:
        return parse_client(word)
    except ValueError as error:
        what = f"{word or 'empty text'} is not an instance, interface, address or range"
        raise UsageError("client", what, ":client 10.0.1.7") from error
