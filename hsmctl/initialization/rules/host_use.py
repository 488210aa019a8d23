"""Decides whether a client host can be configured for a cluster without taking it away from another.

`cluster up` asks this before it overwrites a host's Client SDK configuration. An entry may have only HSM addresses and
no cluster id, so addresses must be traced to clusters, including parked ones.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from hsmctl.aws.cluster import Cluster, ClusterState, existing_clusters
from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import hsm_deletions
from hsmctl.cluster.rules.retired_clusters import retired_ids
from hsmctl.host.rules.client_check import UNCONFIGURED, ClientState, ConfiguredCluster
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.initialization.rules.deleted_hosts import may_restore


@dataclass(frozen=True, slots=True)
class OtherUse:
    """The other clusters that a client host is configured for; false if there are none."""

    cluster_ids: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    """The HSM addresses in entries that have no cluster id."""

    def __bool__(self) -> bool:
        return bool(self.cluster_ids or self.addresses)

    def __str__(self) -> str:
        return ", ".join(self.cluster_ids or self.addresses)


def other_use(state: ClientState, cluster: Cluster, unused_addresses: Collection[str] = ()) -> OtherUse:
    """Return what the host is configured for besides this cluster.

    `UNCONFIGURED`, the placeholder address of a newly installed SDK, does not count.

    Args:
        unused_addresses: Addresses that no cluster uses any more, which are ignored.
    """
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
    """Return whether cloudhsm-cli has an entry with the cluster's id, as after `configure-cli add-cluster`."""
    configurations = [component.configuration for component in state.components if component.name == "cli"]
    entries = [entry for configuration in configurations if configuration for entry in configuration.clusters]
    return any(entry.cluster_id == cluster.cluster_id for entry in entries)


def foreign_side_entries(state: ClientState, cluster: Cluster) -> list[ConfiguredCluster]:
    """Return other clusters' entries in files that no configure tool writes.

    Such files are used through CLOUDHSM_CONFIG_FILENAME, for example.
    """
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


def is_newly_installed(state: ClientState) -> bool:
    """Return whether no configuration on the host has the address of an HSM yet."""
    configurations = [component.configuration for component in state.components if component.configuration]
    return not any(_has_real_address(entry) for configuration in configurations for entry in configuration.clusters)


def sign_of_use(state: ClientState, cluster: Cluster, *, has_other_ca: bool) -> str:
    """Return why a host that `other_use` finds free may still serve another cluster; empty if nothing does.

    Args:
        has_other_ca: Whether the host has a CA certificate that is not this cluster's.
    """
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
    """Return the clusters other than this one that are not deleted."""
    others = (other for other in clusters if other.cluster_id != cluster.cluster_id)
    return existing_clusters(others)


def last_owners(operations: Sequence[Operation], region: str) -> dict[str, str]:
    """Map each deleted HSM's address to the cluster that had it last, even if that cluster is deleted too.

    Args:
        operations: The changes that hsmctl has run, from its journal.
    """
    owners = {}
    for operation in operations:
        if operation.plan.region != region:
            continue
        for deletion in hsm_deletions(record.step for record in operation.steps if record.changed):
            owners[deletion.address or ""] = operation.target
    return owners


def former_addresses(operations: Sequence[Operation], cluster: Cluster, clusters: Sequence[Cluster]) -> set[str]:
    """Return the addresses of deleted HSMs that no other cluster has now, or waits to get back.

    Their last owner is this cluster, or one that is gone and whose hosts are free (`deleted_hosts.py`). A parked
    cluster asks for its old addresses when it gets HSMs again. An HSM that an open operation of this cluster has
    created counts too, because AWS may have replaced it since.

    Args:
        clusters: All that AWS lists, including deleted ones.
    """
    others = other_clusters(cluster, clusters)
    other_ids = {other.cluster_id for other in others}
    free_ids = {cluster.cluster_id, *retired_ids(operations)}
    addresses = {
        address
        for address, owner in last_owners(operations, cluster.region).items()
        if owner not in other_ids and (owner in free_ids or may_restore(cluster, owner, clusters))
    }
    for operation in operations:
        if operation.state is OperationState.OPEN and operation.target == cluster.cluster_id:
            waits = (record for record in operation.steps if record.step.action == ClusterAction.WAIT_HSM)
            addresses.update(value for wait in waits for name, value in wait.found.items() if name.endswith("_address"))
    return addresses.difference(*map(hsm_addresses, others))


def addresses_must_be_of_cluster(use: OtherUse, cluster: Cluster, others: Sequence[Cluster]) -> bool:
    """Return whether outdated addresses on a host that trusts the cluster's CA must be this cluster's.

    That is so for a parked cluster, one that is ACTIVE without HSMs, if no other cluster can be meant: the host names
    no other cluster by id, and every other cluster has HSMs, none with these addresses. It is never so for a restored
    cluster, because the original has the same CA.
    """
    if cluster.state is not ClusterState.ACTIVE or cluster.hsms or cluster.source_backup_id or use.cluster_ids:
        return False
    return _cannot_be_of(others, use.addresses)


def are_abandoned(addresses: Sequence[str], ranges: Sequence[str], others: Sequence[Cluster]) -> bool:
    """Return whether the addresses lie in these ranges of a deleted cluster, and no other cluster can be meant."""
    try:
        are_inside = all(any(ip_address(address) in ip_network(cidr) for cidr in ranges) for address in addresses)
    except ValueError:  # a host name
        return False
    return are_inside and _cannot_be_of(others, addresses)


def _cannot_be_of(clusters: Sequence[Cluster], addresses: Sequence[str]) -> bool:
    """A parked cluster may have had any address."""
    return all(cluster.hsms and hsm_addresses(cluster).isdisjoint(addresses) for cluster in clusters)
