"""AWS in memory, made from a snapshot: it answers a collector as EC2 and Direct Connect would.

`SnapshotNetwork` stands in for `AwsNetwork`. It knows the region of every object, gives an interface its VpcId as
EC2 does, and counts its calls. A test denies kinds of objects with `denied`, or moves rows to another region with
`_region`.
"""

import threading
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from support.world import FakeClock, connected

from hsmctl.aws.cluster import Cluster, ClusterState, Hsm
from hsmctl.base.clock import Clock
from hsmctl.net.collect import Collection, NetCollector
from hsmctl.net.endpoints import Endpoints
from hsmctl.net.explain import load
from hsmctl.net.io.aws_network import AwsNetwork, InstanceDetails
from hsmctl.net.rules.aws_query import JsonObject, NetworkAnswer, NetworkFailure, NetworkKind, NetworkQuery, SelectBy

REGION = "us-east-1"

_IDS = {
    NetworkKind.VPCS: "VpcId",
    NetworkKind.SUBNETS: "SubnetId",
    NetworkKind.VPC_ENDPOINTS: "VpcEndpointId",
    NetworkKind.SECURITY_GROUPS: "GroupId",
    NetworkKind.INTERFACES: "NetworkInterfaceId",
    NetworkKind.INSTANCES: "InstanceId",
    NetworkKind.NAT_GATEWAYS: "NatGatewayId",
    NetworkKind.PEERINGS: "VpcPeeringConnectionId",
    NetworkKind.TRANSIT_GATEWAYS: "TransitGatewayId",
    NetworkKind.TRANSIT_PEERINGS: "TransitGatewayAttachmentId",
    NetworkKind.VPN_GATEWAYS: "VpnGatewayId",
    NetworkKind.DX_GATEWAYS: "directConnectGatewayId",
    NetworkKind.DX_ATTACHMENTS: "directConnectGatewayId",
    NetworkKind.DX_ASSOCIATIONS: "directConnectGatewayId",
    NetworkKind.CLIENT_VPNS: "ClientVpnEndpointId",
    NetworkKind.VPNS: "VpnConnectionId",
}


class SnapshotNetwork:
    """Answers from one snapshot."""

    def __init__(self, snapshot: Mapping[str, Any], clock: Clock | None = None) -> None:
        self.snapshot = snapshot
        self._clock = clock or FakeClock()
        self.queries: list[NetworkQuery] = []
        self.denied: set[NetworkKind] = set()
        self._lock = threading.Lock()

    @property
    def calls(self) -> int:
        return len(self.queries)

    def instances(self, region, instance_ids):
        return {name: InstanceDetails(name=name.removeprefix("i-")) for name in instance_ids}

    def read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
        with self._lock:
            self.queries.append(query)
        if query.kind in self.denied:
            return NetworkFailure(action=f"action:{query.kind}", why="not authorized", denied=True)
        if query.select_by is SelectBy.BY_ID and query.kind not in _IDS:
            return self._filed(query)
        rows = [row for row in self._rows(query.kind) if self._chosen(query, row)]
        here = [row for row in rows if query.region in self._regions(query.kind, row)]
        return NetworkAnswer(rows=tuple(map(_served, here)), fetched_at=self._clock.now())

    def _filed(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
        """Objects that a snapshot stores by id; null, or missing routes of a virtual interface, mean denied."""
        (name,) = query.values
        unknown = None if query.kind is NetworkKind.VIRTUAL_INTERFACE_ROUTES else ()
        rows = self.snapshot.get(query.kind, {}).get(name, unknown)
        if rows is None:
            return NetworkFailure(action=f"action:{query.kind}", why="not authorized", denied=True)
        if query.kind is NetworkKind.TRANSIT_PROPAGATIONS:
            rows = [{"TransitGatewayAttachmentId": name, "State": "enabled"} for name in rows]
        if query.kind is NetworkKind.PREFIX_LISTS:
            rows = [{"Cidr": cidr} for cidr in rows]
        return NetworkAnswer(rows=tuple(rows), fetched_at=self._clock.now())

    def _rows(self, kind: NetworkKind) -> Iterator[dict[str, Any]]:
        subnets = {row["SubnetId"]: row["VpcId"] for row in self.snapshot["Subnets"]}
        if kind is NetworkKind.INTERFACES:
            yield from ({"VpcId": subnets.get(row["SubnetId"], ""), **row} for row in self.snapshot[kind] or ())
        elif kind is NetworkKind.DX_ATTACHMENTS and kind not in self.snapshot:
            for row in self.snapshot[NetworkKind.VIRTUAL_INTERFACES]:
                if row.get("directConnectGatewayId"):
                    yield {**row, "virtualInterfaceRegion": row.get("_region", REGION)}
        else:
            yield from self.snapshot.get(kind) or ()

    def _chosen(self, query: NetworkQuery, row: Mapping[str, Any]) -> bool:
        values = set(query.values)
        sides = {row[side]["VpcId"] for side in ("RequesterVpcInfo", "AccepterVpcInfo") if side in row}
        addresses = {row.get("PrivateIpAddress"), *(each["Ipv6Address"] for each in row.get("Ipv6Addresses", ()))}
        addresses |= {entry["PrivateIpAddress"] for entry in row.get("PrivateIpAddresses", ())}
        attached = {each["VpcId"] for each in row.get("VpcAttachments", ())}
        rules: dict[SelectBy, Callable[[], bool]] = {
            SelectBy.ALL: lambda: True,
            SelectBy.BY_ID: lambda: row[_IDS[query.kind]] in values,
            SelectBy.BY_VPC: lambda: not values.isdisjoint({row.get("VpcId"), *attached, *sides}),
            SelectBy.BY_SUBNET: lambda: row.get("SubnetId") in values,
            SelectBy.BETWEEN_VPCS: lambda: sides <= values,
            SelectBy.BY_GROUP: lambda: not values.isdisjoint(each["GroupId"] for each in row.get("Groups", ())),
            SelectBy.BY_INSTANCE: lambda: row.get("Attachment", {}).get("InstanceId") in values,
            SelectBy.BY_ADDRESS: lambda: not values.isdisjoint(addresses),
            SelectBy.BY_GATEWAY: lambda: (
                not values.isdisjoint(
                    {row.get("TransitGatewayId"), row.get("VpnGatewayId"), row.get("associatedGateway", {}).get("id")}
                )
            ),
        }
        return query.kind is NetworkKind.CLIENT_VPNS or rules[query.select_by]()

    def _regions(self, kind: NetworkKind, row: Mapping[str, Any]) -> set[str]:
        """Where AWS shows an object: a peering in both regions, Direct Connect gateways in all, others in their own."""
        if kind in (NetworkKind.DX_GATEWAYS, NetworkKind.DX_ASSOCIATIONS, NetworkKind.DX_ATTACHMENTS):
            return {REGION}
        if "_region" in row:
            return {row["_region"]}
        regions = {vpc["VpcId"]: vpc["_region"] for vpc in self.snapshot["Vpcs"]}
        if kind is NetworkKind.PEERINGS:
            return {row[side]["Region"] for side in ("RequesterVpcInfo", "AccepterVpcInfo")}
        if kind is NetworkKind.SECURITY_GROUPS:
            group, interfaces = {"GroupId": row["GroupId"]}, self._rows(NetworkKind.INTERFACES)
            return {regions[each["VpcId"]] for each in interfaces if group in each["Groups"]} or {REGION}
        return {regions.get(row.get("VpcId", ""), REGION)}


def _served(row: JsonObject) -> JsonObject:
    return {key: value for key, value in row.items() if key != "_region"}


def cluster_of(document: Mapping[str, Any], hsms: tuple[Hsm, ...] = ()) -> Cluster:
    """The scenario's cluster as in DescribeClusters."""
    inquiry = load(document)
    listed = hsms or inquiry.hsms
    asked = (inquiry.asked,) if inquiry.asked and inquiry.asked not in listed and not hsms else ()
    return Cluster(
        cluster_id="cluster-a2b3c4d5e6f",
        state=ClusterState.ACTIVE,
        region=REGION,
        vpc_id="vpc-h",
        security_group="sg-hsm",
        hsms=(*listed, *asked),
    )


def collector(reader: AwsNetwork, clock: Clock | None = None) -> NetCollector:
    """The service with this reader."""
    outside = {AwsNetwork: reader}
    return connected(outside, clock=clock or FakeClock()).use(NetCollector)


def collected(document: Mapping[str, Any], reader: AwsNetwork | None = None) -> Collection:
    """Collect a scenario's network, by default with all permissions."""
    ends = Endpoints(cluster=cluster_of(document), clients=load(document).clients)
    asked = document["hsm"]["HsmId"]
    service = collector(reader or SnapshotNetwork(document["snapshot"]))
    return service.collect(ends, port=document["port"], hsm_id=asked)
