"""Decides whether a client host "serves" a cluster: whether its Client SDK is configured for that cluster.

This is checked before anything is read through a host, so that an answer is not attributed to the wrong cluster. No
command of Client SDK 5 tells which cluster has answered, and a restored copy has the same CA and users as the original.
So only the configured HSM addresses can prove it; a cluster id in the configuration can only disprove it.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, HsmState, usual_address
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, ExitCode, Unreachable
from hsmctl.base.text_format import list_names
from hsmctl.host.rules.client_check import UNCONFIGURED, ClientConfiguration, ConfiguredCluster


@dataclass(frozen=True, slots=True, kw_only=True)
class Serving:
    """The verdict on whether one configuration of a client host is for a cluster."""

    serves: bool
    other_clusters: tuple[str, ...] = ()
    """If it does not serve the cluster, the other clusters that it is configured for."""
    why: str = ""
    """If it is not, the reason, worded to follow the host's name: `serves cluster-a2b3c4d5e6f`."""
    has_tunnel: bool = False
    """Whether it uses a loopback address, so that the cluster behind it is unknown."""
    is_stranded: bool = False
    """Whether the configuration is meant for the cluster, but none of its addresses is an HSM any more."""
    is_unconfigured: bool = False
    """Whether the entry for the cluster has no HSM address yet, as after the SDK's installation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SkippedHost:
    """A client host that could not be used for a cluster, and does not belong to another cluster."""

    name: str
    says: str
    """The reason, as a sentence that begins with the host's name."""
    is_stranded: bool = False
    """Whether all its configured HSM addresses are out of date."""
    lacks_addresses: bool = False
    """Whether it is stranded, or was never configured."""
    is_broken: bool = False
    """Whether the host has a fault. One that uses a tunnel or lacks cloudhsm-cli may be as intended."""
    is_cut_off: bool = False
    """Whether it answers and serves the cluster, but did not connect to the HSMs."""
    has_wrong_ca: bool = False
    """Whether it is cut off because it does not trust the cluster's CA."""
    may_be_stopped: bool = False
    """Whether the host itself did not answer, which says nothing about the cluster."""
    fix: str = ""


class NotServed(Conflict):
    """No host that was asked serves the cluster. Nothing was sent to an HSM, and the answer is unknown."""

    exit_code = ExitCode.UNKNOWN


class NotServing(Unreachable):
    """One configuration of a host was read, and is not for the cluster."""

    def __init__(self, what: str, why: str = "", hint: str = "", *, verdict: Serving | None = None) -> None:
        super().__init__(what, why, hint)
        self.verdict = verdict


def judge_serving(configuration: ClientConfiguration, cluster: Cluster, clusters: Iterable[Cluster]) -> Serving:
    """Judge a configuration: one of its addresses must be an HSM of the cluster, and none an HSM of another.

    Addresses that are missing or out of date do no harm, because a client learns the other HSMs from the first one that
    answers.

    If none of its addresses is any cluster's HSM, the verdict is "stranded", so that hints advise to update them. An
    entry without a cluster id is not called stranded while another activated cluster has no HSMs, because it may have
    been that cluster's.

    Args:
        clusters: All known clusters, with or without this one.
    """
    others = [other for other in clusters if other.cluster_id != cluster.cluster_id]
    entry = configuration.entry_for(cluster.cluster_id)
    if entry is None:
        return _configured_for_others(configuration, others)
    other_ids = _clusters_at_addresses(entry, others)
    has_cluster_address = not hsm_addresses(cluster).isdisjoint(entry.addresses)
    if has_cluster_address and not other_ids:
        return Serving(serves=True)
    if has_cluster_address:
        why = f"also has addresses of {list_names(other_ids)}, so either cluster may answer"
        return Serving(serves=False, other_clusters=other_ids, why=why)
    if other_ids:
        return Serving(serves=False, other_clusters=other_ids, why=f"serves {list_names(other_ids)}")
    if entry.tunnel:
        why = f"connects through a tunnel ({entry.tunnel}), so hsmctl cannot tell which cluster answers"
        return Serving(serves=False, why=why, has_tunnel=True)
    addresses = [address for address in entry.addresses if address != UNCONFIGURED]
    if not addresses:
        return Serving(serves=False, why="was never configured", is_unconfigured=True)
    clusters_without_hsms = [other for other in others if other.state.in_service and not hsm_addresses(other)]
    is_meant_for_cluster = (
        bool(entry.cluster_id) or not clusters_without_hsms
    )  # else its addresses may be those of a cluster without HSMs
    why = f"is configured for {list_names(addresses)}, where the cluster has no HSM"
    return Serving(serves=False, why=why, is_stranded=is_meant_for_cluster)


def hsm_addresses(cluster: Cluster) -> frozenset[str]:
    """Return the IPv4 and IPv6 addresses of a cluster's HSMs, spelled as in a parsed configuration."""
    hsms = [hsm for hsm in cluster.hsms if hsm.state is not HsmState.DELETED]
    return frozenset(usual_address(address) for hsm in hsms for address in (hsm.address, hsm.address6) if address)


def addressed_clusters(configuration: ClientConfiguration, clusters: Sequence[Cluster]) -> list[Cluster]:
    """Return the clusters that have an HSM at one of the configured addresses, whatever ids are configured."""
    owner_ids = {
        cluster_id for entry in configuration.clusters for cluster_id in _clusters_at_addresses(entry, clusters)
    }
    return [cluster for cluster in clusters if cluster.cluster_id in owner_ids]


def configure_command(cluster_id: str, host: str, *, has_other_hosts: bool) -> Command:
    """Return the command that updates a host's HSM addresses.

    If there are other hosts, it updates all of them, because their addresses will be out of date too.
    """
    if has_other_hosts:
        return Command("client configure", cluster=cluster_id, options={"--all": True})
    return Command("client configure", host, cluster=cluster_id)


def not_served_error(cluster: Cluster, hosts: Sequence[tuple[str, Serving]]) -> NotServed:
    """Return the error for hosts of which none serves the cluster; `hosts` has their names and verdicts.

    The hint never names another cluster's host in a command: pasted, that would cut its applications off their keys.
    """
    cluster_id = cluster.cluster_id
    names = [name for name, _ in hosts]
    reasons = [f"{name} {verdict.why}" for name, verdict in hosts]
    unused_hosts = [name for name, verdict in hosts if not verdict.other_clusters and not verdict.has_tunnel]
    stranded_hosts = [name for name, verdict in hosts if verdict.is_stranded]
    if not hsm_addresses(cluster):
        reasons.insert(0, "it has no HSM")
        hint: str = Command("hsm add", cluster=cluster_id, options={"--update-clients": True})
    elif stranded_hosts:
        hint = Command("client configure", *stranded_hosts, cluster=cluster_id)
    elif unused_hosts:
        hint = Command("client configure", unused_hosts[0], cluster=cluster_id)
    elif any(verdict.has_tunnel for _, verdict in hosts):
        hint = "add a client host that connects to the HSMs' own addresses: hsmctl help client-hosts"
    else:
        switch = Command("client configure", Blank("HOST"), cluster=cluster_id)
        hint = "add the cluster's own client host to the context: " + Command("config setup", cluster=None)
        hint += ", or switch a host and its applications to the cluster: " + switch
    return NotServed(f"cannot read {cluster_id} through {list_names(names)}", "; ".join(reasons), hint)


def _configured_for_others(configuration: ClientConfiguration, others: Sequence[Cluster]) -> Serving:
    """Return the verdict on a configuration that has no entry for the cluster."""
    other_ids: list[str] = []
    for entry in configuration.clusters:
        other_ids += _clusters_at_addresses(entry, others) or [entry.cluster_id]
    known_ids = tuple(dict.fromkeys(filter(None, other_ids)))
    if not known_ids:
        return Serving(serves=False, why="has no configuration for it")
    return Serving(serves=False, other_clusters=known_ids, why=f"is configured for {list_names(known_ids)}")


def _clusters_at_addresses(entry: ConfiguredCluster, clusters: Sequence[Cluster]) -> tuple[str, ...]:
    """Return the ids of the clusters that have an HSM at one of the entry's addresses."""
    return tuple(cluster.cluster_id for cluster in clusters if not hsm_addresses(cluster).isdisjoint(entry.addresses))
