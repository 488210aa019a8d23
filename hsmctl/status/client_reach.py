"""Whether the context's clients reach a cluster, from the network's configuration."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.links import client_links
from hsmctl.net.rules.endpoint import Client, named_client
from hsmctl.net.rules.finding import NetFinding, NetVerdict, PairResult
from hsmctl.net.rules.links import Link
from hsmctl.status.rules.facts import ClientReach

_WORST_FIRST = (NetVerdict.BLOCKED, NetVerdict.UNKNOWN, NetVerdict.DEGRADED, NetVerdict.REACHABLE)


def reach(connection: Connection, cluster: Cluster) -> ClientReach:
    """The worst verdict of each client that the context names with a source; may be called in threads."""
    checked = without_absent_hsms(cluster)
    entries = connection.use(ExpectedClients).entries(cluster)
    clients = tuple(named_client(entry.source, entry.name) for entry in entries if entry.source)
    if not (checked.hsms and clients):
        return ClientReach(verdicts={})
    ends = Endpoints(cluster=checked, clients=clients, families=families_of(clients))
    inquiry = load(connection.use(NetCollector).collect(ends).document)
    pairs = explain(replace(inquiry, families=ends.families, asked=None)).pairs
    return reach_by_paths(connection, checked, entries, pairs, client_links(inquiry, pairs))


def families_of(clients: Iterable[Client]) -> tuple[int, ...]:
    """The IP versions that these clients use."""
    return tuple(dict.fromkeys(family for client in clients for family in client.families or (4,)))


def reach_by_paths(
    connection: Connection,
    cluster: Cluster,
    entries: Sequence[ClientEntry],
    pairs: Sequence[PairResult],
    links: Mapping[str, Sequence[Link]],
) -> ClientReach:
    """The worst verdict of each of these clients, from paths that may include those of others."""
    expected = connection.use(ExpectedClients)
    clients = {entry.name: named_client(entry.source, entry.name) for entry in entries if entry.source}
    families = families_of(clients.values())
    worst_pairs = {}
    reached = {}
    blocked = {}
    for name, client in clients.items():
        own_pairs = [pair for pair in pairs if pair.client == client.name and pair.family in families]
        worst_pairs[name] = min(own_pairs, key=lambda pair: _WORST_FIRST.index(pair.verdict))
        reached[name] = len(cluster.hsms) - len(_hsms_with(own_pairs, NetVerdict.BLOCKED, NetVerdict.UNKNOWN))
        blocked[name] = _hsms_with(own_pairs, NetVerdict.BLOCKED)
    cut_off_hosts = [entry.name for entry in entries if entry.remote and reached.get(entry.name) == 0]
    return ClientReach(
        verdicts={name: pair.verdict for name, pair in worst_pairs.items()},
        causes={name: cause for name, pair in worst_pairs.items() if (cause := _cause(pair))},
        hsms=len(cluster.hsms),
        reached=reached,
        blocked=blocked,
        unassigned=[host for host in cut_off_hosts if blocked[host] and expected.is_unassigned(cluster, host)],
        links={name: pair.link for name, pair in worst_pairs.items()},
        link_states={name: links[client.name] for name, client in clients.items()},
    )


def _hsms_with(pairs: Sequence[PairResult], *verdicts: NetVerdict) -> list[str]:
    return sorted({pair.hsm for pair in pairs if pair.verdict in verdicts})


def _cause(pair: PairResult) -> NetFinding | None:
    """The first finding that blocks the path, or else the first that decides its verdict."""
    deciding = [finding for finding in pair.findings if finding.decides]
    blocking = [finding for finding in deciding if finding.blocks]
    return next(iter(blocking or deciding), None)
