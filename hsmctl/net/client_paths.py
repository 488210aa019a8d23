"""Which HSMs and Availability Zones each client of a cluster reaches, by the AWS configuration and the last probes."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Service
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.endpoint import Client, named_client
from hsmctl.net.rules.finding import NetVerdict, PairResult
from hsmctl.net.rules.last_path import ClientPath, Way
from hsmctl.net.rules.locate import planned_hsm
from hsmctl.net.rules.past_probe import PastProbe, past_probes
from hsmctl.net.subnet_paths import NOT_ON_THE_WAY
from hsmctl.state.recall import recall_if_readable

_NO_SOURCE = Way(NetVerdict.UNKNOWN, "it has no source in the context")


class ClientPaths(Service):
    """Reads the network as it is now."""

    def of_cluster(self, cluster: Cluster, new_zones: Collection[str] = ()) -> list[ClientPath]:
        """The ways from each client to the cluster's HSMs, and to the zones that may get one."""
        entries = self.use(ExpectedClients).entries(cluster)
        hsms = without_absent_hsms(cluster).hsms
        subnets = {zone: subnet_id for zone, subnet_id in cluster.subnets.items() if zone in new_zones}
        targets = (*hsms, *(planned_hsm(zone, subnet_id) for zone, subnet_id in subnets.items()))
        if not entries or not targets:
            return []
        clients = {entry.name: named_client(entry.source, entry.name) for entry in entries if entry.source}
        pairs, unread = self._explain(replace(cluster, hsms=targets), tuple(clients.values()))
        memory = recall_if_readable(self.connection.history, cluster.cluster_id, self.clock.now())
        failed_probes = [probe for probe in past_probes(memory.observations) if probe.verdict is NetVerdict.BLOCKED]
        paths = []
        for entry in entries:
            client = clients.get(entry.name)
            ways = dict.fromkeys((hsm.hsm_id for hsm in hsms), unread if client else _NO_SOURCE)
            blocked_zones = {}
            if client and pairs:
                ways = {hsm_id: _way(_pairs_of(pairs, client, hsm_id), unread) for hsm_id in ways}
                for zone, subnet_id in subnets.items():
                    if why := _why_blocked(_pairs_of(pairs, client, subnet_id)):
                        blocked_zones[zone] = why
            for probe in failed_probes:
                if probe.client == entry.name and probe.hsm_id in ways:
                    ways[probe.hsm_id] = _probed_way(probe)
            unchecked = unread.why if client else _NO_SOURCE.why
            paths.append(ClientPath(client=entry.name, ways=ways, blocked_zones=blocked_zones, unchecked=unchecked))
        return paths

    def _explain(self, cluster: Cluster, clients: tuple[Client, ...]) -> tuple[Sequence[PairResult], Way]:
        """The paths, and what an unknown one is: it has no reason if all reads were answered."""
        if not clients:
            return (), Way(NetVerdict.UNKNOWN)
        families = tuple(dict.fromkeys(family for client in clients for family in _families(client)))
        try:
            collection = self.use(NetCollector).collect(Endpoints(cluster=cluster, clients=clients, families=families))
        except HsmctlError as error:  # such as refused credentials; a missing permission is a hole instead
            return (), Way(NetVerdict.UNKNOWN, str(error), has_failed=True)
        pairs = explain(replace(load(collection.document), families=families, asked=None)).pairs
        unanswered = sorted((hole for hole in collection.holes if hole.region), key=lambda hole: hole.denied)
        if not unanswered:
            return pairs, Way(NetVerdict.UNKNOWN)
        hole = unanswered[0]
        return pairs, Way(NetVerdict.UNKNOWN, f"{hole.action}: {hole.why}", has_failed=not hole.denied)


def _families(client: Client) -> tuple[int, ...]:
    return client.families or (4,)


def _pairs_of(pairs: Sequence[PairResult], client: Client, hsm_id: str) -> list[PairResult]:
    return [
        pair for pair in pairs if pair.client == client.name and pair.hsm == hsm_id and pair.family in _families(client)
    ]


def _way(pairs: Sequence[PairResult], unread: Way) -> Way:
    findings = [finding for pair in pairs for finding in pair.findings]
    for finding in findings:
        if finding.blocks:
            return Way(NetVerdict.BLOCKED, finding.sentence.removesuffix("."))
    if all(pair.verdict is not NetVerdict.UNKNOWN for pair in pairs):
        return Way(NetVerdict.REACHABLE)
    doubt = next((finding.sentence for finding in findings if finding.decides), "")
    return replace(unread, why=unread.why or doubt.removesuffix("."))


def _why_blocked(pairs: Sequence[PairResult]) -> str:
    """What blocks the way to a subnet; empty if nothing is known to."""
    findings = (finding for pair in pairs for finding in pair.findings if finding.code not in NOT_ON_THE_WAY)
    return next((finding.sentence.removesuffix(".") for finding in findings if finding.blocks), "")


def _probed_way(probe: PastProbe) -> Way:
    return Way(NetVerdict.BLOCKED, f"the last connection test to {probe.hsm_id} failed: {probe.why}")
