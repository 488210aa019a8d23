"""Which configurations on a client host belong to a cluster, also while none of their addresses is an HSM.

A restored copy has the same CA and users as its original, and can get the addresses that the original gave up. So an
address counts for the cluster that has it now, else for the one that had it last according to the journal.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.change.rules.inputs import Inputs
from hsmctl.host.rules.client_check import ClientState, Component, ConfiguredCluster
from hsmctl.host.rules.serving import hsm_addresses

STRANDED = "stranded"
"""The details of the stored problem of a host that has no valid address."""


@dataclass(frozen=True, kw_only=True)
class ClusterAddresses(Inputs):
    """The addresses that the cluster's HSMs had when a change of them was planned; its last step stores them."""

    cluster_addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class OwnEntry:
    """The entry for a cluster in the configuration of one component."""

    component: Component
    entry: ConfiguredCluster


@dataclass(frozen=True, slots=True, kw_only=True)
class Ownership:
    """The id of the cluster that has an address, and of the one that had it last, by address."""

    current: Mapping[str, str]
    former: Mapping[str, str]

    def entries(self, state: ClientState, cluster_id: str) -> list[OwnEntry]:
        """The entries on a host that belong to a cluster, without tunnels, whose addresses must stay."""
        own_entries = []
        for component in state.components:
            entry = component.configuration.of(cluster_id) if component.configuration else None
            if entry and not entry.tunnel and self._owners(entry) == {cluster_id}:
                own_entries.append(OwnEntry(component, entry))
        return own_entries

    def clusters_of(self, state: ClientState) -> set[str]:
        """The ids of all clusters that a host is configured for."""
        configurations = [component.configuration for component in state.components if component.configuration]
        entries = [entry for configuration in configurations for entry in configuration.clusters]
        return {cluster_id for entry in entries for cluster_id in self._owners(entry)}

    def serves_only_others(self, state: ClientState, cluster_id: str) -> bool:
        """Whether a host is configured for other clusters, and not for this one."""
        cluster_ids = self.clusters_of(state)
        return bool(cluster_ids) and cluster_id not in cluster_ids

    def _owners(self, entry: ConfiguredCluster) -> set[str]:
        """An id decides, unless the entry was pointed at HSMs whose addresses that cluster never had."""
        current_owners = {self.current[address] for address in entry.addresses if address in self.current}
        former_owners = {self.former[address] for address in entry.addresses if address in self.former}
        if entry.cluster_id and (not current_owners or entry.cluster_id in current_owners | former_owners):
            return {entry.cluster_id}
        return current_owners or former_owners


def ownership(clusters: Sequence[Cluster], addresses: Iterable[tuple[str, str]]) -> Ownership:
    """What the clusters of a region and the `addresses` of the journal's summary say about addresses."""
    cluster_ids = {cluster.cluster_id for cluster in clusters if cluster.state is not ClusterState.DELETED}
    former = {address: cluster_id for cluster_id, address in addresses if cluster_id in cluster_ids}
    current = {address: cluster.cluster_id for cluster in clusters for address in hsm_addresses(cluster)}
    return Ownership(current=current, former=former)
