"""Reads the network configuration from AWS, and works out which clients can reach a cluster's HSMs.

This is the analysis of `hsmctl net explain`; no connection is tested. The result is a `Reachability` for the Network
screen, and is shared with the session so that the cluster's status reflects it too.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import UsageError
from hsmctl.base.evidence import Ok
from hsmctl.base.settings import ContextKind
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.links import LinkHistories, advice_on_links, client_links
from hsmctl.net.rules.endpoint import Client, parse_client
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.content.reachability import Reachability, lacks_admission
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.status.client_reach import families_of, reach_by_paths


async def read_paths(session: ContextSession, cluster: Cluster, more: Sequence[str] = ()) -> Reachability:
    """Analyze the paths from the context's clients, and publish that result to all views.

    HSMs without a network interface, such as one that is being created, are left out. What is published is `reach`,
    each client's worst result in the form that the cluster's status takes. The session's `epoch` rises whenever its
    data become outdated; the result is not published if that happened during the read.

    Raises HsmctlError if a client is invalid or AWS did not answer.

    Args:
        more: Further clients that the user has typed. Their paths are returned but not published.
    """
    epoch = session.epoch
    paths = await call(partial(_analyze_paths, session.connection, without_absent_hsms(cluster), more))
    if paths.reach:
        session.share(cluster, epoch, reach=Ok(paths.reach))
    return paths


def _analyze_paths(connection: Connection, cluster: Cluster, extra_clients: Sequence[str]) -> Reachability:
    """Collect the network from AWS, and judge the path from each client to each HSM."""
    expected_clients = connection.use(ExpectedClients)
    entries = expected_clients.entries(cluster)
    names_by_source = {entry.source: entry.name for entry in entries if entry.source}
    clients = tuple(map(parse_typed_client, dict.fromkeys((*names_by_source, *extra_clients))))
    if not clients or not cluster.hsms:
        return Reachability()
    endpoints = Endpoints(cluster=cluster, clients=clients, families=families_of(clients))
    collection = connection.use(NetCollector).collect_for_check(endpoints)
    # Parse the snapshot into the input of `explain`. With `asked=None`, no HSM is singled out.
    inquiry = replace(load(collection.document), asked=None)
    pairs = explain(inquiry).pairs
    links = client_links(inquiry, pairs)
    blocked_by_group = {pair.client for pair in pairs if lacks_admission(pair)}
    advice_by_client = {
        client: expected_clients.admission_advice(cluster, names_by_source[client])
        for client in blocked_by_group & names_by_source.keys()
    }
    if connection.context.read_only:  # no plan can be applied, but the AWS command can be copied
        advice_by_client = {client: (caution, "") for client, (caution, _) in advice_by_client.items()}
    return Reachability(
        pairs=for_shell(pairs, connection.context, cluster.cluster_id),
        names=names_by_source,
        reach=reach_by_paths(connection, collection.ends.cluster, entries, pairs, links),
        admissions=for_shell(advice_by_client, connection.context),
        # A hole is data that could not be read. If another `account` owns it, no request has failed.
        failed_requests=sum(not hole.account for hole in collection.holes),
        links=links,
        link_advice=for_shell(advice_on_links(inquiry, pairs, names_by_source, collection.doubts), connection.context),
        histories=connection.use(LinkHistories).read(links, inquiry.snapshot.accounts),
        is_lab=connection.context.kind is ContextKind.LAB,
    )


def parse_typed_client(word: str) -> Client:
    """Return the client that the text names.

    Raises:
        UsageError: it is no instance, interface, address or prefix.
    """
    try:
        return parse_client(word)
    except ValueError as error:
        what = f"{word or 'empty text'} is not an instance, interface, address or range"
        raise UsageError("client", what, ":client 10.0.1.7") from error
