"""Works out which HSMs and Availability Zones each registered client of a cluster can reach.

The verdicts come from the AWS network configuration; a stored connection test (probe) that failed overrides them. Plans
that add or delete HSMs use the result to check that no client is cut off.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Service
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.endpoint import Client, parse_client_source
from hsmctl.net.rules.finding import NetVerdict, PairResult
from hsmctl.net.rules.last_path import ClientPath, PathToHsm
from hsmctl.net.rules.locate import planned_hsm
from hsmctl.net.rules.past_probe import PastProbe, inherited_failures, past_probes
from hsmctl.net.subnet_paths import NOT_ON_THE_WAY
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.noted_rosters import with_noted_rosters

_NO_SOURCE = PathToHsm(NetVerdict.UNKNOWN, "it has no source in the context")


class ClientPathReader(Service):
    """Reads the current network paths from a cluster's clients to its HSMs."""

    def read_paths(self, cluster: Cluster, new_zones: Collection[str] = ()) -> list[ClientPath]:
        """Return, for each client of the cluster, whether it can reach each HSM.

        The result is empty if there is no client, or neither an HSM nor a new zone. All paths of a client without a
        `source` are unknown. A stored probe that failed marks its path as blocked, whatever the configuration says;
        as unknown if its result cannot be read.

        A new zone is checked with a placeholder HSM in its subnet, whose HSM id is the subnet's id.

        Args:
            new_zones: Availability Zones that may get a new HSM; the paths to their subnets are checked too.
        """
        entries = self.use(ExpectedClients).entries(cluster)
        hsms = without_absent_hsms(cluster).hsms
        subnets = {zone: subnet_id for zone, subnet_id in cluster.subnets.items() if zone in new_zones}
        targets = (*hsms, *(planned_hsm(zone, subnet_id) for zone, subnet_id in subnets.items()))
        if not entries or not targets:
            return []
        clients = {entry.name: parse_client_source(entry.source, entry.name) for entry in entries if entry.source}
        pairs, unknown_path = self._explain(replace(cluster, hsms=targets), tuple(clients.values()))
        memory = recall_if_readable(self.connection.history, cluster.cluster_id, self.clock.now())
        probes = past_probes(memory.observations)
        failed_probes = [probe for probe in probes if probe.verdict is NetVerdict.BLOCKED or probe.is_unreadable]
        roster = with_noted_rosters(self.connection.rosters.of(cluster), memory.observations)
        successors = inherited_failures(failed_probes, roster, cluster)
        paths = []
        for entry in entries:
            client = clients.get(entry.name)
            paths_by_hsm = dict.fromkeys((hsm.hsm_id for hsm in hsms), unknown_path if client else _NO_SOURCE)
            blocked_zones = {}
            if client and pairs:
                paths_by_hsm = {
                    hsm_id: _summarize_path(_pairs_of(pairs, client, hsm_id), unknown_path) for hsm_id in paths_by_hsm
                }
                for zone, subnet_id in subnets.items():
                    if obstacle := _obstacle(_pairs_of(pairs, client, subnet_id)):
                        blocked_zones[zone] = obstacle
            for probe in failed_probes:
                hsm_id = successors[probe].hsm_id if probe in successors else probe.hsm_id
                if probe.client == entry.name and hsm_id in paths_by_hsm and not paths_by_hsm[hsm_id].is_blocked:
                    paths_by_hsm[hsm_id] = _path_from_failed_probe(probe)
            # Why the client's network was not read completely; empty if it was.
            unchecked = unknown_path.why if client else _NO_SOURCE.why
            paths.append(
                ClientPath(
                    client=entry.name,
                    ways=paths_by_hsm,
                    blocked_zones=blocked_zones,
                    has_source=client is not None,
                    unchecked=unchecked,
                )
            )
        return paths

    def paths_to_all_zones(self, cluster: Cluster) -> list[ClientPath]:
        """Like `read_paths` for every zone, but read only once for the choice of zones and the checks of a plan."""
        read = partial(self.read_paths, cluster, cluster.subnets)
        return self.account.read_once(("paths to all zones", cluster.cluster_id), read)

    def blocked_clients(self, cluster: Cluster) -> set[str]:
        """Return the clients that the configuration keeps from an HSM. A probe also fails if that HSM is dead."""
        entries = self.use(ExpectedClients).entries(cluster)
        clients = {entry.name: parse_client_source(entry.source, entry.name) for entry in entries if entry.source}
        pairs, _ = self._explain(without_absent_hsms(cluster), tuple(clients.values()))
        blocked = {pair.client for pair in pairs if any(finding.blocks for finding in pair.findings)}
        return {name for name, client in clients.items() if client.name in blocked}

    def _explain(self, cluster: Cluster, clients: tuple[Client, ...]) -> tuple[Sequence[PairResult], PathToHsm]:
        """Analyze the network; return the result for each client and HSM, and the value for unknown paths.

        That value says why the network could not be read. It has no reason if every read succeeded. Its `has_failed` is
        set if the collection as a whole failed, or a query failed for another reason than a missing permission.
        """
        if not clients:
            return (), PathToHsm(NetVerdict.UNKNOWN)
        families = tuple(dict.fromkeys(family for client in clients for family in _families(client)))
        try:
            collection = self.use(NetCollector).collect(Endpoints(cluster=cluster, clients=clients, families=families))
        except HsmctlError as error:  # such as refused credentials; a missing permission is listed in `holes` instead
            return (), PathToHsm(NetVerdict.UNKNOWN, str(error), has_failed=True)
        # `asked` would select one HSM for an extra result; only the results for all pairs are needed.
        pairs = explain(replace(load(collection.document), asked=None, expects_hosts=True)).pairs
        # A hole is data that is missing; only that of a failed query has a region. Denials sort last.
        unanswered = sorted((hole for hole in collection.holes if hole.region), key=lambda hole: hole.denied)
        if not unanswered:
            return pairs, PathToHsm(NetVerdict.UNKNOWN)
        hole = unanswered[0]
        return pairs, PathToHsm(NetVerdict.UNKNOWN, f"{hole.action}: {hole.why}", has_failed=not hole.denied)


def _families(client: Client) -> tuple[int, ...]:
    """Return the client's IP versions, 4 or 6; IPv4 if it names none."""
    return client.families or (4,)


def _pairs_of(pairs: Sequence[PairResult], client: Client, hsm_id: str) -> list[PairResult]:
    return [pair for pair in pairs if pair.client == client.name and pair.hsm == hsm_id]


def _summarize_path(pairs: Sequence[PairResult], unknown_path: PathToHsm) -> PathToHsm:
    """Combine the results for one client and HSM, one for each address family, into one verdict.

    The path is blocked if any finding blocks it. Otherwise it is unknown if any result is, and else reachable, even if
    it is degraded.

    Args:
        unknown_path: The value to return if the verdict is unknown. If it has no reason, it gets that of the first
            finding that makes a result unknown or degraded (`decides`).
    """
    findings = [finding for pair in pairs for finding in pair.findings]
    for finding in findings:
        if finding.blocks:
            return PathToHsm(NetVerdict.BLOCKED, finding.sentence.removesuffix("."))
    if all(pair.verdict is not NetVerdict.UNKNOWN for pair in pairs):
        return PathToHsm(NetVerdict.REACHABLE)
    unknown_reason = next((finding.sentence for finding in findings if finding.decides), "")
    return replace(unknown_path, why=unknown_path.why or unknown_reason.removesuffix("."))


def _obstacle(pairs: Sequence[PairResult]) -> PathToHsm | None:
    """Return what blocks the path to a subnet; None if nothing is known to block it.

    Findings about the HSM itself or its security group (`NOT_ON_THE_WAY`) do not count, because that HSM does not exist
    yet.
    """
    findings = (finding for pair in pairs for finding in pair.findings if finding.code not in NOT_ON_THE_WAY)
    for finding in findings:
        if finding.blocks:
            return PathToHsm(NetVerdict.BLOCKED, finding.sentence.removesuffix("."), fix=finding.fix)
    return None


def _path_from_failed_probe(probe: PastProbe) -> PathToHsm:
    why = f"the last connection test to {probe.hsm_id} failed: {probe.why}"
    return PathToHsm(probe.verdict, why, has_failed=probe.is_unreadable, is_from_memory=True)
