"""Proves the rules for the state, tunnels and routes of a VPN."""

import pytest
from support.net.connectivity import ask, codes, deciding, finding, row, scenario
from support.net.network_cases import SITE
from support.net.site_links import vpn

from hsmctl.net.rules.finding import Direction, FindingCode, NetVerdict


@pytest.mark.parametrize("state", ["pending", "deleting"])
def test_a_vpn_must_be_available(state: str) -> None:
    document = scenario("vpn")
    vpn(document)["State"] = state
    assert deciding(ask(document)) == {FindingCode.VPN_STATE}


def test_a_deleted_vpn_is_ignored() -> None:
    document = scenario("vpn")
    vpn(document)["State"] = "deleted"
    assert deciding(ask(document)) == {FindingCode.NO_HYBRID_LINK}


@pytest.mark.parametrize(
    ("key", "excluded"), [("LocalIpv4NetworkCidr", "192.168.50.7"), ("RemoteIpv4NetworkCidr", "10.0.1.10")]
)
def test_tunnels_accept_only_addresses_in_their_selectors(key: str, excluded: str) -> None:
    document = scenario("vpn")
    vpn(document)["Options"][key] = "172.16.0.0/12"
    pair = ask(document)
    assert deciding(pair) == {FindingCode.VPN_SELECTOR_MISMATCH}
    assert f", not {excluded}" in finding(pair, FindingCode.VPN_SELECTOR_MISMATCH).sentence


def test_static_routes_of_a_transit_gateways_vpn_are_in_the_gateways_table() -> None:
    document = scenario("transit-vpn")
    vpn(document)["Options"]["StaticRoutesOnly"] = True
    assert ask(document).verdict is NetVerdict.REACHABLE


def test_bgp_without_routes_blocks() -> None:
    document = scenario("vpn")
    for tunnel in vpn(document)["VgwTelemetry"]:
        tunnel["AcceptedRouteCount"] = 0
    pair = ask(document)
    assert deciding(pair) == {FindingCode.VPN_NO_ACCEPTED_ROUTES}
    assert finding(pair, FindingCode.VPN_NO_ACCEPTED_ROUTES).direction is Direction.RETURN


@pytest.mark.parametrize(
    ("static", "code"), [(True, FindingCode.VPN_TUNNELS_ALL_DOWN), (False, FindingCode.VPN_BGP_DOWN)]
)
def test_ipsec_up_means_bgp_down_only_for_dynamic_routing(static: bool, code: FindingCode) -> None:
    document = scenario("vpn-without-bgp")
    vpn(document)["Options"]["StaticRoutesOnly"] = static
    vpn(document)["Routes"] = [{"DestinationCidrBlock": "192.168.0.0/16", "State": "available"}]
    assert deciding(ask(document)) == {code, FindingCode.RT_NO_ROUTE}


def test_a_vpn_without_telemetry_is_unknown() -> None:
    document = scenario("vpn")
    vpn(document)["VgwTelemetry"] = []
    pair = ask(document)
    assert pair.verdict is NetVerdict.UNKNOWN
    assert finding(pair, FindingCode.PERMISSION_GAP).action == "ec2:DescribeVpnConnections"


def test_a_route_that_was_set_by_hand_does_not_show_what_bgp_announces() -> None:
    document = scenario("vpn")
    assert FindingCode.LINK_ROUTES_OPAQUE not in codes(ask(document))
    table = row(document, "RouteTables", "rtb-h")
    table["PropagatingVgws"] = []
    table["Routes"][-1]["Origin"] = "CreateRoute"
    pair = ask(document)
    assert pair.verdict == "reachable"
    assert finding(pair, FindingCode.LINK_ROUTES_OPAQUE).severity == "warn"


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
