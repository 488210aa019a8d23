"""Whether a client host can be given to a cluster without taking it from another."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, ClusterState, existing_clusters
from hsmctl.change.rules.operation import Operation
from hsmctl.cluster.rules.hsm_steps import hsm_deletions
from hsmctl.host.rules.client_check import UNCONFIGURED, ClientState, ConfiguredCluster
from hsmctl.host.rules.serving import hsm_addresses


@dataclass(frozen=True, slots=True)
class OtherUse:
    """What a client host is configured for, besides one cluster."""

    cluster_ids: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    """Those that it has without a cluster id."""

    def __bool__(self) -> bool:
        return bool(self.cluster_ids or self.addresses)

    def __str__(self) -> str:
        return ", ".join(self.cluster_ids or self.addresses)


def other_use(state: ClientState, cluster: Cluster, unused_addresses: Collection[str] = ()) -> OtherUse:
    """An entry with one of the cluster's addresses is its own, and so is one with nothing but `unused_addresses`."""
    own_addresses = hsm_addresses(cluster)
    ids = set()
    addresses = set()
    for component in state.components:
        if not component.own_tool or not component.configuration:
            continue
        for entry in component.configuration.clusters:
            if entry.cluster_id and entry.cluster_id != cluster.cluster_id:
                ids.add(entry.cluster_id)
            elif not entry.cluster_id and own_addresses.isdisjoint(entry.addresses):
                addresses |= set(entry.addresses) - {UNCONFIGURED, *unused_addresses}
    return OtherUse(tuple(sorted(ids)), tuple(sorted(addresses)))


def names_cluster(state: ClientState, cluster: Cluster) -> bool:
    """Whether cloudhsm-cli has an entry with the cluster's id, as after `configure-cli add-cluster`."""
    configurations = [component.configuration for component in state.components if component.name == "cli"]
    entries = [entry for configuration in configurations if configuration for entry in configuration.clusters]
    return any(entry.cluster_id == cluster.cluster_id for entry in entries)


def foreign_side_entries(state: ClientState, cluster: Cluster) -> list[ConfiguredCluster]:
    """The entries of other clusters in files that no configure tool writes, as for CLOUDHSM_CONFIG_FILENAME."""
    entries: list[ConfiguredCluster] = []
    for component in state.components:
        if not component.own_tool and component.configuration:
            entries += (entry for entry in component.configuration.clusters if _is_foreign(entry, cluster))
    return entries


def _is_foreign(entry: ConfiguredCluster, cluster: Cluster) -> bool:
    if entry.cluster_id:
        return entry.cluster_id != cluster.cluster_id
    return _has_real_address(entry) and hsm_addresses(cluster).isdisjoint(entry.addresses)


def _has_real_address(entry: ConfiguredCluster) -> bool:
    return any(address != UNCONFIGURED for address in entry.addresses)


def sign_of_use(state: ClientState, cluster: Cluster, *, has_other_ca: bool) -> str:
    """Why a host without `other_use` may still serve another cluster; empty if nothing suggests that."""
    entries: list[ConfiguredCluster] = []
    for component in state.components:
        if component.configuration is None:
            return f"{component.path} cannot be read, so it may be in use"
        entries += component.configuration.clusters
    if foreign_side_entries(state, cluster):
        return "a further configuration file there names another cluster"
    # Two VPCs can have the same addresses.
    if has_other_ca and any(_has_real_address(entry) and not entry.cluster_id for entry in entries):
        return "it trusts another CA, so its addresses may be those of another cluster"
    return ""


def other_clusters(cluster: Cluster, clusters: Iterable[Cluster]) -> list[Cluster]:
    """The clusters besides this one that are not deleted."""
    others = (other for other in clusters if other.cluster_id != cluster.cluster_id)
    return existing_clusters(others)


def last_owners(operations: Sequence[Operation], region: str) -> dict[str, str]:
    """By the address of a deleted HSM, the id of the cluster that had it last, even if that is deleted too."""
    owners = {}
    for operation in operations:
        if operation.plan.region != region:
            continue
        for deletion in hsm_deletions(record.step for record in operation.steps if record.changed):
            owners[deletion.address or ""] = operation.target
    return owners


def former_addresses(operations: Sequence[Operation], cluster: Cluster, others: Sequence[Cluster]) -> set[str]:
    """The addresses of deleted HSMs that no other cluster has now, or asks for when it returns from parking."""
    other_ids = {other.cluster_id for other in others}
    addresses = {
        address for address, owner in last_owners(operations, cluster.region).items() if owner not in other_ids
    }
    return addresses.difference(*map(hsm_addresses, others))


def is_only_one_it_can_mean(use: OtherUse, cluster: Cluster, others: Sequence[Cluster]) -> bool:
    """Whether outdated addresses on a host that trusts the cluster's CA can only be those of this cluster.

    That is so for a cluster without HSMs, if no other has these addresses or is without HSMs too.
    """
    if cluster.state is not ClusterState.ACTIVE or cluster.hsms or cluster.source_backup_id or use.cluster_ids:
        return False
    return all(other.hsms and hsm_addresses(other).isdisjoint(use.addresses) for other in others)
