"""Tests with real connections ("probes") whether each client host reaches each HSM.

The probes run in parallel and their results arrive one by one, so that neither a silent client host nor a silent HSM
delays the others. A client host that does not answer is tried once, and all its probes fail with that error. The
results are stored in the cluster's history, where `status` and the safety checks of plans read them.
"""

import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.fanout import fan_out
from hsmctl.base.settings.clusters import differs_by_cluster
from hsmctl.connection import Connection, Service
from hsmctl.host.client_host import ClientHost
from hsmctl.host.rules.probe import ProbeAnswer, ProbeMethod, ProbePair, ProbeResult, ProbeTarget
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe, connections_to_store, ended_failures, past_probes, probes_to_store
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.observation import RECENT

if TYPE_CHECKING:
    from hsmctl.net.io.probe import TlsProber

type _TargetsByClient = Mapping[str, Sequence[ProbeTarget]]


class NetProbes(Service):
    """Runs connection tests and stores their results. It changes nothing on hosts, HSMs or in AWS."""

    def probe(
        self,
        clients: Sequence[str],
        targets: Sequence[ProbeTarget],
        *,
        deadline: float,
        method: ProbeMethod | None = None,
        cluster_id: str = "",
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """Probe every target from every client, and yield each result or error as it arrives.

        Args:
            clients: The registered names of the client hosts.
            targets: The HSM addresses and ports to connect to.
            deadline: The monotonic time at which to give up.
            method: CHANNEL connects through the host and tests TLS too. COMMAND runs a shell script on the host and
                tests only TCP. By default COMMAND is used only for a host that can pass on no connection.
            cluster_id: The cluster against whose CA the HSMs' certificates are checked, and in whose history the
                results are stored. If it is empty, nothing is stored.
        """
        return self.probe_each(dict.fromkeys(clients, targets), deadline=deadline, method=method, cluster_id=cluster_id)

    def probe_each(
        self,
        targets: _TargetsByClient,
        *,
        deadline: float,
        method: ProbeMethod | None,
        cluster_id: str,
        stores: bool = True,
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """Like `probe`, but each client has targets of its own."""
        if not any(targets.values()):
            return
        with ExitStack() as stack:
            hosts = {
                client: stack.enter_context(closing(_HostConnection(self.connection, client, deadline)))
                for client in targets
            }
            probe_all = {
                ProbeMethod.CHANNEL: self._probe_by_channel,
                ProbeMethod.COMMAND: self._probe_by_command,
                None: self._probe_either_way,
            }[method]
            results: list[tuple[ProbePair, Outcome[ProbeResult]]] = []
            try:
                for result in probe_all(hosts, targets, cluster_id, deadline):
                    results.append(result)
                    yield result
            finally:  # also what arrived before an interruption
                if cluster_id and stores:
                    self._store(cluster_id, results)

    def _store(self, cluster_id: str, results: Sequence[tuple[ProbePair, Outcome[ProbeResult]]]) -> None:
        """Store the results in the cluster's history, except those of other clusters' hosts.

        `host_names` selects the hosts that the settings assign to this cluster; a host that is not in the settings at
        all is not excluded. `probes_to_store` keeps only the results that should replace the stored ones. It leaves out
        paths that were not tested, and all ports but the first HSM port, the only one that Client SDK 5 needs.
        """
        history = self.connection.history
        now = self.clock.now()
        memory = recall_if_readable(history, cluster_id, now)
        names = [entry.name for entry in self.context.clients]
        hosts_of_others = {*names} - {*self.connection.host_names(cluster_id, names)}
        cluster_results = [(pair, outcome) for pair, outcome in results if pair.client not in hosts_of_others]
        probes = probes_to_store(cluster_results, memory.observations, now)
        remember(history, cluster_id, memory, [probe.in_context(self.context.name, names) for probe in probes])
        probed_ids = {pair.target.hsm_id for pair, _ in results}
        failed = (probe for probe in past_probes(memory.observations) if probe.verdict is not NetVerdict.REACHABLE)
        if results and any(probe.hsm_id not in probed_ids for probe in failed):
            self._end_outlasting_failures(cluster_id)

    def _end_outlasting_failures(self, cluster_id: str) -> None:
        try:
            cluster = self.account.cluster(cluster_id)
        except HsmctlError:  # they stay until the next test
            return
        history = self.connection.history
        now = self.clock.now()
        memory = recall_if_readable(history, cluster_id, now)
        remember(history, cluster_id, memory, list(ended_failures(memory.observations, cluster, now)))

    def recently_blocked(self, cluster_id: str) -> list[PastProbe]:
        """Return the latest stored probe of each client and HSM, if it was blocked and is at most 24 hours old."""
        now = self.clock.now()
        probes = past_probes(recall_if_readable(self.connection.history, cluster_id, now).observations)
        return [probe for probe in probes if probe.verdict is NetVerdict.BLOCKED and now - probe.at <= RECENT]

    def remember_connection(self, cluster: Cluster, client: str, configured: Collection[str]) -> None:
        """Store a passed probe for each active HSM, because the client has connected to all of them.

        Nothing is stored if the client is not one of this cluster's hosts.

        Args:
            configured: The HSM addresses in the client's configuration; they show whether it uses IPv4 or IPv6.
        """
        if not self.connection.host_names(cluster, (client,)):
            return
        uses_ipv6 = any(":" in address for address in configured)
        by_hsm = {hsm.hsm_id: hsm.address6 if uses_ipv6 else hsm.address for hsm in cluster.active_hsms}
        addresses = {hsm_id: address for hsm_id, address in by_hsm.items() if address}
        history = self.connection.history
        now = self.clock.now()
        memory = recall_if_readable(history, cluster.cluster_id, now)
        remember(history, cluster.cluster_id, memory, connections_to_store(client, addresses, now))

    def _prober(self, cluster_id: str) -> TlsProber:
        """Return a prober that trusts this cluster's customer CA.

        One shared prober serves all clusters that have the context's.
        """
        from hsmctl.net.io.probe import TlsProber  # cryptography takes long to load

        customer_ca = self.context.customer_ca
        if differs_by_cluster(self.context):
            customer_ca = self.connection.context_of(cluster_id).customer_ca if cluster_id else None
        if customer_ca == self.context.customer_ca:
            return self.use(TlsProber)
        return TlsProber(self.clock, customer_ca)

    def _probe_either_way(
        self, hosts: Mapping[str, _HostConnection], targets: _TargetsByClient, cluster_id: str, deadline: float
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """Probe with TLS, and with a shell command where the host can pass on no connection."""
        untested: set[ProbePair] = set()
        for pair, outcome in self._probe_by_channel(hosts, targets, cluster_id, deadline):
            if isinstance(outcome, Ok) and outcome.value.answer is ProbeAnswer.PROHIBITED:
                untested.add(pair)
            else:
                yield pair, outcome
        for_command = {
            client: [target for target in targets[client] if ProbePair(client, target) in untested]
            for client in {pair.client for pair in untested}
        }
        yield from self._probe_by_command(hosts, for_command, cluster_id, deadline)

    def _probe_by_channel(
        self, hosts: Mapping[str, _HostConnection], targets: _TargetsByClient, cluster_id: str, deadline: float
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """Probe each client and target in parallel, through connections that the client host forwards."""

        def probe_pair(pair: ProbePair) -> ProbeResult:
            return self._prober(cluster_id).probe(hosts[pair.client].host(), pair.target, deadline)

        return fan_out(_staggered_pairs(targets), probe_pair, clock=self.clock, deadline=deadline)

    def _probe_by_command(
        self, hosts: Mapping[str, _HostConnection], targets: _TargetsByClient, cluster_id: str, deadline: float
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """Probe with a shell command on each client host, and yield a result for each target.

        One command covers all targets, because sshd limits the sessions of a connection.
        """

        def probe_from_client(client: str) -> tuple[ProbeResult, ...]:
            return self._prober(cluster_id).probe_by_command(hosts[client].host(), targets[client], deadline)

        for client, outcome in fan_out(tuple(targets), probe_from_client, clock=self.clock, deadline=deadline):
            for index, target in enumerate(targets[client]):
                if isinstance(outcome, Failed):
                    yield ProbePair(client, target), outcome
                else:
                    yield ProbePair(client, target), Ok(outcome.value[index])


class _HostConnection:
    """The connection to one client host, opened when it is first needed.

    The probes of that host share it across threads. The first one connects while the others wait, and all get the same
    host or the same error. SSH's ConnectTimeout may extend the deadline (`extendable`).
    """

    def __init__(self, connection: Connection, client: str, deadline: float) -> None:
        self._hosts = connection.hosts
        self._client = client
        self._deadline = deadline
        self._lock = threading.Lock()
        self._outcome: Outcome[ClientHost] | None = None
        self._closed = False

    def host(self) -> ClientHost:
        """Return the connected client host; a failed connection is not tried again."""
        with self._lock:
            if self._outcome is None:
                try:
                    self._outcome = Ok(self._hosts.connect(self._client, self._deadline, extendable=True))
                except HsmctlError as error:
                    self._outcome = Failed(error)
        if isinstance(self._outcome, Failed):
            raise self._outcome.error
        if self._closed:  # it was closed before the connection was made
            self._outcome.value.close()
        return self._outcome.value

    def close(self) -> None:
        """Close the connection, even if it is still being made."""
        self._closed = True
        if isinstance(self._outcome, Ok):
            self._outcome.value.close()


def _staggered_pairs(targets: _TargetsByClient) -> tuple[ProbePair, ...]:
    """Return all pairs, in an order that keeps many clients from connecting to one HSM at the same time."""
    return tuple(
        ProbePair(client, own_targets[(client_index + turn) % len(own_targets)])
        for turn in range(max(map(len, targets.values())))
        for client_index, (client, own_targets) in enumerate(targets.items())
        if turn < len(own_targets)
    )
