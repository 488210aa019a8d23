"""Each condition under which a peering, a VPN or Direct Connect carries packets, alone."""

from __future__ import annotations

import pytest
from support.net.connectivity import ask, deciding, row, scenario
from support.net.network_cases import SITE, by_group, connect, peered, site
from support.net.network_rows import virtual_interface
from support.net.site_links import vpn

from hsmctl.net.rules.finding import FindingCode, NetVerdict

INSIDE = "10.0.0.0/16"


@pytest.mark.parametrize(
    "status", ["initiating-request", "pending-acceptance", "provisioning", "rejected", "failed", "expired", "deleting"]
)
def test_only_an_active_peering_carries_packets(status):
    document = scenario("peering")
    assert deciding(ask(document)) == set()
    row(document, "VpcPeeringConnections", "pcx-1")["Status"]["Code"] = status
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE}


@pytest.mark.parametrize("accepted", [2, None])
def test_one_tunnel_without_routes_does_not_block(accepted):
    document = scenario("vpn")
    first, second = vpn(document)["VgwTelemetry"]
    first["AcceptedRouteCount"] = 0
    second["AcceptedRouteCount"] = accepted
    assert deciding(ask(document)) == set()


def test_the_routes_of_a_tunnel_that_is_down_do_not_count():
    document = scenario("vpn")
    first, second = vpn(document)["VgwTelemetry"]
    first["AcceptedRouteCount"] = 0
    second["Status"] = "DOWN"
    assert FindingCode.VPN_NO_ACCEPTED_ROUTES in deciding(ask(document))


def test_a_tunnel_in_an_unknown_state_is_not_called_down():
    document = scenario("vpn")
    first, second = vpn(document)["VgwTelemetry"]
    first["Status"] = "DOWN"
    second["Status"] = "NEW WORD"
    assert ask(document).verdict is NetVerdict.UNKNOWN


def test_ipsec_on_one_tunnel_is_enough_to_blame_bgp():
    document = scenario("vpn-without-bgp")
    vpn(document)["VgwTelemetry"][0]["StatusMessage"] = "IPSEC IS DOWN"
    assert FindingCode.VPN_BGP_DOWN in deciding(ask(document))


@pytest.mark.parametrize(
    ("state", "expected"), [("available", set()), ("deleted", {FindingCode.VPN_STATIC_ROUTE_MISSING})]
)
def test_a_static_vpn_needs_one_available_route_to_the_site(state, expected):
    document = scenario("vpn")
    vpn(document)["Options"]["StaticRoutesOnly"] = True
    vpn(document)["Routes"] = [
        {"DestinationCidrBlock": "172.16.0.0/12", "State": "available"},
        {"DestinationCidrBlock": SITE, "State": state},
    ]
    assert deciding(ask(document)) == expected


@pytest.mark.parametrize(("status", "prefix"), [("failed", "10.1.0.0/16"), ("rejected", "10.0.128.0/17")])
def test_overlap_is_blamed_only_for_a_failed_peering_whose_prefixes_overlap(status, prefix):
    document = scenario("peering")
    peering = row(document, "VpcPeeringConnections", "pcx-1")
    peering["Status"]["Code"] = status
    peering["RequesterVpcInfo"]["CidrBlockSet"] = [{"CidrBlock": prefix}]
    peering["RequesterVpcInfo"]["Ipv6CidrBlockSet"] = peering["AccepterVpcInfo"]["Ipv6CidrBlockSet"]
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE}


@pytest.mark.parametrize("side", ["RequesterVpcInfo", "AccepterVpcInfo"])
def test_a_group_reference_across_a_peering_is_unknown_without_both_regions(side):
    document = by_group(peered())
    assert ask(document).verdict is NetVerdict.REACHABLE
    del row(document, "VpcPeeringConnections", "pcx-1")[side]["Region"]
    assert ask(document).verdict is NetVerdict.UNKNOWN


def test_a_peering_of_unknown_regions_hides_no_missing_rule():
    document = peered()
    del row(document, "VpcPeeringConnections", "pcx-1")["AccepterVpcInfo"]["Region"]
    del row(document, "SecurityGroups", "sg-hsm")["IpPermissions"][1]
    assert deciding(ask(document)) == {FindingCode.SG_INGRESS_NO_MATCH}


def direct_connect():
    return connect(site("vgw-1"), "private", "vgw-1", INSIDE)


@pytest.mark.parametrize(
    ("accepted", "advertised", "expected"),
    [
        (["172.16.0.0/12", SITE], ["172.16.0.0/12", INSIDE], set()),
        ([INSIDE], [SITE], {FindingCode.DX_PREFIX_NOT_RECEIVED, FindingCode.DX_ALLOWED_PREFIX_MISMATCH}),
    ],
    ids=["one of several", "the wrong way round"],
)
def test_one_exchanged_route_in_each_direction_must_cover_its_end(accepted, advertised, expected):
    document = direct_connect()
    routes = [{"cidr": cidr, "routeDirection": "accepted"} for cidr in accepted]
    routes += [{"cidr": cidr, "routeDirection": "advertised"} for cidr in advertised]
    document["snapshot"]["VifRoutes"] = {"dxvif-1": routes}
    assert deciding(ask(document)) == expected


@pytest.mark.parametrize(("second", "verdict"), [("up", NetVerdict.REACHABLE), ("unknown", NetVerdict.UNKNOWN)])
def test_one_bgp_session_that_is_up_is_enough(second, verdict):
    document = direct_connect()
    peers = row(document, "VirtualInterfaces", "dxvif-1")["bgpPeers"]
    peers[:] = [{**peers[0], "bgpStatus": status} for status in ("down", second)]
    assert ask(document).verdict is verdict


def test_a_deleted_interface_and_an_ended_association_are_no_links():
    document = direct_connect()
    row(document, "DxAssociations", "assoc-1")["associationState"] = "disassociated"
    interface = row(document, "VirtualInterfaces", "dxvif-1")
    interface.update(virtualInterfaceState="deleted", virtualGatewayId="vgw-1", directConnectGatewayId=None)
    assert deciding(ask(document)) == {FindingCode.NO_HYBRID_LINK}


def test_a_public_interface_needs_no_gateway_and_is_no_link():
    document = site("vgw-1")
    document["snapshot"]["VirtualInterfaces"] = [{**virtual_interface("public"), "directConnectGatewayId": None}]
    assert deciding(ask(document)) == {FindingCode.NO_HYBRID_LINK}


def test_a_broken_link_beside_one_that_was_not_understood_does_not_block():
    document = connect(scenario("vpn"), "private", "vgw-1", INSIDE)
    vpn(document)["State"] = "pending"
    row(document, "VirtualInterfaces", "dxvif-1")["virtualInterfaceState"] = "unknown"
    assert ask(document).verdict is NetVerdict.UNKNOWN


def test_the_gateway_of_another_vpc_is_no_way_to_the_site():
    document = scenario("vpn")
    row(document, "VpnGateways", "vgw-1")["VpcAttachments"][0]["VpcId"] = "vpc-other"
    del row(document, "RouteTables", "rtb-h")["Routes"][-1]
    assert FindingCode.NO_CANDIDATE_PATH in deciding(ask(document))


def test_the_transit_gateway_of_another_vpc_is_no_way_to_the_site():
    document = scenario("transit-vpn")
    row(document, "TransitGatewayVpcAttachments", "att-h")["VpcId"] = "vpc-other"
    del row(document, "RouteTables", "rtb-h")["Routes"][-1]
    assert FindingCode.NO_CANDIDATE_PATH in deciding(ask(document))


@pytest.mark.parametrize("unread", ["TransitGatewayAttachments", "TransitGatewayVpcAttachments"])
def test_networks_are_not_called_unconnected_while_attachments_are_unread(unread):
    document = site("tgw-1")
    del row(document, "RouteTables", "rtb-h")["Routes"][-1]
    assert FindingCode.NO_CANDIDATE_PATH in deciding(ask(document))
    del document["snapshot"][unread]
    assert FindingCode.NO_CANDIDATE_PATH not in deciding(ask(document))


@pytest.mark.parametrize("unread", ["VpnConnections", "VirtualInterfaces", "DxAssociations"])
def test_a_gateway_is_not_said_to_have_no_link_while_one_kind_is_unread(unread):
    document = site("vgw-1")
    del document["snapshot"][unread]
    assert ask(document).verdict is NetVerdict.UNKNOWN


@pytest.mark.parametrize(("name", "unread"), [("transit-vpn", "VpnConnections"), ("transit-dx", "DxAssociations")])
def test_the_unread_link_behind_a_transit_gateway_is_unknown(name, unread):
    document = scenario(name)
    del document["snapshot"][unread]
    assert ask(document).verdict is NetVerdict.UNKNOWN
