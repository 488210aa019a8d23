"""Checks whether the AWS configuration lets a client reach a cluster's subnets, even before they have an HSM.

This tells a plan early whether a client host will be able to reach the HSMs that it creates. The inbound rules of the
cluster's own security group are left out, because the group may not exist yet. Instead, the result says by which
addresses and ids such a rule could name the client.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.connection import Service
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Client, ClientKind, parse_client_source
from hsmctl.net.rules.finding import FindingCode, NetFinding, NetSeverity
from hsmctl.net.rules.locate import locate_client, planned_hsm
from hsmctl.net.rules.members import resolve_subnet_to_range
from hsmctl.net.rules.snapshot import Snapshot

NOT_ON_THE_WAY = (FindingCode.SG_INGRESS_NO_MATCH, FindingCode.SG_REF_NOT_PRESERVED, FindingCode.HSM_NOT_ACTIVE)
"""The finding codes that concern the HSM or its security group, not the network path to its subnet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SubnetPath:
    """The result for one client, with the addresses and ids by which a security group rule can name it."""

    blocked_by: NetFinding | None = None
    """The first finding that blocks the path; None if nothing is known to block it."""
    doubt: NetFinding | None = None
    """The first finding that makes the path blocked, degraded or unknown; None if the path is open."""
    prefix: Cidr | None = None
    """The client's addresses; None if it was not found."""
    names: tuple[str, ...] | None = None
    """The ids of its instance, its interface and its security groups; None if they are unknown."""


class SubnetPaths(Service):
    """Reads the current network path from a client to a cluster's subnets."""

    def check_client(self, source: str, cluster: Cluster, new_zones: Collection[str]) -> SubnetPath:
        """Check the paths to the cluster's HSMs, and to its subnets in `new_zones`, which are to get an HSM.

        A zone without an HSM gets a stand-in (`planned_hsm`). `NetCollector` reads the network configuration from AWS,
        `load` parses it, and `explain` follows the path to every HSM; no packet is sent.

        Raises UsageError if `source` is not an AWS id, an address or an address range.

        Args:
            source: Where the client connects from, in one of these forms.
        """
        client = parse_client_source(source)
        hsms = _present_and_planned_hsms(cluster, new_zones)
        ends = Endpoints(cluster=replace(cluster, hsms=hsms), clients=(client,), families=client.families or (4,))
        inquiry = load(self.use(NetCollector).collect(ends).document)
        # `asked` would select one HSM for an additional, separate result, which is not needed here.
        pairs = explain(replace(inquiry, asked=None, expects_hosts=True)).pairs
        findings = [finding for pair in pairs for finding in pair.findings if finding.code not in NOT_ON_THE_WAY]
        return replace(
            _identify_client(inquiry.snapshot, client),
            blocked_by=next((finding for finding in findings if finding.severity is NetSeverity.BLOCK), None),
            doubt=next((finding for finding in findings if finding.decides), None),
        )


def _present_and_planned_hsms(cluster: Cluster, new_zones: Collection[str]) -> tuple[Hsm, ...]:
    present_hsms = without_absent_hsms(cluster).hsms
    empty_zones = set(new_zones) - {hsm.zone for hsm in present_hsms}
    return (*present_hsms, *(planned_hsm(zone, cluster.subnets[zone]) for zone in sorted(empty_zones)))


def _identify_client(snapshot: Snapshot, client: Client) -> SubnetPath:
    """Return a `SubnetPath` with only the client's addresses and ids filled in.

    A security group has only its id, and a subnet or an address range only its prefix. Any other client (an instance,
    an interface or an address) is looked up in the snapshot, by its first IP version or else IPv4. It gets its one
    address as the prefix and, if its security groups are known, their ids and those of its interface and instance. A
    client that is not found gets nothing.
    """
    if client.kind is ClientKind.GROUP:
        return SubnetPath(names=(client.name,))
    client = resolve_subnet_to_range(snapshot, client, 4)
    if client.cidr is not None:
        return SubnetPath(prefix=client.cidr)
    endpoint = locate_client(snapshot, client, (client.families or (4,))[0], None).endpoint
    if endpoint is None:
        return SubnetPath()
    names = endpoint.group_ids
    if names is not None and endpoint.interface is not None:
        names = (*names, endpoint.interface.id, endpoint.interface.instance_id)
    return SubnetPath(prefix=endpoint.address.host, names=names)
