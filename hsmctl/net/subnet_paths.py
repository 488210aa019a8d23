"""Whether the AWS configuration lets a client reach the subnets of a cluster, also before they have an HSM.

The cluster's own security group is left out, because it may not exist yet.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.connection import Service
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Client, ClientKind, named_client
from hsmctl.net.rules.finding import FindingCode, NetFinding, NetSeverity
from hsmctl.net.rules.locate import locate_client, planned_hsm
from hsmctl.net.rules.members import as_range
from hsmctl.net.rules.snapshot import Snapshot

NOT_ON_THE_WAY = (FindingCode.SG_INGRESS_NO_MATCH, FindingCode.SG_REF_NOT_PRESERVED, FindingCode.HSM_NOT_ACTIVE)


@dataclass(frozen=True, slots=True, kw_only=True)
class SubnetPath:
    """The way from one client to the subnets, and what a rule of a security group can know the client by."""

    blocked_by: NetFinding | None = None
    doubt: NetFinding | None = None
    """Why the way may not work although nothing is known to block it."""
    prefix: Cidr | None = None
    """The client's addresses; None if it was not found."""
    names: tuple[str, ...] | None = None
    """The ids of its instance, its interface and its security groups; None if they are unknown."""


class SubnetPaths(Service):
    """Reads the network as it is now."""

    def of_client(self, source: str, cluster: Cluster, new_zones: Collection[str]) -> SubnetPath:
        """The way to the cluster's HSMs, and to its subnets in the zones that are to get one.

        Raises:
            UsageError: `source` is no instance, interface, address or prefix.
        """
        client = named_client(source)
        hsms = _hsms(cluster, new_zones)
        ends = Endpoints(cluster=replace(cluster, hsms=hsms), clients=(client,), families=client.families or (4,))
        inquiry = load(self.use(NetCollector).collect(ends).document)
        pairs = explain(replace(inquiry, asked=None)).pairs
        findings = [finding for pair in pairs for finding in pair.findings if finding.code not in NOT_ON_THE_WAY]
        return replace(
            _identity(inquiry.snapshot, client),
            blocked_by=next((finding for finding in findings if finding.severity is NetSeverity.BLOCK), None),
            doubt=next((finding for finding in findings if finding.decides), None),
        )


def _hsms(cluster: Cluster, new_zones: Collection[str]) -> tuple[Hsm, ...]:
    present_hsms = without_absent_hsms(cluster).hsms
    empty_zones = set(new_zones) - {hsm.zone for hsm in present_hsms}
    return (*present_hsms, *(planned_hsm(zone, cluster.subnets[zone]) for zone in sorted(empty_zones)))


def _identity(snapshot: Snapshot, client: Client) -> SubnetPath:
    if client.kind is ClientKind.GROUP:
        return SubnetPath(names=(client.name,))
    client = as_range(snapshot, client, 4)
    if client.cidr is not None:
        return SubnetPath(prefix=client.cidr)
    endpoint = locate_client(snapshot, client, (client.families or (4,))[0], None).endpoint
    if endpoint is None:
        return SubnetPath()
    names = endpoint.group_ids
    if names is not None and endpoint.interface is not None:
        names = (*names, endpoint.interface.id, endpoint.interface.instance_id)
    return SubnetPath(prefix=endpoint.address.host, names=names)
