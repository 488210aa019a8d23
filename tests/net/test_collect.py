"""A collected snapshot gives the same verdict as the whole network, and no unneeded data is requested."""

import json
import threading
from dataclasses import replace
from datetime import timedelta

import pytest
from support.net.collected_networks import ALWAYS, answers, collect, kinds
from support.net.connectivity import NAMES, Document, codes, scenario
from support.net.network_world import REGION, SnapshotNetwork, cluster_of, collected, collector

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.net.answers import ask_ahead
from hsmctl.net.collect import Collection
from hsmctl.net.endpoints import Endpoints
from hsmctl.net.explain import explain, load
from hsmctl.net.needed_objects import client_objects
from hsmctl.net.rules.aws_query import NetworkAnswer, NetworkFailure, NetworkKind, NetworkQuery
from hsmctl.net.rules.finding import FindingCode, NetVerdict
from hsmctl.net.rules.missing_data import ACTIONS

pytestmark = pytest.mark.extended

TRANSIT = {kind for kind in NetworkKind if kind.startswith(("Transit", "Tgw"))}
HYBRID = {kind for kind in NetworkKind if kind.startswith(("Vpn", "Dx", "Vif", "Virtual"))}


@pytest.mark.parametrize("name", NAMES)
def test_a_collected_scenario_is_explained_like_the_original(name: str) -> None:
    document = scenario(name)
    collected_document = json.loads(json.dumps(collected(document).document))
    document["cluster"] = collected_document["cluster"]
    document["snapshot"]["_collection"] = collected_document["snapshot"]["_collection"]
    original = explain(load(document))
    again = explain(load(collected_document))
    asked_about = {pair.hsm for pair in original.pairs}
    assert tuple(pair for pair in again.pairs if pair.hsm in asked_about) == original.pairs
    assert again.asked == original.asked


@pytest.mark.parametrize(
    ("name", "besides"),
    [
        ("same-vpc", set()),
        ("peering", {NetworkKind.PEERINGS}),
        ("peering-without-a-route", {NetworkKind.PEERINGS, NetworkKind.VPC_ATTACHMENTS}),
        ("transit", TRANSIT - {NetworkKind.TRANSIT_PEERINGS}),
        (
            "vpn",
            {NetworkKind.VPN_GATEWAYS, NetworkKind.VPNS, NetworkKind.DX_ASSOCIATIONS, NetworkKind.VIRTUAL_INTERFACES},
        ),
        ("transit-vpn", TRANSIT - {NetworkKind.TRANSIT_PEERINGS} | {NetworkKind.VPNS}),
        ("dx-without-bgp", HYBRID - {NetworkKind.VIRTUAL_INTERFACE_ROUTES}),
        (
            "transit-dx",
            TRANSIT - {NetworkKind.TRANSIT_PEERINGS} | HYBRID - {NetworkKind.VPN_GATEWAYS, NetworkKind.VPNS},
        ),
    ],
)
def test_only_objects_on_the_paths_are_requested(name: str, besides: set[NetworkKind]) -> None:
    document = scenario(name)
    reader = SnapshotNetwork(document["snapshot"])
    collected(document, reader)
    if document["client"]["kind"] == "ip":  # an address is looked for in the connected networks first
        besides = besides | {NetworkKind.PEERINGS, NetworkKind.VPC_ATTACHMENTS, NetworkKind.CLIENT_VPNS}
    assert kinds(reader) == ALWAYS | besides


def test_objects_beside_the_path_are_not_requested() -> None:
    document = scenario("peering")
    for table in document["snapshot"]["RouteTables"]:
        for target in ("TransitGatewayId", "VpcPeeringConnectionId"):
            route = {"DestinationCidrBlock": "10.66.0.0/16", target: f"{target}-x", "State": "active"}
            table["Routes"].append(route | {"Origin": "CreateRoute"})
    reader = SnapshotNetwork(document["snapshot"])
    collected(document, reader)
    assert kinds(reader) == ALWAYS | {NetworkKind.PEERINGS}
    assert [query.values for query in reader.queries if query.kind is NetworkKind.PEERINGS] == [("pcx-1",)]


@pytest.mark.parametrize("name", ["same-vpc", "peering", "transit", "transit-vpn", "transit-dx"])
def test_the_number_of_calls_does_not_depend_on_the_number_of_hsms(name: str) -> None:
    few, many = (collected_with(scenario(name), count) for count in (3, 32))
    assert few.calls == many.calls
    assert 6 <= few.calls <= 21
    assert len(answers(many.document)) == 32


def collected_with(document: Document, count: int) -> Collection:
    """A collection for a cluster with this many HSMs."""
    first = load(document).hsms[0]
    interface = next(row for row in document["snapshot"]["NetworkInterfaces"] if row["NetworkInterfaceId"] == "eni-h1")
    hsms = []
    for index in range(count):
        hsm = replace(first, hsm_id=f"hsm-{index}", eni_id=f"eni-hsm-{index}", address=f"10.0.1.{100 + index}")
        row = {**interface, "NetworkInterfaceId": hsm.eni_id, "PrivateIpAddress": hsm.address}
        document["snapshot"]["NetworkInterfaces"].append(row)
        hsms.append(hsm)
    ends = Endpoints(cluster=cluster_of(document, tuple(hsms)), clients=load(document).clients)
    return collector(SnapshotNetwork(document["snapshot"])).collect(ends)


@pytest.mark.parametrize("kind", sorted(ALWAYS | TRANSIT - {NetworkKind.TRANSIT_PEERINGS}))
def test_a_denied_call_is_missing_data_that_names_the_action(kind: NetworkKind) -> None:
    document = scenario("transit-group")
    reader = SnapshotNetwork(document["snapshot"])
    reader.denied = {kind}
    found = collected(document, reader)
    assert {(hole.kind, hole.action, hole.denied) for hole in found.holes} == {(kind, f"action:{kind}", True)}
    section = found.document["snapshot"][kind]  # type: ignore[index]
    assert section is None or set(section.values()) == {None}
    if kind not in (NetworkKind.VPCS, NetworkKind.TRANSIT_PROPAGATIONS):  # these only explain why a route is missing
        gaps = [finding for pair in answers(found.document) for finding in pair.findings if finding.action]
        assert {pair.verdict for pair in answers(found.document)} == {NetVerdict.UNKNOWN}
        assert ACTIONS[kind] in {finding.action for finding in gaps}


@pytest.mark.parametrize("kind", [NetworkKind.VPNS, NetworkKind.VPN_GATEWAYS])
def test_a_denied_link_is_unknown_and_never_reachable(kind: NetworkKind) -> None:
    document = scenario("vpn")
    reader = SnapshotNetwork(document["snapshot"])
    reader.denied = {kind}
    assert {pair.verdict for pair in answers(collected(document, reader).document)} == {NetVerdict.UNKNOWN}


def test_a_time_out_is_missing_data_but_not_denied() -> None:
    release = threading.Event()

    class Hanging(SnapshotNetwork):
        def read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
            if query.kind is NetworkKind.NETWORK_ACLS:
                release.wait()
            return super().read(query)

    document = scenario("same-vpc")
    ends = Endpoints(cluster=cluster_of(document), clients=load(document).clients)
    service = collector(Hanging(document["snapshot"]))
    with apply_limit(TimeLimit(typed=1.7)):
        found = service.collect(ends)
    release.set()
    assert [(hole.kind, hole.denied) for hole in found.holes] == [(NetworkKind.NETWORK_ACLS, False)]
    assert {pair.verdict for pair in answers(found.document)} == {NetVerdict.UNKNOWN}


def test_an_instance_is_found_with_all_its_interfaces_and_its_platform() -> None:
    document = scenario("acl-windows-replies")
    interfaces = document["snapshot"]["NetworkInterfaces"]
    app = next(row for row in interfaces if row["NetworkInterfaceId"] == "eni-app")
    app["Attachment"] = {"InstanceId": "i-app", "DeviceIndex": 0}
    interfaces.append(
        {**app, "NetworkInterfaceId": "eni-app-2", "Attachment": {"InstanceId": "i-app", "DeviceIndex": 1}}
    )
    document["snapshot"]["Instances"] = [
        {"InstanceId": "i-app", "State": {"Name": "running"}, "PlatformDetails": "Windows"}
    ]
    reader = SnapshotNetwork(document["snapshot"])
    found = collect(document, reader, "i-app")
    first = answers(found.document)[0]
    assert {FindingCode.NACL_EPHEMERAL_PARTIAL, FindingCode.CLIENT_MULTI_ENI} <= codes(first)
    assert kinds(reader) == ALWAYS | {NetworkKind.INSTANCES}


@pytest.mark.parametrize("client", ["10.0.11.5", "10.0.11.5@vpc-h", "eni-app"])
def test_an_address_is_found_by_its_interface(client: str) -> None:
    document = scenario("same-vpc")
    found = collect(document, SnapshotNetwork(document["snapshot"]), client)
    assert {pair.verdict for pair in answers(found.document)} == {NetVerdict.REACHABLE}


@pytest.mark.parametrize("client", ["10.1.11.5", "10.1.11.5@vpc-c", "eni-c"])
def test_a_client_in_another_region_is_found_across_the_peering(client: str) -> None:
    document = scenario("peering-regions")
    reader = SnapshotNetwork(document["snapshot"])
    found = collect(document, reader, client)
    assert all(FindingCode.SG_REF_NOT_PRESERVED in codes(pair) for pair in answers(found.document))
    regions = {query.region for query in reader.queries if query.kind is NetworkKind.ROUTE_TABLES}
    assert regions == {REGION, "eu-west-1"}


def test_an_unknown_client_is_searched_for_and_then_not_found() -> None:
    document = scenario("peering-regions")
    found = collect(document, SnapshotNetwork(document["snapshot"]), "eni-nobody")
    assert all(codes(pair) == {FindingCode.CLIENT_NOT_FOUND} for pair in answers(found.document))


def test_every_part_of_a_prefix_is_followed() -> None:
    document = scenario("vpn")
    [table] = document["snapshot"]["RouteTables"]
    table["Routes"].append(
        {
            "DestinationCidrBlock": "192.168.50.0/28",
            "TransitGatewayId": "tgw-9",
            "State": "active",
            "Origin": "CreateRoute",
        }
    )
    reader = SnapshotNetwork(document["snapshot"])
    collect(document, reader, "192.168.50.0/24")
    assert {NetworkKind.VPN_GATEWAYS, NetworkKind.TRANSIT_GATEWAYS} <= kinds(reader)
    reader = SnapshotNetwork(document["snapshot"])
    collect(document, reader, "192.168.50.128/25")
    assert NetworkKind.TRANSIT_GATEWAYS not in kinds(reader)


def test_clients_share_requests() -> None:
    document = scenario("peering")
    one, both = (SnapshotNetwork(document["snapshot"]) for _ in range(2))
    collect(document, one, "eni-c")
    found = collect(document, both, "eni-c", "eni-app")
    assert both.calls == one.calls
    assert {pair.client for pair in answers(found.document)} == {"eni-c", "eni-app"}


def test_only_relevant_prefix_lists_are_read() -> None:
    document = scenario("peering")
    snapshot = document["snapshot"]
    for table in snapshot["RouteTables"]:
        for route in table["Routes"]:
            if "VpcPeeringConnectionId" in route:
                route["DestinationPrefixListId"] = f"pl-{route.pop('DestinationCidrBlock')}"
    permissions = next(row for row in snapshot["SecurityGroups"] if row["GroupId"] == "sg-hsm")["IpPermissions"]
    permissions[1] |= {"IpRanges": [], "PrefixListIds": [{"PrefixListId": "pl-clients"}]}
    permissions.append(
        permissions[1] | {"FromPort": 22, "ToPort": 22, "PrefixListIds": [{"PrefixListId": "pl-admins"}]}
    )
    snapshot["PrefixLists"] = {
        "pl-10.0.0.0/16": ["10.0.0.0/16"],
        "pl-10.1.0.0/16": ["10.1.0.0/16"],
        "pl-clients": ["10.1.11.0/24"],
    }
    reader = SnapshotNetwork(snapshot)
    found = collected(document, reader)
    assert {pair.verdict for pair in answers(found.document)} == {NetVerdict.REACHABLE}
    asked = {value for query in reader.queries if query.kind is NetworkKind.PREFIX_LISTS for value in query.values}
    assert asked == set(snapshot["PrefixLists"])


def test_a_document_says_how_it_was_collected() -> None:
    document = scenario("transit-hidden")
    found = collected(document)
    assert set(found.document) == {"cluster", "client", "hsm", "hsms", "port", "platform", "snapshot"}
    provenance = found.document["snapshot"]["_collection"]  # type: ignore[index]
    assert provenance["calls"] == found.calls
    assert provenance["consistency"] == "consistent"
    [hole] = provenance["unreadable"]
    assert (hole["kind"], hole["values"], hole["denied"]) == ("TgwRoutes", ("tgw-rtb-1",), True)


def test_a_collection_needs_a_client_and_an_hsm() -> None:
    document = scenario("same-vpc")
    reader = SnapshotNetwork(document["snapshot"])
    ends = Endpoints(cluster=cluster_of(document), clients=load(document).clients)
    with pytest.raises(UsageError, match="no client"):
        collector(reader).collect(replace(ends, clients=()))
    with pytest.raises(Conflict, match="hsm-nine"):
        collector(reader).collect(ends, hsm_id="hsm-nine")
    with pytest.raises(Conflict, match="none"):
        collector(reader).collect(replace(ends, cluster=replace(ends.cluster, hsms=())))
    assert reader.calls == 0


def test_clients_in_the_vpc_of_the_hsms_take_two_answers_in_turn() -> None:
    document = scenario("same-vpc")
    the_rest = threading.Barrier(len(ALWAYS) - 1)

    class InRounds(SnapshotNetwork):
        def read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
            if query.kind is not NetworkKind.INTERFACES:
                the_rest.wait(10)
            return super().read(query)

    assert collected(document, InRounds(document["snapshot"])).calls == len(ALWAYS)


def test_answers_from_distant_times_are_marked_mixed():
    collection = collected(scenario("same-vpc"))
    assert collection.consistent
    assert not replace(collection, newest=collection.oldest + timedelta(seconds=31)).consistent


def test_collections_for_one_result_ask_each_query_once():
    document = scenario("transit-vpn")
    service = collector(SnapshotNetwork(document["snapshot"]))
    ends = Endpoints(cluster=cluster_of(document), clients=load(document).clients)
    shared_answers = {}
    first = service.collect(ends, shared_answers=shared_answers)
    second = service.collect(ends, shared_answers=shared_answers)
    assert second.calls == 0
    assert second.sections == first.sections
    assert service.collect(ends).calls == first.calls


@pytest.mark.parametrize("name", NAMES)
def test_reading_the_clients_ahead_changes_no_result(name: str) -> None:
    document = scenario(name)
    ends = Endpoints(cluster=cluster_of(document), clients=load(document).clients)
    service = collector(SnapshotNetwork(document["snapshot"]))
    in_turn = explain(load(service.collect(ends).document))
    service.account.keep_answers()
    ask_ahead(service.connection, client_objects(ends.clients, ends.region))
    assert explain(load(service.collect(ends).document)).pairs == in_turn.pairs
