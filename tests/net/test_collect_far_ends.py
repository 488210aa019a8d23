"""Proves that a collection follows paths across regions, gateways and appliances."""

import pytest
from support.net.collected_networks import ALWAYS, answers, collect, kinds
from support.net.connectivity import Document, codes, scenario
from support.net.network_world import REGION, SnapshotNetwork, collected, collector

from hsmctl.net.answers import CollectedAnswers
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.aws_query import NetworkKind, SelectBy
from hsmctl.net.rules.finding import FindingCode, NetVerdict


def test_a_transit_gateway_in_another_region_is_followed_across_its_peering() -> None:
    document = scenario("transit")
    two_regions(document["snapshot"])
    reader = SnapshotNetwork(document["snapshot"])
    found = collect(document, reader, "10.1.11.5")
    assert answers(found.document) == explain(load({**document, "client": found.document["client"]})).pairs
    assert {query.region for query in reader.queries if query.kind is NetworkKind.TRANSIT_ROUTES} == {
        REGION,
        "eu-west-1",
    }


def two_regions(snapshot: Document) -> None:
    """Move the client's VPC to another transit gateway in another region, with a peering between the gateways."""
    far: Document = {"_region": "eu-west-1"}
    next(row for row in snapshot["Vpcs"] if row["VpcId"] == "vpc-c")["_region"] = "eu-west-1"
    snapshot["TransitGateways"].append({**snapshot["TransitGateways"][0], "TransitGatewayId": "tgw-2"} | far)
    for row in (*snapshot["TransitGatewayAttachments"], *snapshot["TransitGatewayVpcAttachments"]):
        if row["TransitGatewayAttachmentId"] == "att-c":
            row |= far | {"TransitGatewayId": "tgw-2"}
            if "Association" in row:
                row["Association"] = {"TransitGatewayRouteTableId": "tgw-rtb-2", "State": "associated"}
    for table in snapshot["RouteTables"]:
        for route in table["Routes"]:
            if table["VpcId"] == "vpc-c" and "TransitGatewayId" in route:
                route["TransitGatewayId"] = "tgw-2"
    ends = {"tgw-1": "tgw-rtb-1", "tgw-2": "tgw-rtb-2"}
    for (here, table_id), there in zip(ends.items(), reversed(ends), strict=True):
        snapshot["TransitGatewayAttachments"].append(
            {
                "TransitGatewayAttachmentId": "att-peering",
                "TransitGatewayId": here,
                "ResourceType": "peering",
                "ResourceId": there,
                "State": "available",
                "Association": {"TransitGatewayRouteTableId": table_id, "State": "associated"},
                "_region": REGION if here == "tgw-1" else "eu-west-1",
            }
        )
    peering = ("att-peering", "peering", "tgw-2"), ("att-h", "vpc", "vpc-h")
    back = ("att-c", "vpc", "vpc-c"), ("att-peering", "peering", "tgw-1")
    for table_id, ways in (("tgw-rtb-1", peering), ("tgw-rtb-2", back)):
        snapshot["TgwRoutes"][table_id] = [
            transit_route(cidr, *way) for cidr, way in zip(("10.1.0.0/16", "10.0.0.0/16"), ways, strict=True)
        ]
    sides = [{"TransitGatewayId": "tgw-1", "Region": REGION}, {"TransitGatewayId": "tgw-2", "Region": "eu-west-1"}]
    snapshot["TransitGatewayPeeringAttachments"] = [
        {"TransitGatewayAttachmentId": "att-peering", "RequesterTgwInfo": sides[0], "AccepterTgwInfo": sides[1]}
    ]


def transit_route(cidr: str, attachment_id: str, kind: str, resource_id: str) -> Document:
    hop = {"TransitGatewayAttachmentId": attachment_id, "ResourceType": kind, "ResourceId": resource_id}
    return {"DestinationCidrBlock": cidr, "Type": "static", "State": "active", "TransitGatewayAttachments": [hop]}


def test_virtual_interfaces_are_read_in_the_region_their_gateway_names() -> None:
    document = scenario("direct-connect")
    document["snapshot"]["VirtualInterfaces"][0]["_region"] = "us-west-2"
    reader = SnapshotNetwork(document["snapshot"])
    found = collected(document, reader)
    assert {pair.verdict for pair in answers(found.document)} == {NetVerdict.REACHABLE}
    regions = {query.region for query in reader.queries if query.kind is NetworkKind.VIRTUAL_INTERFACES}
    assert regions == {REGION, "us-west-2"}


def test_each_address_family_uses_its_own_routes() -> None:
    document = scenario("peering")
    reader = SnapshotNetwork(document["snapshot"])
    found = collect(document, reader, "eni-c", families=(6,))
    assert kinds(reader) == ALWAYS | {NetworkKind.PEERINGS, NetworkKind.VPC_ATTACHMENTS}
    assert all(FindingCode.RT_NO_ROUTE in codes(pair) for pair in answers(found.document))


def test_a_vpc_found_later_is_requested_together_with_earlier_ones() -> None:
    reader = SnapshotNetwork(scenario("peering")["snapshot"])
    connection = collector(reader).connection
    gathering = CollectedAnswers(connection, connection.account.caller(), {})
    early = {(NetworkKind.PEERINGS, REGION, SelectBy.BETWEEN_VPCS, vpc_id) for vpc_id in ("vpc-h", "vpc-x")}
    gathering.ask(early)
    gathering.ask(early | {(NetworkKind.PEERINGS, REGION, SelectBy.BETWEEN_VPCS, "vpc-c")})
    assert [query.values for query in reader.queries] == [("vpc-h", "vpc-x"), ("vpc-c", "vpc-h", "vpc-x")]
    assert len([*gathering.rows(NetworkKind.PEERINGS)]) == 1


@pytest.mark.parametrize("client", ["10.1.11.200", "10.1.11.200@vpc-c"])
def test_the_address_of_a_pod_belongs_to_the_interface_with_its_prefix(client: str) -> None:
    document = scenario("peering")
    interfaces = document["snapshot"]["NetworkInterfaces"]
    next(row for row in interfaces if row["NetworkInterfaceId"] == "eni-c")["Ipv4Prefixes"] = [
        {"Ipv4Prefix": "10.1.11.192/28"}
    ]
    found = collect(document, SnapshotNetwork(document["snapshot"]), client)
    assert {pair.verdict for pair in answers(found.document)} == {NetVerdict.REACHABLE}


def test_a_nat_gateway_and_an_instance_on_the_path_are_read() -> None:
    document = scenario("peering")
    for table in document["snapshot"]["RouteTables"]:
        for route in table["Routes"]:
            if route.pop("VpcPeeringConnectionId", None):
                route |= {"NatGatewayId": "nat-1"} if table["VpcId"] == "vpc-c" else {"InstanceId": "i-firewall"}
    document["snapshot"]["NatGateways"] = [{"NatGatewayId": "nat-1", "SubnetId": "sn-c", "VpcId": "vpc-c"}]
    reader = SnapshotNetwork(document["snapshot"])
    found = collected(document, reader)
    assert kinds(reader) == ALWAYS | {NetworkKind.NAT_GATEWAYS, NetworkKind.PEERINGS, NetworkKind.VPC_ATTACHMENTS}
    assert SelectBy.BY_INSTANCE in {query.select_by for query in reader.queries}
    assert answers(found.document) == explain(load(document)).pairs


def test_a_vpc_behind_the_next_gateway_is_found_if_only_its_route_is_missing() -> None:
    document = scenario("transit")
    two_regions(document["snapshot"])
    del document["snapshot"]["TgwRoutes"]["tgw-rtb-1"][0]
    found = collect(document, SnapshotNetwork(document["snapshot"]), "eni-c")
    assert all(FindingCode.TGW_PEERING_NO_STATIC in codes(pair) for pair in answers(found.document))


def test_the_prefix_lists_of_transit_routes_are_read() -> None:
    document = scenario("transit")
    lists = document["snapshot"]["PrefixLists"] = {}
    for routes in document["snapshot"]["TgwRoutes"].values():
        for route in routes:
            route["PrefixListId"] = f"pl-{len(lists)}"
            lists[route["PrefixListId"]] = [route.pop("DestinationCidrBlock")]
    assert {pair.verdict for pair in answers(collected(document).document)} == {NetVerdict.REACHABLE}
    reader = SnapshotNetwork(document["snapshot"])
    reader.denied = {NetworkKind.PREFIX_LISTS}
    pair = answers(collected(document, reader).document)[0]
    assert pair.verdict is NetVerdict.UNKNOWN
    assert pair.primary.action == "ec2:GetManagedPrefixListEntries"
