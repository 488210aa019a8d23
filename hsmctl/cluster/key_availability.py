"""Finds the client hosts that refuse every key because their cluster has only one HSM.

With its key availability check enabled, the CloudHSM SDK creates and uses only keys that are on two HSMs. This module
reads that option from the hosts' configurations, and stores the result in the cluster's history, from which `status`
reports it.
"""

from collections.abc import Iterable, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import fan_out
from hsmctl.cluster.host_problems import HostProblems
from hsmctl.cluster.rules.host_tests import HostResults, HostTest
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientAspect, ClientState
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.state.rules.observation import Topic


class KeyAvailability(Service):
    """Checks the key availability option of client hosts, and stores the result."""

    def check(self, cluster: Cluster) -> None:
        """If the cluster has one HSM, read its client hosts and store the result.

        A host that does not answer keeps its earlier result.
        """
        if has_single_hsm(cluster):
            clients = self.connection.clients
            hosts = self.connection.host_names(cluster, clients.names())
            outcomes = fan_out(hosts, clients.inspect, clock=self.clock)
            self.remember(cluster, [outcome.value for _, outcome in outcomes if isinstance(outcome, Ok)])

    def hosts_without_check(self, cluster: Cluster, hosts: Sequence[str]) -> set[str]:
        """Return those of the hosts that are known to use the cluster's keys through one HSM."""
        outcomes = fan_out(hosts, self.connection.clients.inspect, clock=self.clock)
        states = (outcome.value for _, outcome in outcomes if isinstance(outcome, Ok))
        readable = (state for state in states if all(component.configuration for component in state.components))
        return {state.host for state in readable if not _components_with_availability_check(state, cluster)}

    def remember(self, cluster: Cluster, states: Iterable[ClientState]) -> None:
        """Store for each of these hosts whether it refuses keys."""
        self.use(HostProblems).store(cluster.cluster_id, [availability_results(cluster, state) for state in states])


def availability_results(cluster: Cluster, state: ClientState) -> HostResults:
    """Return whether each component of a host accepts the cluster's keys. An unreadable one is not tested."""
    host = state.host
    refusing = _components_with_availability_check(state, cluster) if has_single_hsm(cluster) else []
    says = f"{host} refuses every key, because the key availability check of {', '.join(refusing)} needs two HSMs"
    failed = []
    passed = []
    for component in state.components:
        test = HostTest(host, component.name, ClientAspect.AVAILABILITY)
        if component.name in refusing:
            failed.append(test.failure(says))
        elif len(cluster.active_hsms) > 1 or (cluster.active_hsms and component.configuration):
            passed.append(test)
    return HostResults(host=host, failed=failed, passed=passed, replaced_topics=(Topic.AVAILABILITY,))


def has_single_hsm(cluster: Cluster) -> bool:
    """Return whether the cluster holds keys and has exactly one ACTIVE HSM.

    Before activation one HSM is normal, and there are no keys.
    """
    return has_keys(cluster) and len(cluster.active_hsms) == 1


def _components_with_availability_check(state: ClientState, cluster: Cluster) -> list[str]:
    """Return the names of the host's SDK components that use this cluster with the check enabled.

    An entry of a configuration that names no cluster id counts only if it has the address of one of the cluster's HSMs.
    """
    names = []
    for component in state.components:
        entry = component.configuration.entry_for(cluster.cluster_id) if component.configuration else None
        if entry and entry.availability_check and (entry.cluster_id or hsm_addresses(cluster) & {*entry.addresses}):
            names.append(component.name)
    return names
