"""Properties of every scenario: other networks change nothing, names agree, and fixes harm nobody."""

import json
import re
from pathlib import Path

import pytest
from support.net.collected_networks import answers, collect
from support.net.connectivity import NAMES, Document, row, scenario
from support.net.network_cases import SITE
from support.net.network_rows import acl, group, subnet
from support.net.network_world import SnapshotNetwork, collected
from support.net.other_networks import PARTNER, add_client_vpn, add_mute_interface, add_partner, add_summary, add_vpc
from support.net.printed_commands import fixes, run_command

from hsmctl.net import rules
from hsmctl.net.explain import explain, load
from hsmctl.net.links import client_links
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.fix_effects import EFFECTS, UNTRIED
from hsmctl.net.rules.links import links_verdict

pytestmark = pytest.mark.extended

IN_A_VPC = [name for name in NAMES if scenario(name)["client"]["kind"] == "eni"]


def verdicts(document: Document) -> tuple[list[str], list[str]]:
    """What `net explain` and `net links` say after reading the network from AWS."""
    inquiry = load(collected(document).document)
    pairs = explain(inquiry).pairs
    return [pair.verdict for pair in pairs], list(map(links_verdict, client_links(inquiry, pairs).values()))


@pytest.mark.parametrize("name", NAMES)
def test_an_unrelated_site_or_vpc_changes_no_verdict(name: str) -> None:
    alone = verdicts(scenario(name))
    for is_up in (True, False):
        document = add_vpc(add_partner(scenario(name), is_up=is_up), is_up=is_up)
        if "client-vpn" not in name:
            add_client_vpn(document, at_gateway=name.startswith("transit"))
        assert verdicts(document) == alone


@pytest.mark.parametrize("name", [name for name in NAMES if name not in IN_A_VPC])
def test_a_working_bgp_site_changes_no_verdict(name: str) -> None:
    document = scenario(name)
    if name in ("vpn-without-a-static-route", "dx-without-bgp"):  # AWS withdraws a route that no link has
        routes = row(document, "RouteTables", "rtb-h")["Routes"]
        routes[:] = [route for route in routes if route.get("DestinationCidrBlock") != SITE]
    if name == "dx-narrow-prefix":  # only the interface's own routes show which link brings the site's
        document["snapshot"]["VifRoutes"]["dxvif-1"] = [{"cidr": SITE, "routeDirection": "accepted"}]
    alone = verdicts(document)
    assert verdicts(add_partner(document, static=False)) == alone


@pytest.mark.parametrize("name", IN_A_VPC)
def test_all_names_of_a_host_agree(name: str) -> None:
    document = scenario(name)
    snapshot = document["snapshot"]
    host = row(document, "NetworkInterfaces", document["client"]["id"])
    host["Attachment"] = {"InstanceId": "i-host"}
    host["Groups"].append({"GroupId": "sg-host"})
    snapshot["SecurityGroups"].append(group("sg-host") | {"IpPermissionsEgress": []})
    snapshot["Instances"] = [{"InstanceId": "i-host", "PlatformDetails": document["platform"]}]
    for neighbor in snapshot["NetworkInterfaces"]:
        if neighbor["NetworkInterfaceId"] == "eni-fw":  # it is in the host's subnet
            neighbor["Groups"] = []
    own_subnet = row(document, "Subnets", host["SubnetId"])
    expected = {pair.hsm: pair.verdict for pair in answers(document)}
    for client in ("i-host", host["PrivateIpAddress"], "subnet-host", own_subnet["CidrBlock"], "sg-host"):
        renamed = json.loads(json.dumps(snapshot).replace(f'"{host["SubnetId"]}"', '"subnet-host"'))
        pairs = answers(collect(document, SnapshotNetwork(renamed), client).document | {"port": document["port"]})
        assert {pair.hsm: pair.verdict for pair in pairs} == expected, client


def verdicts_of(document: Document, *clients: str) -> list[str]:
    """The verdicts of clients that are read one by one, so that none shows where another is."""
    collections = [collect(document, SnapshotNetwork(document["snapshot"]), client) for client in clients]
    return [pair.verdict for collection in collections for pair in answers(collection.document)]


@pytest.mark.parametrize("name", IN_A_VPC)
def test_an_endpoint_or_the_subnet_of_an_attachment_changes_no_verdict(name: str) -> None:
    document = scenario(name)
    own_subnet = row(document, "Subnets", row(document, "NetworkInterfaces", document["client"]["id"])["SubnetId"])
    cidr = own_subnet["CidrBlock"]
    start = cidr.rsplit(".", 2)[0]
    clients = (cidr, f"{start}.0.0/20")
    alone = verdicts_of(document, *clients)
    add_mute_interface(
        document, own_subnet["SubnetId"], cidr.replace(".0/24", ".200"), {"InterfaceType": "vpc_endpoint"}
    )
    document["snapshot"]["Subnets"].append(subnet("sn-a", own_subnet["VpcId"], f"{start}.15.0/28"))
    document["snapshot"]["NetworkAcls"].append(acl("acl-a", own_subnet["VpcId"], ["sn-a"], []))
    of_attachment = {"NetworkInterfaceId": "eni-a", "InterfaceType": "transit_gateway", "Groups": []}
    add_mute_interface(document, "sn-a", f"{start}.15.5", of_attachment)
    assert verdicts_of(document, *clients) == alone


@pytest.mark.parametrize("is_connected", [True, False])
@pytest.mark.parametrize("name", [name for name in IN_A_VPC if scenario(name)["client"]["id"] == "eni-c"])
def test_a_summary_route_makes_no_client_in_a_vpc_reachable(name: str, is_connected: bool) -> None:
    document = add_summary(scenario(name))
    snapshot = document["snapshot"]
    for routes in (row(document, "RouteTables", "rtb-h")["Routes"], snapshot["TgwRoutes"].get("tgw-rtb-1") or []):
        routes[:] = [route for route in routes if route.get("DestinationCidrBlock") != "10.1.0.0/16"]
    if not is_connected:
        snapshot["VpcPeeringConnections"].clear()
        for section in ("TransitGatewayAttachments", "TransitGatewayVpcAttachments"):
            snapshot[section] = [kept for kept in snapshot[section] if "att-c" not in kept.values()]
    assert "reachable" not in verdicts_of(document, "10.1.11.5", "10.1.11.0/24")


@pytest.mark.parametrize("name", [name for name in NAMES if scenario(name)["expect"]["verdict"] == "REACHABLE"])
def test_a_summary_route_changes_no_healthy_scenario(name: str) -> None:
    assert verdicts(add_summary(scenario(name))) == verdicts(scenario(name))


@pytest.mark.sample(law=7, cases=["peering-*-the client's range", "transit-propagation-the client's range"])
@pytest.mark.parametrize("start", ["10.44", "10.1"], ids=["another range", "the client's range"])
@pytest.mark.parametrize("name", NAMES)
def test_no_fix_makes_the_path_of_another_client_worse(name: str, start: str) -> None:
    document = add_vpc(add_partner(scenario(name)), start)
    others = {
        "clients": [{"kind": "eni", "id": "eni-n"}, {"kind": "eni", "id": "eni-app"}, {"kind": "cidr", "addr": PARTNER}]
    }
    before = answers(document | others)
    for command in (command for fix in fixes(collected(document).document) for command in fix.split(" && ")):
        if command.split()[2] in EFFECTS:
            assert "partner" not in command
            run_command(document, command)
    for old, new in zip(before, answers(document | others), strict=True):
        assert new.verdict.rank <= old.verdict.rank


@pytest.mark.sample(law=7)
def test_every_command_that_a_rule_can_propose_is_tried_or_excused() -> None:
    source = "".join(path.read_text() for path in Path(rules.__file__).parent.glob("*.py"))
    changing = "create|delete|replace|modify|update|enable|disable|accept|attach|detach|associate|revoke|start"
    assert set(re.findall(rf'"((?:{changing})-[a-z-]+)"', source)) <= {*EFFECTS, *UNTRIED}


@pytest.mark.parametrize("name", [name for name in NAMES if name not in IN_A_VPC and "client-vpn" not in name])
def test_a_role_that_may_not_read_client_vpn_keeps_its_results(name: str) -> None:
    document = add_client_vpn(scenario(name), at_gateway=name.startswith("transit"))
    reader = SnapshotNetwork(document["snapshot"])
    reader.denied = {NetworkKind.CLIENT_VPNS}
    collection = collected(document, reader)
    assert [pair.verdict for pair in answers(collection.document)] == [pair.verdict for pair in answers(scenario(name))]
    assert NetworkKind.CLIENT_VPNS not in {hole.kind for hole in collection.holes}
