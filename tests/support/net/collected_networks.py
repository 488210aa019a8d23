"""Collects a network from a scenario, and explains it."""

import json

from support.net.connectivity import Document
from support.net.network_world import SnapshotNetwork, cluster_of, collector

from hsmctl.net.collect import Collection
from hsmctl.net.endpoints import Endpoints
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.endpoint import parse_client
from hsmctl.net.rules.finding import PairResult

ALWAYS = {
    NetworkKind.INTERFACES,
    NetworkKind.VPCS,
    NetworkKind.SUBNETS,
    NetworkKind.ROUTE_TABLES,
    NetworkKind.NETWORK_ACLS,
    NetworkKind.SECURITY_GROUPS,
}


def answers(document: object) -> tuple[PairResult, ...]:
    """The results for a document after it was written to a file and read again."""
    return explain(load(json.loads(json.dumps(document)))).pairs


def kinds(reader: SnapshotNetwork) -> set[NetworkKind]:
    return {query.kind for query in reader.queries}


def collect(document: Document, reader: SnapshotNetwork, *clients: str, families: tuple[int, ...] = (4,)) -> Collection:
    named = tuple(parse_client(client) for client in clients)
    return collector(reader).collect(Endpoints(cluster=cluster_of(document), clients=named, families=families))
