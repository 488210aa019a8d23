"""Both ends are found by every name they have, and a missing end is explained."""

from dataclasses import replace

import pytest
from support.net.connectivity import Document, ask, codes, deciding, finding, row, scenario
from support.net.other_networks import add_vpc

from hsmctl.net.explain import explain, load
from hsmctl.net.rules.endpoint import ClientKind, parse_client
from hsmctl.net.rules.finding import FindingCode, NetVerdict


def on_instance(document: Document, name: str, index: int) -> None:
    """Attach an interface to instance i-1."""
    row(document, "NetworkInterfaces", name)["Attachment"] = {"InstanceId": "i-1", "DeviceIndex": index}


@pytest.mark.parametrize(
    ("text", "kind", "vpc_id"),
    [
        ("eni-0a", ClientKind.ENI, ""),
        ("i-0a", ClientKind.INSTANCE, ""),
        ("10.0.0.1", ClientKind.IP, ""),
        ("2600::1@vpc-1", ClientKind.IP, "vpc-1"),
        ("10.0.0.0/8", ClientKind.CIDR, ""),
    ],
)
def test_a_client_is_an_id_an_address_or_a_prefix(text: str, kind: ClientKind, vpc_id: str) -> None:
    client = parse_client(text, "linux")
    assert (client.kind, client.name, client.vpc_id, client.platform) == (kind, text, vpc_id, "linux")


@pytest.mark.parametrize("text", ["app1", "10.0.0.300", "10.0.0.0/33", ""])
def test_other_words_are_not_clients(text: str) -> None:
    with pytest.raises(ValueError, match=r".*"):
        parse_client(text)


@pytest.mark.parametrize(
    "client",
    [
        {"kind": "ip", "addr": "10.0.11.5"},
        {"kind": "ip", "addr": "10.0.11.5", "vpc": "vpc-h"},
        {"kind": "instance", "id": "i-1"},
    ],
)
def test_addresses_and_instances_are_found_by_interface(client: Document) -> None:
    document = scenario("client-without-the-group")
    on_instance(document, "eni-app", 0)
    document["client"] = client
    assert deciding(ask(document)) == {FindingCode.SG_INGRESS_NO_MATCH}


def test_a_delegated_prefix_belongs_to_its_interface() -> None:
    document = scenario("same-vpc")
    row(document, "NetworkInterfaces", "eni-app")["Ipv4Prefixes"] = [{"Ipv4Prefix": "10.0.11.16/28"}]
    document["client"] = {"kind": "ip", "addr": "10.0.11.20"}
    assert ask(document).verdict is NetVerdict.REACHABLE


@pytest.mark.parametrize(
    "client",
    [
        {"kind": "eni", "id": "eni-none"},
        {"kind": "instance", "id": "i-none"},
        {"kind": "ip", "addr": "10.9.11.5", "vpc": "vpc-h"},
    ],
)
def test_a_client_that_does_not_exist_is_not_found(client: Document) -> None:
    document = scenario("same-vpc")
    document["client"] = client
    assert deciding(ask(document)) == {FindingCode.CLIENT_NOT_FOUND}


def test_an_address_two_vpcs_share_needs_the_vpc() -> None:
    document = add_vpc(scenario("peering"), "10.1")
    document["client"] = {"kind": "ip", "addr": "10.1.11.5"}
    assert deciding(ask(document)) == {FindingCode.CLIENT_NOT_FOUND}
    document["client"]["vpc"] = "vpc-n"
    assert ask(document).verdict is NetVerdict.REACHABLE


def test_an_address_is_looked_for_in_the_vpc_of_the_hsms_first() -> None:
    document = scenario("peering")
    row(document, "NetworkInterfaces", "eni-c")["PrivateIpAddress"] = "10.0.11.5"
    document["client"] = {"kind": "ip", "addr": "10.0.11.5"}
    assert ask(document).link == "same VPC"


def test_a_client_without_an_address_of_the_family_is_a_finding() -> None:
    document = scenario("same-vpc")
    document["client"]["family"] = 6
    assert deciding(ask(document)) == {FindingCode.CLIENT_NO_ADDRESS}


def test_an_address_uses_its_own_family_and_an_interface_the_requested_ones() -> None:
    document = scenario("same-vpc")
    interface = document["client"]
    document["clients"] = [{"kind": "ip", "addr": "2600::1"}, interface, {**interface, "family": 6}]
    document["hsms"] = [document["hsm"]]
    inquiry = load(document)
    assert [pair.family for pair in explain(inquiry).pairs] == [6, 4, 6]
    both = explain(replace(inquiry, families=(4, 6)))
    assert [pair.family for pair in both.pairs] == [6, 4, 6, 4, 6]
    four = explain(replace(inquiry, families=(4,)))
    assert [codes(pair) == {FindingCode.CLIENT_NO_ADDRESS} for pair in four.pairs] == [True, False, False]


def test_an_instance_uses_its_interface_in_the_hsms_subnet() -> None:
    document = scenario("closed-acl-in-one-subnet")
    on_instance(document, "eni-app", 0)
    on_instance(document, "eni-same", 1)
    document["client"] = {"kind": "instance", "id": "i-1"}
    document["snapshot"]["Instances"] = [{"InstanceId": "i-1", "State": {"Name": "stopped"}}]
    pair = ask(document)
    assert pair.verdict is NetVerdict.REACHABLE
    assert codes(pair) == {FindingCode.CLIENT_NOT_RUNNING, FindingCode.CLIENT_MULTI_ENI}
    assert "only eni-same is checked, not eni-app" in finding(pair, FindingCode.CLIENT_MULTI_ENI).sentence


@pytest.mark.parametrize(("platform", "verdict"), [("Windows", "degraded"), ("Linux/UNIX", "reachable")])
def test_the_platform_comes_from_the_instance(platform: str, verdict: str) -> None:
    document = scenario("acl-linux-replies") | {"platform": None}
    on_instance(document, "eni-app", 0)
    document["client"] = {"kind": "instance", "id": "i-1"}
    document["snapshot"]["Instances"] = [
        {"InstanceId": "i-1", "State": {"Name": "running"}, "PlatformDetails": platform}
    ]
    assert ask(document).verdict == verdict


@pytest.mark.parametrize(
    ("hsm", "expected"),
    [
        ({"State": "DEGRADED"}, set()),
        ({"State": "DELETE_IN_PROGRESS"}, {FindingCode.HSM_NOT_ACTIVE}),
        ({"State": ""}, {FindingCode.PERMISSION_GAP}),
        ({"EniId": None}, {FindingCode.PERMISSION_GAP}),
        ({"EniId": "eni-none"}, {FindingCode.HSM_ENI_MISSING}),
        ({"EniIp": "not an address"}, set()),
    ],
)
def test_an_hsm_must_be_active_and_have_an_interface(hsm: Document, expected: set[FindingCode]) -> None:
    document = scenario("same-vpc")
    document["hsm"] |= hsm
    pair = ask(document)
    assert deciding(pair) == expected
    assert (FindingCode.HSM_NOT_ACTIVE in codes(pair)) == ("State" in hsm and hsm["State"] != "")


def test_an_hsm_without_ipv6_is_a_finding() -> None:
    document = scenario("peering")
    document["client"]["family"] = 6
    document["hsm"].pop("EniIpV6")
    row(document, "NetworkInterfaces", "eni-h1")["Ipv6Addresses"] = []
    assert deciding(ask(document)) == {FindingCode.HSM_NO_IPV6}


def test_if_both_ends_are_missing_both_are_explained() -> None:
    document = scenario("hsm-being-created")
    document["client"]["id"] = "eni-none"
    pair = ask(document)
    assert deciding(pair) == {FindingCode.CLIENT_NOT_FOUND, FindingCode.HSM_NOT_ACTIVE}
    assert [hop.id for hop in pair.forward.hops] == ["eni-none", "hsm-9"]
