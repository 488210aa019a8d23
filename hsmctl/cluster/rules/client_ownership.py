"""Decides which cluster each entry in a client host's SDK configuration belongs to.

An entry need not name its cluster's id, and its addresses may all be outdated. Code that checks or updates client hosts
asks `Ownership`, so that it leaves the entries of other clusters alone.

A restored copy has the same CA and users as its original, and can get the addresses that the original gave up. So an
address counts for the cluster that has it now, or else for the one that had it last according to the journal.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.host.rules.client_check import ClientState, Component, ConfiguredCluster
from hsmctl.host.rules.serving import hsm_addresses

STRANDED = "stranded"
"""The value of `details` that marks the stored problem of a host without any valid HSM address."""


@dataclass(frozen=True, slots=True)
class OwnEntry:
    """The entry for a cluster in the configuration of one component."""

    component: Component
    entry: ConfiguredCluster


@dataclass(frozen=True, slots=True, kw_only=True)
class Ownership:
    """Maps each HSM address to the id of the cluster that has it (`current`) or had it last (`former`)."""

    current: Mapping[str, str]
    former: Mapping[str, str]

    def entries(self, state: ClientState, cluster_id: str) -> list[OwnEntry]:
        """Return the entries on a host that belong to this cluster alone.

        Entries that connect through a tunnel are left out, because their addresses must not be changed.
        """
        own_entries = []
        for component in state.components:
            entry = component.configuration.entry_for(cluster_id) if component.configuration else None
            if entry and not entry.tunnel and self.owners_of(entry) == {cluster_id}:
                own_entries.append(OwnEntry(component, entry))
        return own_entries

    def configured_cluster_ids(self, state: ClientState) -> set[str]:
        """Return the ids of all clusters that a host is configured for."""
        configurations = [component.configuration for component in state.components if component.configuration]
        entries = [entry for configuration in configurations for entry in configuration.clusters]
        return {cluster_id for entry in entries for cluster_id in self.owners_of(entry)}

    def serves_only_others(self, state: ClientState, cluster_id: str) -> bool:
        """Return whether a host is configured for other clusters, and not for this one."""
        cluster_ids = self.configured_cluster_ids(state)
        return bool(cluster_ids) and cluster_id not in cluster_ids

    def owners_of(self, entry: ConfiguredCluster) -> set[str]:
        """Return the ids of the clusters that an entry belongs to.

        The result is empty if nothing is known of the entry.
        """
        current_owners = {self.current[address] for address in entry.addresses if address in self.current}
        former_owners = {self.former[address] for address in entry.addresses if address in self.former}
        if entry.cluster_id and (not current_owners or entry.cluster_id in current_owners | former_owners):
            return {entry.cluster_id}
        return current_owners or former_owners


def ownership(clusters: Sequence[Cluster], addresses: Iterable[tuple[str, str]]) -> Ownership:
    """Build the `Ownership` from a region's clusters and the journal's (cluster id, address) pairs."""
    cluster_ids = {cluster.cluster_id for cluster in clusters if cluster.state is not ClusterState.DELETED}
    former = {address: cluster_id for cluster_id, address in addresses if cluster_id in cluster_ids}
    current = {address: cluster.cluster_id for cluster in clusters for address in hsm_addresses(cluster)}
    return Ownership(current=current, former=former)
