"""Each condition under which a route, an association or an ACL entry counts, alone."""

from __future__ import annotations

import pytest
from support.net.connectivity import ask, codes, deciding, row
from support.net.network_cases import SITE, joined, near, peered, tunnelled, tunnelled_transit
from support.net.network_rows import attachment, entry, route, table, transit_route

from hsmctl.net.rules.finding import FindingCode, NetVerdict


@pytest.mark.parametrize(("state", "verdict"), [("associated", "blocked"), ("disassociated", "reachable")])
def test_only_an_associated_route_table_decides(state, verdict):
    document = peered()
    row(document, "RouteTables", "rtb-c")["Associations"] = [{"Main": True}]
    without_route = table("rtb-old", row(document, "Vpcs", "vpc-c"), ["sn-c"], main=False)
    without_route["Associations"][0]["AssociationState"]["State"] = state
    document["snapshot"]["RouteTables"].append(without_route)
    assert ask(document).verdict == verdict


@pytest.mark.parametrize(("state", "verdict"), [("blackhole", "blocked"), ("deleted", "reachable")])
def test_a_deleted_route_of_a_transit_gateway_is_not_used(state, verdict):
    document = joined()
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"].append({**transit_route("10.0.1.0/24", None), "State": state})
    assert ask(document).verdict == verdict


def test_a_route_to_a_vpn_does_not_lead_to_a_vpc():
    document = joined()
    to_site = attachment("att-x", "vpn", "vpn-1")
    document["snapshot"]["TransitGatewayAttachments"].append(to_site)
    document["snapshot"]["VpnConnections"] = tunnelled_transit()["snapshot"]["VpnConnections"]
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"].append(transit_route("10.0.1.0/24", to_site))
    assert ask(document).verdict is NetVerdict.BLOCKED


def test_a_route_to_another_kind_of_attachment_does_not_lead_to_the_site():
    document = tunnelled_transit()
    elsewhere = attachment("att-y", "network-function", "firewall-1")
    document["snapshot"]["TransitGatewayAttachments"].append(elsewhere)
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"][1] = transit_route(SITE, elsewhere)
    assert ask(document).verdict is not NetVerdict.REACHABLE


def test_unread_attachments_are_asked_for_and_not_called_missing():
    document = joined()
    del document["snapshot"]["TransitGatewayVpcAttachments"]
    pair = ask(document)
    assert pair.verdict is NetVerdict.UNKNOWN
    assert "ec2:DescribeTransitGatewayVpcAttachments" in {finding.action for finding in pair.findings}


def test_a_blackhole_to_a_deleted_peering_is_not_blamed_on_another_account():
    document = peered()
    document["snapshot"]["VpcPeeringConnections"] = []
    for route_table in document["snapshot"]["RouteTables"]:
        route_table["Routes"][-1]["State"] = "blackhole"
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE, FindingCode.RT_BLACKHOLE}


def test_a_blackhole_to_a_deleted_gateway_says_that_it_is_not_attached():
    document = tunnelled()
    document["snapshot"]["VpnGateways"] = []
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route(SITE, "vgw-1", "blackhole")
    assert FindingCode.VGW_NOT_ATTACHED in codes(ask(document))


def test_a_gateways_table_with_only_the_local_route_delivers():
    document = tunnelled()
    edge = table("rtb-edge", row(document, "Vpcs", "vpc-h"), [], main=False)
    edge["Associations"] = [{"GatewayId": "vgw-1"}]
    document["snapshot"]["RouteTables"].append(edge)
    assert ask(document).verdict is NetVerdict.REACHABLE


@pytest.mark.parametrize(
    "damage", [{"Egress": None}, {"RuleAction": "log"}, {"PortRange": {"From": 2223}}, {"PortRange": {"To": 2223}}]
)
def test_an_acl_entry_that_is_not_understood_gives_no_verdict(damage):
    document = near()
    row(document, "NetworkAcls", "acl-h")["Entries"].append(entry(200, "deny", "10.0.0.0/8", (2223, 2225)) | damage)
    assert ask(document).verdict is NetVerdict.UNKNOWN
