"""Stores which client hosts refuse every key because their cluster has one HSM."""

from __future__ import annotations

from collections.abc import Iterable

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import each
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.state.remember import remember_hosts
from hsmctl.state.rules.observation import Subject, Topic


class KeyAvailability(Service):
    """With its key availability check, a client creates and uses only keys that two HSMs have."""

    def check(self, cluster: Cluster) -> None:
        """Read the client hosts of a cluster with one HSM; what is known of one that does not answer stays."""
        if has_single_hsm(cluster):
            clients = self.connection.clients
            hosts = self.connection.host_names(cluster, clients.names())
            outcomes = each(hosts, clients.look, clock=self.clock)
            self.remember(cluster, [outcome.value for _, outcome in outcomes if isinstance(outcome, Ok)])

    def remember(self, cluster: Cluster, states: Iterable[ClientState]) -> None:
        """Store the result for hosts that were read."""
        sentences: dict[Subject, list[str]] = {}
        for state in states:
            subject = Subject(Topic.AVAILABILITY, state.host)
            sentences[subject] = []
            if has_single_hsm(cluster) and (components := _checking_components(state, cluster)):
                says = f"the key availability check of {', '.join(components)} needs two HSMs"
                sentences[subject] = [f"{state.host} refuses every key, because {says}"]
        remember_hosts(self.connection.history, cluster.cluster_id, self.clock.now(), sentences)


def has_single_hsm(cluster: Cluster) -> bool:
    """Whether it holds keys on one HSM. Before activation one HSM is the rule, and there are no keys."""
    return has_keys(cluster) and len(cluster.active_hsms) == 1


def _checking_components(state: ClientState, cluster: Cluster) -> list[str]:
    names = []
    for component in state.components:
        entry = component.configuration.of(cluster.cluster_id) if component.configuration else None
        if entry and entry.availability_check and (entry.cluster_id or hsm_addresses(cluster) & {*entry.addresses}):
            names.append(component.name)
    return names
