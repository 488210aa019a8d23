"""Whether the context's clients reach a cluster, from the network's configuration."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.links import client_links
from hsmctl.net.rules.endpoint import named_client
from hsmctl.net.rules.finding import NetFinding, NetVerdict, PairResult
from hsmctl.status.rules.facts import ClientReach

_WORST_FIRST = (NetVerdict.BLOCKED, NetVerdict.UNKNOWN, NetVerdict.DEGRADED, NetVerdict.REACHABLE)


def reach(connection: Connection, cluster: Cluster) -> ClientReach:
    """The worst verdict of each client that the context names with a source; may be called in threads."""
    checked = without_absent_hsms(cluster)
    expected = connection.use(ExpectedClients)
    entries = expected.entries(cluster)
    clients = {entry.name: named_client(entry.source, entry.name) for entry in entries if entry.source}
    if not (checked.hsms and clients):
        return ClientReach(verdicts={})
    families = dict.fromkeys(family for client in clients.values() for family in client.families or (4,))
    ends = Endpoints(cluster=checked, clients=tuple(clients.values()), families=tuple(families) or (4,))
    inquiry = load(connection.use(NetCollector).collect(ends).document)
    pairs = explain(replace(inquiry, families=ends.families, asked=None)).pairs
    links = client_links(inquiry, pairs)
    worst_pairs = {}
    reached = {}
    blocked = {}
    for name, client in clients.items():
        own_pairs = [pair for pair in pairs if pair.client == client.name]
        worst_pairs[name] = min(own_pairs, key=lambda pair: _WORST_FIRST.index(pair.verdict))
        reached[name] = len(checked.hsms) - len(_hsms_with(own_pairs, NetVerdict.BLOCKED, NetVerdict.UNKNOWN))
        blocked[name] = _hsms_with(own_pairs, NetVerdict.BLOCKED)
    cut_off_hosts = [entry.name for entry in entries if entry.remote and reached.get(entry.name) == 0]
    return ClientReach(
        verdicts={name: pair.verdict for name, pair in worst_pairs.items()},
        causes={name: cause for name, pair in worst_pairs.items() if (cause := _cause(pair))},
        hsms=len(checked.hsms),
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
