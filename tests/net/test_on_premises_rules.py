"""Findings about VPNs, virtual interfaces and associations for a client outside AWS, alone and together."""

import copy
from typing import Any

import pytest
from support.net.connectivity import Document, ask, codes, deciding, finding, row, scenario
from support.net.network_cases import SITE, connect, site
from support.net.network_rows import virtual_interface
from support.net.site_links import vpn

from hsmctl.net.rules.finding import FindingCode, HopKind, NetVerdict

INSIDE = "10.0.0.0/16"


def interface(document: Document) -> Document:
    """The one virtual interface."""
    return row(document, "VirtualInterfaces", "dxvif-1")


def association(document: Document) -> Document:
    """The one Direct Connect gateway association."""
    return row(document, "DxAssociations", "assoc-1")


def with_direct_connect(document: Document) -> Document:
    """The same gateway with a healthy Direct Connect beside its VPN."""
    for section in ("VirtualInterfaces", "DxGateways", "DxAssociations"):
        document["snapshot"][section] = scenario("direct-connect")["snapshot"][section]
    return document


def six(document: Document) -> Document:
    """The same scenario over IPv6, with all routes and rules for it."""
    document["client"] = {"kind": "ip", "addr": "2600:cc::7", "family": 6}
    for route in list(row(document, "RouteTables", "rtb-h")["Routes"]):
        if route.get("DestinationCidrBlock") == "192.168.0.0/16":
            more = {key: value for key, value in route.items() if key != "DestinationCidrBlock"}
            row(document, "RouteTables", "rtb-h")["Routes"].append({**more, "DestinationIpv6CidrBlock": "2600:cc::/32"})
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"][1]["Ipv6Ranges"] = [{"CidrIpv6": "2600:cc::/32"}]
    for table in document["snapshot"]["TgwRoutes"].values():
        for route, cidr in zip(list(table), ("2600:aa::/56", "2600:cc::/32"), strict=True):
            table.append({**route, "DestinationCidrBlock": cidr})
    return document


def test_a_virtual_private_gateways_vpn_carries_no_ipv6() -> None:
    document = six(scenario("vpn"))
    assert deciding(ask(document)) == {FindingCode.VPN_IPV6_UNSUPPORTED}
    vpn(document)["Options"]["TunnelInsideIpVersion"] = "ipv6"
    assert deciding(ask(document)) == {FindingCode.VPN_IPV6_UNSUPPORTED}


def test_a_transit_gateways_vpn_carries_the_family_of_its_tunnels() -> None:
    document = six(scenario("transit-vpn"))
    assert deciding(ask(document)) == {FindingCode.VPN_IPV6_UNSUPPORTED}
    vpn(document)["Options"]["TunnelInsideIpVersion"] = "ipv6"
    assert deciding(ask(document)) == set()
    document["client"] = scenario("transit-vpn")["client"]
    assert deciding(ask(document)) == {FindingCode.VPN_SELECTOR_MISMATCH}


def test_direct_connect_carries_ipv6_over_a_session_for_it() -> None:
    document = six(scenario("direct-connect"))
    assert deciding(ask(document)) == {FindingCode.DX_BGP_NO_PEER_FOR_FAMILY, FindingCode.DX_ALLOWED_PREFIX_MISMATCH}
    interface(document)["bgpPeers"].append({"bgpPeerId": "p6", "addressFamily": "ipv6", "bgpStatus": "up"})
    association(document)["allowedPrefixesToDirectConnectGateway"].append({"cidr": "2600:aa::/56"})
    assert deciding(ask(document)) == set()


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"virtualInterfaceState": "down"}, {FindingCode.DX_VIF_DOWN}),
        ({"virtualInterfaceState": "unknown"}, {FindingCode.PERMISSION_GAP}),
        ({"virtualInterfaceState": "deleted"}, {FindingCode.DX_NO_VIF}),
        ({"virtualInterfaceType": "transit"}, {FindingCode.DX_VIF_TYPE_MISMATCH}),
        ({"bgpPeers": []}, {FindingCode.DX_BGP_NO_PEER_FOR_FAMILY}),
        ({"bgpPeers": None}, {FindingCode.PERMISSION_GAP}),
        ({"bgpPeers": [{"addressFamily": "ipv4", "bgpStatus": "unknown"}]}, {FindingCode.PERMISSION_GAP}),
    ],
)
def test_a_virtual_interface_must_be_up_and_of_the_right_kind(
    change: dict[str, Any], expected: set[FindingCode]
) -> None:
    document = scenario("direct-connect")
    interface(document).update(change)
    assert deciding(ask(document)) == expected


def test_a_down_connection_is_the_cause_of_a_down_interface() -> None:
    document = scenario("dx-without-bgp")
    interface(document).update({"connectionId": "dxcon-1", "virtualInterfaceState": "down"})
    document["snapshot"]["DxConnections"] = [{"connectionId": "dxcon-1", "connectionState": "down"}]
    pair = ask(document)
    assert [(found.code, found.cause_of) for found in pair.findings if found.blocks] == [
        (FindingCode.DX_CONNECTION_DOWN, FindingCode.DX_VIF_DOWN),
        (FindingCode.DX_VIF_DOWN, FindingCode.DX_BGP_DOWN),
        (FindingCode.DX_BGP_DOWN, None),
    ]


def test_the_gateway_and_its_association_must_work() -> None:
    document = scenario("direct-connect")
    association(document)["associationState"] = "disassociating"
    document["snapshot"]["DxGateways"][0] |= {"directConnectGatewayState": "deleting", "stateChangeError": "why not"}
    pair = ask(document)
    assert deciding(pair) == {FindingCode.DX_ASSOC_STATE, FindingCode.DX_DXGW_STATE}
    assert "why not" in finding(pair, FindingCode.DX_DXGW_STATE).sentence
    association(document)["associationState"] = "updating"
    document["snapshot"]["DxGateways"] = []
    assert deciding(ask(document)) == {FindingCode.CROSS_ACCOUNT_OPAQUE}


@pytest.mark.parametrize("name", ["direct-connect", "transit-dx"])
def test_a_direct_connect_gateway_must_be_associated(name: str) -> None:
    document = scenario(name)
    document["snapshot"]["DxAssociations"] = []
    pair = ask(document)
    assert deciding(pair) == {FindingCode.DX_ASSOC_MISSING}
    assert finding(pair, FindingCode.DX_ASSOC_MISSING).evidence[0] == "dxgw-1"


def test_a_private_interface_may_end_at_the_gateway_itself() -> None:
    document = scenario("direct-connect")
    document["snapshot"] |= {"DxAssociations": [], "DxGateways": []}
    interface(document).update({"directConnectGatewayId": None, "virtualGatewayId": "vgw-1"})
    pair = ask(document)
    assert pair.verdict is NetVerdict.REACHABLE
    assert [hop.id for hop in pair.forward.hops][:3] == ["192.168.50.7", "dxvif-1", "vgw-1"]


def test_the_fix_adds_an_allowed_prefix() -> None:
    assert "cidr=10.0.0.0/16" in finding(ask(scenario("dx-narrow-prefix")), FindingCode.DX_ALLOWED_PREFIX_MISMATCH).fix
    assert "cidr=10.0.3.0/24" in finding(ask(scenario("transit-dx")), FindingCode.DX_ALLOWED_PREFIX_MISMATCH).fix


def test_an_empty_list_of_allowed_prefixes_is_unknown_for_a_virtual_private_gateway_only() -> None:
    document = scenario("direct-connect")
    association(document)["allowedPrefixesToDirectConnectGateway"] = []
    assert deciding(ask(document)) == {FindingCode.PERMISSION_GAP}
    document = scenario("transit-dx")
    association(document)["allowedPrefixesToDirectConnectGateway"] = []
    assert deciding(ask(document)) == {FindingCode.DX_ALLOWED_PREFIX_MISMATCH}


@pytest.mark.parametrize(
    ("accepted", "advertised", "expected"),
    [
        ("192.168.0.0/16", "10.0.0.0/16", set()),
        ("192.168.99.0/24", "10.0.0.0/16", {FindingCode.DX_PREFIX_NOT_RECEIVED}),
        ("192.168.0.0/16", "10.9.0.0/16", {FindingCode.DX_ALLOWED_PREFIX_MISMATCH}),
    ],
)
def test_exchanged_routes_count_more_than_allowed_prefixes(
    accepted: str, advertised: str, expected: set[FindingCode]
) -> None:
    document = scenario("dx-narrow-prefix")
    document["snapshot"]["VifRoutes"] = {
        "dxvif-1": [
            {"cidr": accepted, "routeDirection": "accepted"},
            {"cidr": advertised, "routeDirection": "advertised"},
        ]
    }
    assert deciding(ask(document)) == expected


def test_a_down_vpn_beside_direct_connect_only_costs_redundancy() -> None:
    document = with_direct_connect(scenario("vpn"))
    for tunnel in vpn(document)["VgwTelemetry"]:
        tunnel |= {"Status": "DOWN", "StatusMessage": ""}
    pair = ask(document)
    assert pair.verdict is NetVerdict.DEGRADED
    assert finding(pair, FindingCode.VPN_TUNNELS_ALL_DOWN).severity == "degraded"
    assert HopKind.DIRECT_CONNECT in {hop.kind for hop in pair.forward.hops}


def test_a_link_for_other_addresses_is_ignored_beside_one_for_these() -> None:
    document = with_direct_connect(scenario("vpn-without-a-static-route"))
    pair = ask(document)
    assert pair.verdict is NetVerdict.REACHABLE
    assert FindingCode.VPN_STATIC_ROUTE_MISSING not in codes(pair)


def test_a_down_link_does_not_block_if_another_was_not_read() -> None:
    document = with_direct_connect(scenario("dx-without-bgp"))
    interface(document)["bgpPeers"][0]["bgpStatus"] = "down"
    document["snapshot"]["VpnConnections"] = None
    pair = ask(document)
    assert pair.verdict is NetVerdict.UNKNOWN
    assert finding(pair, FindingCode.DX_BGP_DOWN).severity == "degraded"


def test_if_all_links_fail_every_reason_is_given() -> None:
    document = with_direct_connect(scenario("vpn-without-tunnels"))
    interface(document)["bgpPeers"][0]["bgpStatus"] = "down"
    pair = ask(document)
    assert {FindingCode.VPN_TUNNELS_ALL_DOWN, FindingCode.DX_BGP_DOWN, FindingCode.RT_NO_ROUTE} == deciding(pair)
    assert {found.cause_of for found in pair.findings if found.code is FindingCode.DX_BGP_DOWN} == {
        FindingCode.RT_NO_ROUTE
    }


def test_propagation_from_a_working_gateway_leaves_only_the_missing_route() -> None:
    document = scenario("vpn")
    row(document, "RouteTables", "rtb-h")["Routes"].pop()
    assert deciding(ask(document)) == {FindingCode.RT_NO_ROUTE}


def test_a_transit_table_without_the_on_premises_route_says_why() -> None:
    document = scenario("transit-vpn")
    table = document["snapshot"]["TgwRoutes"]["tgw-rtb-1"]
    table.pop()
    assert deciding(ask(document)) == {FindingCode.LINK_SERVES_OTHERS, FindingCode.TGW_NO_ROUTE}
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"] = ["att-h"]
    assert deciding(ask(document)) == {FindingCode.TGW_PROPAGATION_MISSING}
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"] = ["att-h", "att-x"]
    for tunnel in vpn(document)["VgwTelemetry"]:
        tunnel |= {"Status": "DOWN", "StatusMessage": ""}
    pair = ask(document)
    assert deciding(pair) == {FindingCode.VPN_TUNNELS_ALL_DOWN, FindingCode.TGW_NO_ROUTE}
    assert finding(pair, FindingCode.VPN_TUNNELS_ALL_DOWN).cause_of is FindingCode.TGW_NO_ROUTE


def test_a_missing_route_to_a_transit_gateway_is_fixed_by_a_static_route() -> None:
    document = scenario("transit-vpn")
    row(document, "RouteTables", "rtb-h")["Routes"].pop()
    pair = ask(document)
    assert deciding(pair) == {FindingCode.RT_NO_ROUTE}
    assert "--destination-cidr-block 192.168.50.7/32 --transit-gateway-id tgw-1" in pair.findings[0].fix


def test_without_a_reply_path_the_better_gateway_is_used() -> None:
    document = scenario("transit-vpn")
    row(document, "RouteTables", "rtb-h")["Routes"].pop()
    dead = copy.deepcopy(vpn(document)) | {"VpnConnectionId": "vpn-dead", "State": "deleting"}
    attachment = copy.deepcopy(row(document, "TransitGatewayAttachments", "att-x"))
    attachment |= {"TransitGatewayAttachmentId": "att-dead", "ResourceId": "vpn-dead"}
    document["snapshot"]["VpnConnections"].insert(0, dead)
    document["snapshot"]["TransitGatewayAttachments"].insert(0, attachment)
    pair = ask(document)
    assert deciding(pair) == {FindingCode.RT_NO_ROUTE}
    assert "blocked" not in [hop.verdict for hop in pair.forward.hops]


def test_a_vpn_of_another_account_is_unknown() -> None:
    document = scenario("transit-vpn")
    document["snapshot"]["VpnConnections"] = []
    assert deciding(ask(document)) == {FindingCode.CROSS_ACCOUNT_OPAQUE}


def test_the_customers_side_is_always_reported_as_not_visible() -> None:
    pair = ask(scenario("vpn"))
    assert codes(pair) == {FindingCode.ONPREM_UNVERIFIABLE, FindingCode.MTU_RISK}
    assert pair.verdict is NetVerdict.REACHABLE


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
