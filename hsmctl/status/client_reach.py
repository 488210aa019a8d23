"""Whether the context's clients reach a cluster, from the network's configuration."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.endpoint import named_client
from hsmctl.net.rules.finding import NetFinding, PairResult
from hsmctl.status.rules.facts import ClientReach

_WORST = ("blocked", "unknown", "degraded", "reachable")


def reach(connection: Connection, cluster: Cluster) -> ClientReach:
    """The worst verdict of each client that the context names with a source; may be called in threads."""
    checked = without_absent_hsms(cluster)
    if not checked.hsms:
        return ClientReach(verdicts={})
    clients = {
        entry.name: named_client(entry.source, entry.name)
        for entry in connection.context_of(cluster).clients
        if entry.source
    }
    families = dict.fromkeys(family for client in clients.values() for family in client.families or (4,))
    ends = Endpoints(cluster=checked, clients=tuple(clients.values()), families=tuple(families) or (4,))
    inquiry = load(connection.use(NetCollector).collect(ends).document)
    pairs = explain(replace(inquiry, families=ends.families, asked=None)).pairs
    ranked = sorted(pairs, key=lambda pair: _WORST.index(pair.verdict))
    worst = {name: next(pair for pair in ranked if pair.client == client.name) for name, client in clients.items()}
    return ClientReach(
        verdicts={name: pair.verdict for name, pair in worst.items()},
        causes={name: cause for name, pair in worst.items() if (cause := _cause(pair))},
        hsms=len(checked.hsms),
        reached={name: len(checked.hsms) - len(_hsms(pairs, each.name, _WORST[:2])) for name, each in clients.items()},
        blocked={name: _hsms(pairs, each.name, _WORST[:1]) for name, each in clients.items()},
        links={name: pair.link for name, pair in worst.items()},
    )


def _hsms(pairs: Sequence[PairResult], client: str, verdicts: Sequence[str]) -> list[str]:
    return sorted({pair.hsm for pair in pairs if pair.client == client and pair.verdict in verdicts})


def _cause(pair: PairResult) -> NetFinding | None:
    return min((each for each in pair.findings if each.decides), key=lambda each: not each.blocks, default=None)
