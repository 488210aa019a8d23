"""Probes a cluster from client hosts, each at the kind of address that the host uses.

An HSM of a dual-stack cluster has an IPv4 and an IPv6 address, and a host that lacks one kind is not at fault. The
host's configuration says which kind it uses. Without one, its `source` decides, as in `net explain`.
"""

from collections.abc import Collection, Iterator, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Ok, Outcome
from hsmctl.base.fanout import fan_out
from hsmctl.connection import Service
from hsmctl.host.rules.probe import LOCAL, PORTS, ProbeMethod, ProbePair, ProbeResult, address_family, probe_targets
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.endpoint import parse_client_source
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import past_probes
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.observation import Observation, Scope, Sighting

_IPV4 = frozenset({4})
_SHARE_FOR_READING = 1 / 3
"""The part of the time after which a host's configuration is given up, so that the probes still run."""


class HostProbes(Service):
    """Chooses the addresses for `NetProbes`. Only on a dual-stack cluster does that read the hosts."""

    def probe(
        self,
        cluster: Cluster,
        clients: Sequence[str],
        ports: Sequence[int] = PORTS[:1],
        *,
        deadline: float,
        method: ProbeMethod | None = None,
        stores: bool = True,
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """Probe every HSM from every client, and yield each result as it arrives. It `stores` them for `status`."""
        families = dict.fromkeys(clients, frozenset({4, 6}))
        if any(hsm.address and hsm.address6 for hsm in cluster.hsms):
            families = self._used_families(cluster, clients, deadline)
        targets = {client: probe_targets(cluster, ports, families[client]) for client in clients}
        yield from self.use(NetProbes).probe_each(
            targets, deadline=deadline, method=method, cluster_id=cluster.cluster_id, stores=stores
        )

    def _used_families(self, cluster: Cluster, clients: Sequence[str], deadline: float) -> dict[str, frozenset[int]]:
        """Return the IP versions that each client uses."""
        now = self.clock.monotonic()
        readings = fan_out(
            clients,
            lambda client: self._configured_families(cluster, client),
            clock=self.clock,
            deadline=now + _SHARE_FOR_READING * (deadline - now),
        )
        configured = {client: outcome.value for client, outcome in readings if isinstance(outcome, Ok)}
        families = {client: configured.get(client) or self._source_families(client) for client in clients}
        for client in configured:
            self._end_unused_paths(cluster, client, families[client])
        return families

    def _configured_families(self, cluster: Cluster, client: str) -> frozenset[int]:
        """Return the IP versions of the addresses that a host's SDK has for the cluster; none if it has no SDK."""
        try:
            components = self.connection.clients.inspect(client).components
        except Conflict:
            return frozenset()
        configurations = [component.configuration for component in components if component.configuration]
        entries = filter(None, (configuration.entry_for(cluster.cluster_id) for configuration in configurations))
        return frozenset(filter(None, (address_family(address) for entry in entries for address in entry.addresses)))

    def _source_families(self, client: str) -> frozenset[int]:
        sources = [entry.source for entry in self.context.clients if entry.name == client and entry.source]
        try:
            return frozenset(family for source in sources for family in parse_client_source(source).families) or _IPV4
        except HsmctlError:  # `net explain` reports it
            return _IPV4

    def _end_unused_paths(self, cluster: Cluster, client: str, families: Collection[int]) -> None:
        """End a host's stored failures at addresses that it does not use, because no probe will repeat them."""
        if not cluster.cluster_id:
            return
        unused = {target.address for target in {*probe_targets(cluster)} - {*probe_targets(cluster, families=families)}}
        history = self.connection.history
        now = self.clock.now()
        memory = recall_if_readable(history, cluster.cluster_id, now)
        endings = [
            Observation(
                at=now, scope=Scope(subjects=frozenset({probe.subject})), is_private=client == LOCAL
            ).with_sightings({" ".join(probe.subject): Sighting.DELETED})
            for probe in past_probes(memory.observations)
            if probe.client == client and probe.address in unused and probe.verdict is not NetVerdict.REACHABLE
        ]
        if endings:
            remember(history, cluster.cluster_id, memory, endings)
