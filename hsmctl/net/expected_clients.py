"""Which clients are expected to reach a cluster. A host that is known to serve another cluster is not."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.settings.hints import NAMES, ClusterSection
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.state.host_targets import recall_targets, remember_targets


class ExpectedClients(Service):
    """Judges by the cluster's table in the context, and else by the last look at each host."""

    def entries(self, cluster: Cluster) -> list[ClientEntry]:
        """The clients that the context gives a cluster, without those of other clusters."""
        entries = self.connection.context_of(cluster).clients
        foreign = self.foreign(cluster) if entries else {}
        return [entry for entry in entries if entry.name not in foreign]

    def foreign(self, cluster: Cluster) -> dict[str, str]:
        """The id of the cluster that a host serves instead, by host."""
        served_ids = {}
        for host, targets in self._targets().items():
            if not self._is_known_client(cluster, host, targets):
                for other in self._others(cluster):
                    if targets & hsm_addresses(other):
                        served_ids[host] = other.cluster_id
        return served_ids

    def admission(self, cluster: Cluster, host: str) -> tuple[str, str]:
        """For a host that the security group does not allow: a caution, and hsmctl's own command. Both may be empty."""
        key = cluster.name if cluster.name in self.context.cluster else cluster.cluster_id
        section = ClusterSection(key)
        if served_id := self.foreign(cluster).get(host):
            add = section.command({"clients": host}, add=True)
            return f"{host} serves {served_id}. Allow it only if it needs both clusters, and then run: " + add, ""
        command = ""
        if any(entry.name == host and entry.remote for entry in self.connection.context_of(cluster).clients):
            command = Command("client add", host, cluster=cluster.cluster_id)
        if not self.is_unassigned(cluster, host):
            return "", command
        list_hosts = section.command({"clients": NAMES})
        return f"If {host} serves another cluster, do not allow it, and list this one's hosts: " + list_hosts, command

    def is_unassigned(self, cluster: Cluster, host: str) -> bool:
        """Whether there are other clusters, and neither the context nor a look says which one a host serves."""
        return host not in self._targets() and not self.is_listed_for(cluster, host) and bool(self._others(cluster))

    def remember(self, state: ClientState) -> None:
        """Store where a host points."""
        configurations = [component.configuration for component in state.components if component.configuration]
        entries = [entry for configuration in configurations for entry in configuration.clusters]
        targets = {target for entry in entries for target in (entry.cluster_id, *entry.addresses) if target}
        remember_targets(self.connection.history, self.context.name, self.clock.now(), state.host, targets)

    def is_listed_for(self, cluster: Cluster, host: str) -> bool:
        """Whether the cluster's own table in the context lists the host."""
        table = self.context.cluster.get(cluster.cluster_id) or self.context.cluster.get(cluster.name)
        return table is not None and host in (table.clients or ())

    def _is_known_client(self, cluster: Cluster, host: str, targets: frozenset[str]) -> bool:
        return self.is_listed_for(cluster, host) or bool(targets & {cluster.cluster_id, *hsm_addresses(cluster)})

    def _others(self, cluster: Cluster) -> list[Cluster]:
        existing = (other for other in self.account.described() if other.state is not ClusterState.DELETED)
        return [other for other in existing if other.cluster_id != cluster.cluster_id]

    def _targets(self) -> dict[str, frozenset[str]]:
        return recall_targets(self.connection.history, self.context.name, self.clock.now())
