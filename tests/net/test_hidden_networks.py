"""What another account hides is unknown, never missing or outside AWS; an incomplete row does not spoil the others."""

import copy
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.command_run import hsmctl
from support.net.connectivity import NAMES, Document, ask, codes, deciding, row, scenario
from support.net.net_cli import net, world_of
from support.net.network_world import SnapshotNetwork, cluster_of, collected
from support.screens.stage import staged
from support.world import FakePlane, World, lab_context

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import FindingCode, NetVerdict

pytestmark = pytest.mark.extended

VPC_SECTIONS = ("Vpcs", "Subnets", "RouteTables", "NetworkAcls", "NetworkInterfaces")
ADDRESS = {"kind": "ip", "addr": "10.1.11.5"}


def hidden(name: str, vpc_id: str = "vpc-c") -> Document:
    """The scenario as seen from the HSMs' account, where the client's VPC belongs to another one."""
    document = scenario(name)
    snapshot = document["snapshot"]
    inside = {each["SubnetId"] for each in snapshot["Subnets"] if each["VpcId"] == vpc_id}
    for section in VPC_SECTIONS:
        snapshot[section] = [
            each for each in snapshot[section] if each.get("VpcId") != vpc_id and each.get("SubnetId") not in inside
        ]
    document["client"] = dict(ADDRESS)
    return document


def open_to_range(document: Document) -> Document:
    """The document with the HSMs' group open to the client's VPC."""
    rule = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "IpRanges": [{"CidrIp": "10.1.0.0/16"}]}
    for group in document["snapshot"]["SecurityGroups"]:
        group["IpPermissions"] = [rule]
    return document


@pytest.mark.parametrize("name", ["peering", "transit"])
def test_a_client_in_a_hidden_vpc_is_unknown(name: str) -> None:
    pair = ask(open_to_range(hidden(name)))
    assert pair.verdict is NetVerdict.UNKNOWN
    assert deciding(pair) == {FindingCode.CROSS_ACCOUNT_OPAQUE}
    assert FindingCode.ONPREM_UNVERIFIABLE not in codes(pair)


@pytest.mark.parametrize("name", ["peering", "transit"])
def test_the_hsms_side_is_still_checked(name: str) -> None:
    document = hidden(name)
    for group in document["snapshot"]["SecurityGroups"]:
        group["IpPermissions"] = []
    pair = ask(document)
    assert pair.verdict is NetVerdict.BLOCKED
    assert FindingCode.SG_INGRESS_NO_MATCH in deciding(pair)


def test_a_free_address_or_range_lives_in_its_subnet() -> None:
    document = open_to_range(scenario("peering"))
    for client in ({"kind": "ip", "addr": "10.1.11.77"}, {"kind": "cidr", "addr": "10.1.11.0/24"}):
        document["client"] = client
        assert ask(document).verdict is NetVerdict.REACHABLE


def test_a_range_with_unknown_groups_is_unknown_if_only_groups_are_allowed() -> None:
    document = scenario("same-vpc")
    document["client"] = {"kind": "cidr", "addr": "10.0.11.0/24"}
    pair = ask(document)
    assert pair.verdict is NetVerdict.UNKNOWN
    assert not codes(pair) & {FindingCode.ONPREM_CIDR_OVERLAPS_VPC, FindingCode.ONPREM_UNVERIFIABLE}


@pytest.mark.parametrize(
    ("name", "section", "missing"),
    [
        ("transit", "TransitGatewayVpcAttachments", FindingCode.TGW_ATTACHMENT_MISSING),
        ("vpn", "VpnGateways", FindingCode.VGW_NOT_ATTACHED),
        ("peering", "VpcPeeringConnections", FindingCode.PCX_NOT_ACTIVE),
    ],
)
def test_a_route_whose_gateway_is_not_shown_leads_to_a_hidden_one(
    name: str, section: str, missing: FindingCode
) -> None:
    document = scenario(name)
    document["snapshot"][section] = []
    pair = ask(document)
    assert pair.verdict is NetVerdict.UNKNOWN
    assert FindingCode.CROSS_ACCOUNT_OPAQUE in deciding(pair)
    assert missing not in codes(pair)


def test_in_a_shared_vpc_a_missing_connection_is_not_claimed() -> None:
    document = scenario("peering")
    snapshot = document["snapshot"]
    snapshot["VpcPeeringConnections"] = []
    for table in snapshot["RouteTables"]:
        table["Routes"] = [route for route in table["Routes"] if route.get("GatewayId") == "local"]
    assert FindingCode.NO_CANDIDATE_PATH in codes(ask(document))
    for vpc in snapshot["Vpcs"]:
        vpc["OwnerId"] = "222222222222"
    for interface in snapshot["NetworkInterfaces"]:
        interface["OwnerId"] = "111111111111"
    pair = ask(document)
    assert FindingCode.NO_CANDIDATE_PATH not in codes(pair)
    assert FindingCode.RT_NO_ROUTE in deciding(pair)


ODD_ROWS: dict[str, list[Any]] = {
    "Vpcs": [{"VpcId": "vpc-odd"}, {}],
    "Subnets": [{"SubnetId": "subnet-odd"}],
    "RouteTables": [
        {"RouteTableId": "rtb-odd"},
        {"RouteTableId": "rtb-pool", "VpcId": "vpc-h", "Associations": [{"Main": False}], "Routes": []},
    ],
    "NetworkAcls": [{"NetworkAclId": "acl-odd"}],
    "SecurityGroups": [{"GroupId": "sg-odd"}],
    "NetworkInterfaces": [{"NetworkInterfaceId": "eni-odd"}],
    "VpcPeeringConnections": [
        {"VpcPeeringConnectionId": "pcx-odd"},
        {"VpcPeeringConnectionId": "pcx-old", "Status": {"Code": "expired"}, "RequesterVpcInfo": {"VpcId": "vpc-x"}},
    ],
    "TransitGateways": [{"TransitGatewayId": "tgw-odd"}],
    "TransitGatewayAttachments": [{"TransitGatewayAttachmentId": "att-odd"}],
    "TransitGatewayVpcAttachments": [{"TransitGatewayAttachmentId": "att-odd"}],
    "VpnGateways": [{"VpnGatewayId": "vgw-odd"}],
    "VpnConnections": [{"VpnConnectionId": "vpn-odd"}],
    "VirtualInterfaces": [
        {"virtualInterfaceId": "dxvif-new", "virtualInterfaceType": "private", "virtualInterfaceState": "confirming"},
        {"virtualInterfaceId": "dxvif-odd", "virtualInterfaceState": "pending"},
    ],
    "DxGateways": [{"directConnectGatewayId": "dxgw-odd"}],
    "DxAssociations": [
        {
            "associationId": "assoc-wan",
            "directConnectGatewayId": "dxgw-wan",
            "associatedCoreNetwork": {"id": "core-network-1"},
        }
    ],
}


@pytest.mark.parametrize("name", NAMES)
def test_an_odd_row_in_every_answer_changes_no_verdict(name: str) -> None:
    document = scenario(name)
    before = explain(load(document))
    for section, rows in ODD_ROWS.items():
        if document["snapshot"].get(section) is not None:
            document["snapshot"][section] += copy.deepcopy(rows)
    after = explain(load(document))
    assert [pair.verdict for pair in after.pairs] == [pair.verdict for pair in before.pairs]


def test_an_incomplete_row_that_may_be_the_missing_one_makes_the_verdict_unknown() -> None:
    document = scenario("direct-connect")
    del row(document, "VirtualInterfaces", "dxvif-1")["directConnectGatewayId"]
    assert ask(document).verdict is NetVerdict.UNKNOWN


@pytest.mark.parametrize("name", ["peering", "transit"])
def test_a_collector_finds_a_hidden_vpc_too(name: str) -> None:
    found = explain(load(collected(open_to_range(hidden(name))).document)).asked
    assert found is not None
    assert deciding(found) == {FindingCode.CROSS_ACCOUNT_OPAQUE}


@pytest.mark.parametrize("state", [HsmState.CREATE_IN_PROGRESS, HsmState.DEGRADED])
def test_an_hsm_without_an_interface_is_no_network_fault(state: HsmState, tmp_path: Path) -> None:
    document = scenario("same-vpc")
    new = Hsm(hsm_id="hsm-new", state=state, zone="us-east-1b", subnet_id="sn-h2")
    cluster = cluster_of(document)
    world = World(plane=FakePlane(replace(cluster, hsms=(*cluster.hsms, new))))
    world.plane.stuck = True
    world.network = SnapshotNetwork(document["snapshot"])
    clients = (ClientEntry(name="app1", source="eni-app"),)
    ran = net(world, tmp_path, "explain", clients=clients)
    assert ran.code == ExitCode.OK
    assert f"not checked: hsm-new is {state.upper()}" in ran.err
    reached = net(world, tmp_path, "explain", "--hsm", "hsm-new", clients=clients)
    assert reached.code == ExitCode.NO
    assert "HSM_NOT_ACTIVE" in reached.out


WORKING = ("same-vpc", "peering", "transit", "vpn", "transit-vpn", "direct-connect")
TELLING = (
    "SecurityGroups.IpPermissionsEgress.IpRanges",
    "NetworkInterfaces.PrivateIpAddress",
    "TransitGatewayAttachments.Association",
)
"""Members that AWS leaves out only if there is nothing: no range, no IPv4 address, no route table."""


def members(value: object, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """The path of every member below a value."""
    pairs = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, inner in pairs:
        if isinstance(key, str):
            yield (*path, key)
        yield from members(inner, (*path, key))


@pytest.mark.parametrize("name", WORKING)
def test_a_member_that_aws_leaves_out_ends_no_answer_and_blocks_nothing(name: str) -> None:
    places = {
        ".".join(key for key in path if isinstance(key, str)): path
        for path in members(scenario(name)["snapshot"])
        if len(path) > 2
    }
    assert len(places) > 30
    for field, path in places.items():
        document = scenario(name)
        holder = document["snapshot"]
        for key in path[:-1]:
            holder = holder[key]
        del holder[path[-1]]
        assert field in TELLING or ask(document).verdict in (NetVerdict.REACHABLE, NetVerdict.UNKNOWN), field


def test_the_route_table_of_another_accounts_gateway_is_unknown_in_a_file_too() -> None:
    document = scenario("transit")
    for each in document["snapshot"]["TransitGatewayAttachments"]:
        each |= {"Association": None, "ResourceOwnerId": "111111111111", "TransitGatewayOwnerId": "222222222222"}
    pair = ask(document)
    assert (pair.verdict, deciding(pair)) == (NetVerdict.UNKNOWN, {FindingCode.CROSS_ACCOUNT_OPAQUE})


def test_a_prefix_list_of_another_account_is_unknown() -> None:
    document = scenario("peering")
    snapshot = document["snapshot"]
    rule = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "PrefixListIds": [{"PrefixListId": "pl-1"}]}
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [rule]
    for entries, verdict in ((None, "unknown"), (["10.1.0.0/16"], "reachable"), (["10.7.0.0/16"], "blocked")):
        snapshot["PrefixLists"] = {"pl-1": entries}
        assert ask(document).verdict == verdict
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = scenario("peering")["snapshot"]["SecurityGroups"][0][
        "IpPermissions"
    ]
    route = row(document, "RouteTables", "rtb-c")["Routes"][-1]
    del route["DestinationCidrBlock"]
    route["DestinationPrefixListId"] = "pl-2"
    assert ask(document).verdict is NetVerdict.UNKNOWN
    snapshot["PrefixLists"]["pl-2"] = ["10.0.0.0/16"]
    assert ask(document).verdict is NetVerdict.REACHABLE


@pytest.mark.parametrize("name", ["peering", "transit"])
async def test_commands_metrics_and_the_terminal_ui_give_the_same_reason(name, tmp_path):
    world = world_of(open_to_range(hidden(name)))
    context = replace(lab_context(), clients=(ClientEntry(name="app1", source="10.1.11.5"),))
    explained, status, _ = (
        hsmctl(world, *words, context=context, folder=tmp_path).out
        for words in (["net", "explain"], ["status"], ["metrics", "write", str(tmp_path / "hsm.prom")])
    )
    assert "UNKNOWN" in explained
    assert "app1 is unknown" in status
    for text in (explained, status, (tmp_path / "hsm.prom").read_text()):
        assert "CROSS_ACCOUNT_OPAQUE" in text
    async with staged(world.hsmctl(context), (120, 40)) as stage:
        await stage.press("n")
        await stage.sees("UNKNOWN", "another account")
        await stage.press("d")
        await stage.sees("CROSS_ACCOUNT_OPAQUE")
