"""Decides which of a context's registered clients are expected to reach a given cluster.

A host that is known to serve another cluster is not expected to reach this one. The network checks use this to avoid
false alarms.
"""

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.settings.hints import NAMES, ClusterSection
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.state.host_targets import recall_targets, remember_targets


class ExpectedClients(Service):
    """Assigns hosts to clusters by the cluster's settings, or else by each host's stored targets."""

    def entries(self, cluster: Cluster) -> list[ClientEntry]:
        """Return the cluster's registered clients, without those that serve another cluster."""
        entries = self.connection.context_of(cluster).clients
        foreign = self.hosts_of_other_clusters(cluster) if entries else {}
        return [entry for entry in entries if entry.name not in foreign]

    def hosts_of_other_clusters(self, cluster: Cluster) -> dict[str, str]:
        """Return the hosts that serve another cluster instead of this one, each with that cluster's id.

        Such a host has an HSM of the other cluster among its targets, has no target in this cluster, and is not listed
        in this cluster's section.
        """
        served_ids = {}
        for host, targets in self._targets_by_host().items():
            if not self._is_known_client(cluster, host, targets):
                for other in self._other_clusters(cluster):
                    if targets & hsm_addresses(other):
                        served_ids[host] = other.cluster_id
        return served_ids

    def admission_advice(self, cluster: Cluster, host: str) -> tuple[str, str]:
        """Return a caution and a command for a host that the cluster's security group does not allow.

        If the host is known to serve another cluster, there is only a caution, which says how to list it for this
        cluster too. Otherwise the command is `client add`, which allows the host, provided that hsmctl can run programs
        on it. A caution is then added only if there are other clusters and nothing says which one the host
        serves. An absent caution or command is an empty string.
        """
        section = ClusterSection(cluster.cluster_id)
        # A section by id hides the section by name.
        if cluster.name in self.context.cluster and cluster.cluster_id not in self.context.cluster:
            section = ClusterSection(cluster.name)
        if served_id := self.hosts_of_other_clusters(cluster).get(host):
            add_command = section.command({"clients": host}, add=True)
            return (
                f"{host} serves {served_id}. Allow it only if it needs both clusters, and then run: " + add_command,
                "",
            )
        command = ""
        if any(entry.name == host and entry.has_login for entry in self.connection.context_of(cluster).clients):
            command = Command("client add", host, cluster=cluster.cluster_id)
        if not self.is_unassigned(cluster, host):
            return "", command
        list_hosts = section.command({"clients": NAMES})
        return f"If {host} serves another cluster, do not allow it, and list this one's hosts: " + list_hosts, command

    def is_unassigned(self, cluster: Cluster, host: str) -> bool:
        """Return whether there are other clusters and nothing says which cluster the host serves."""
        return (
            host not in self._targets_by_host()
            and not self.is_listed_for(cluster, host)
            and bool(self._other_clusters(cluster))
        )

    def remember(self, state: ClientState) -> None:
        """Store the cluster ids and HSM addresses that a host's Client SDK is configured with."""
        configurations = [component.configuration for component in state.components if component.configuration]
        entries = [entry for configuration in configurations for entry in configuration.clusters]
        targets = {target for entry in entries for target in (entry.cluster_id, *entry.addresses) if target}
        remember_targets(self.connection.history, self.context.name, self.clock.now(), state.host, targets)

    def is_listed_for(self, cluster: Cluster, host: str) -> bool:
        """Return whether the cluster's own table in the settings lists the host as a client."""
        return host in self.listed_for(cluster)

    def listed_for(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the clients in the cluster's own table in the settings."""
        table = self.context.cluster.get(cluster.cluster_id) or self.context.cluster.get(cluster.name)
        return tuple(table.clients or ()) if table else ()

    def _is_known_client(self, cluster: Cluster, host: str, targets: frozenset[str]) -> bool:
        return self.is_listed_for(cluster, host) or bool(targets & {cluster.cluster_id, *hsm_addresses(cluster)})

    def _other_clusters(self, cluster: Cluster) -> list[Cluster]:
        existing = (other for other in self.account.describe_clusters() if other.state is not ClusterState.DELETED)
        return [other for other in existing if other.cluster_id != cluster.cluster_id]

    def _targets_by_host(self) -> dict[str, frozenset[str]]:
        return recall_targets(self.connection.history, self.context.name, self.clock.now())
