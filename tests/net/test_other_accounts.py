"""What AWS hides about another account's gateways makes a verdict unknown, never blocked."""

import pytest
from support.net.connectivity import Document, scenario
from support.net.network_world import REGION, SnapshotNetwork, collected
from support.world import ACCOUNT

from hsmctl.net.explain import explain, load
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.finding import NetVerdict

FOREIGN = "999988887777"


def verdicts(document: Document) -> set[NetVerdict]:
    return {pair.verdict for pair in explain(load(dict(collected(document).document))).pairs}


def test_only_the_gateways_owner_sees_an_attachments_route_table() -> None:
    document = scenario("transit")
    for row in document["snapshot"]["TransitGatewayAttachments"]:
        del row["Association"]
        row["TransitGatewayOwnerId"] = FOREIGN
    assert verdicts(document) == {NetVerdict.UNKNOWN}
    [hole] = collected(document).holes
    assert hole.kind is NetworkKind.TRANSIT_ATTACHMENTS
    assert FOREIGN in hole.why


def test_an_attachment_of_our_own_gateway_without_a_route_table_blocks() -> None:
    document = scenario("transit-association")
    for row in document["snapshot"]["TransitGatewayAttachments"]:
        row["TransitGatewayOwnerId"] = ACCOUNT
    assert verdicts(document) == {NetVerdict.BLOCKED}
    assert collected(document).holes == ()


@pytest.mark.parametrize(
    ("name", "section", "blind"),
    [
        ("vpn", "VpnGateways", NetworkKind.VPN_GATEWAYS),
        ("transit", "TransitGateways", NetworkKind.VPC_ATTACHMENTS),
    ],
)
def test_a_gateway_that_aws_does_not_show_belongs_to_another_account(
    name: str, section: str, blind: NetworkKind
) -> None:
    document = scenario(name)
    document["snapshot"][section] = []
    document["snapshot"]["TransitGatewayVpcAttachments"] = []
    document["snapshot"]["TransitGatewayAttachments"] = []
    assert verdicts(document) == {NetVerdict.UNKNOWN}
    assert [hole.kind for hole in collected(document).holes] == [blind]


@pytest.mark.parametrize("name", ["direct-connect", "transit-dx"])
def test_the_virtual_interfaces_of_another_accounts_gateway_are_not_missing(name: str) -> None:
    document = scenario(name)
    document["snapshot"] |= {"DxGateways": [], "VirtualInterfaces": []}
    assert verdicts(document) == {NetVerdict.UNKNOWN}


def test_a_virtual_interface_of_another_account_is_a_link_of_unknown_state() -> None:
    document = scenario("direct-connect")
    snapshot = document["snapshot"]
    snapshot["DxAttachments"] = [attachment("dxvif-1"), attachment("dxvif-theirs")]
    assert verdicts(document) == {NetVerdict.REACHABLE}
    snapshot["VirtualInterfaces"][0]["bgpPeers"][0]["bgpStatus"] = "down"
    assert verdicts(document) == {NetVerdict.UNKNOWN}
    snapshot["DxAttachments"][1]["attachmentState"] = "detached"
    assert verdicts(document) == {NetVerdict.BLOCKED}


def attachment(interface_id: str) -> Document:
    return {
        "directConnectGatewayId": "dxgw-1",
        "virtualInterfaceId": interface_id,
        "virtualInterfaceRegion": REGION,
        "attachmentState": "attached",
        "attachmentType": "PrivateVirtualInterface",
    }


def test_virtual_interfaces_in_unknown_regions_are_not_missing() -> None:
    document = scenario("direct-connect")
    document["snapshot"]["VirtualInterfaces"][0]["_region"] = "us-west-2"
    reader = SnapshotNetwork(document["snapshot"])
    reader.denied = {NetworkKind.DX_ATTACHMENTS}
    found = collected(document, reader)
    assert {pair.verdict for pair in explain(load(dict(found.document))).pairs} == {NetVerdict.UNKNOWN}
    assert {hole.kind for hole in found.holes} == {NetworkKind.DX_ATTACHMENTS, NetworkKind.VIRTUAL_INTERFACES}
