"""Works out for `status` whether each configured client can reach a cluster's HSMs; no packet is sent.

It runs the analysis of `net explain` on the VPC's routes, security groups and ACLs. That gives a verdict for each
*pair* of a client and an HSM, which is reduced here to the worst for each client. Only clients whose settings have a
*source* (where their traffic comes from, such as an instance or a security group) can be analysed.
"""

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
from hsmctl.net.rules.endpoint import Client, parse_client_source
from hsmctl.net.rules.finding import NetFinding, NetVerdict, PairResult
from hsmctl.net.rules.links import Link
from hsmctl.status.rules.facts import ClientReach

_WORST_FIRST = (NetVerdict.BLOCKED, NetVerdict.UNKNOWN, NetVerdict.DEGRADED, NetVerdict.REACHABLE)


def read_client_reach(connection: Connection, cluster: Cluster) -> ClientReach:
    """Read the network configuration, and return the worst verdict of each client. It is thread-safe.

    `NetCollector` gathers the configuration into a document, `load` parses that, and `explain` judges each pair in it.
    """
    present_cluster = without_absent_hsms(cluster)
    entries = connection.use(ExpectedClients).entries(cluster)
    clients = tuple(parse_client_source(entry.source, entry.name) for entry in entries if entry.source)
    if not (present_cluster.hsms and clients):
        return ClientReach(verdicts={})
    endpoints = Endpoints(cluster=present_cluster, clients=clients, families=families_of(clients))
    collection = connection.use(NetCollector).collect_for_check(endpoints)
    inquiry = load(collection.document)
    # `asked` would select one HSM; None has all of them checked.
    pairs = explain(replace(inquiry, asked=None)).pairs
    return reach_by_paths(connection, collection.ends.cluster, entries, pairs, client_links(inquiry, pairs))


def families_of(clients: Iterable[Client]) -> tuple[int, ...]:
    """Return the IP versions that these clients use; IPv4 for a client that names none."""
    return tuple(dict.fromkeys(family for client in clients for family in client.families or (4,)))


def reach_by_paths(
    connection: Connection,
    cluster: Cluster,
    entries: Sequence[ClientEntry],
    pairs: Sequence[PairResult],
    links: Mapping[str, Sequence[Link]],
) -> ClientReach:
    """Reduce the results of a network analysis to the worst verdict of each client in `entries`.

    A client has two names. The result uses its name in the settings (`entry.name`), while `pairs` and `links` use the
    id or address from its source (`client.name`).

    An HSM counts as reached unless a path to it is blocked or unknown. A client host (`remote`) is `unassigned` if it
    reaches no HSM, a path is blocked, and nothing says which of several clusters it serves; it may then be meant for
    another.

    In the result, `links` says what the worst path goes through, such as "VPN", and `link_states` has all the client's
    links.

    Args:
        entries: The clients as the settings describe them; those without a source are ignored.
        pairs: The result for each client and HSM; those of other clients are ignored.
        links: The peerings, VPN tunnels and Direct Connect interfaces of each client.
    """
    expected = connection.use(ExpectedClients)
    clients = {entry.name: parse_client_source(entry.source, entry.name) for entry in entries if entry.source}
    worst_pairs = {}
    reached_counts = {}
    blocked_hsms = {}
    for name, client in clients.items():
        client_pairs = [pair for pair in pairs if pair.client == client.name]
        worst_pairs[name] = min(client_pairs, key=_urgency)
        reached_counts[name] = len(cluster.hsms) - len(_hsms_with(client_pairs, NetVerdict.BLOCKED, NetVerdict.UNKNOWN))
        blocked_hsms[name] = _hsms_with(client_pairs, NetVerdict.BLOCKED)
    cut_off_hosts = [entry.name for entry in entries if entry.has_login and reached_counts.get(entry.name) == 0]
    return ClientReach(
        verdicts={name: _verdict(pair) for name, pair in worst_pairs.items()},
        causes={name: cause for name, pair in worst_pairs.items() if (cause := _deciding_finding(pair))},
        hsms=len(cluster.hsms),
        reached=reached_counts,
        blocked=blocked_hsms,
        unassigned=[host for host in cut_off_hosts if blocked_hsms[host] and expected.is_unassigned(cluster, host)],
        links={name: pair.link for name, pair in worst_pairs.items()},
        link_states={name: links[client.name] for name, client in clients.items()},
    )


def _urgency(pair: PairResult) -> tuple[int, int]:
    """Return a key that sorts the worst result first. What AWS can never show comes after every visible fault."""
    return _WORST_FIRST.index(pair.visible_verdict), _WORST_FIRST.index(pair.verdict)


def _verdict(pair: PairResult) -> NetVerdict:
    """Return the pair's verdict, in which a doubt that can never end does not hide that the path is degraded."""
    return pair.verdict if pair.visible_verdict is NetVerdict.REACHABLE else pair.visible_verdict


def _hsms_with(pairs: Sequence[PairResult], *verdicts: NetVerdict) -> list[str]:
    return sorted({pair.hsm for pair in pairs if pair.verdict in verdicts})


def _deciding_finding(pair: PairResult) -> NetFinding | None:
    """Return the first finding that blocks, or else the first that decides; an `invisible` one only if all are."""
    deciding = [finding for finding in pair.findings if finding.decides]
    return min(deciding, key=lambda finding: (not finding.blocks, bool(finding.invisible)), default=None)
