"""Links that serve other networks, addresses that several networks have, and paths that are not modelled."""

import pytest
from support.net import organization
from support.net.connectivity import ask, deciding, row, scenario
from support.net.net_cli import data_of
from support.net.network_cases import SITE, connect, far, site
from support.net.network_rows import (
    ANYWHERE,
    attachment,
    entry,
    interface,
    route,
    transit_route,
    vpn,
)
from support.net.network_world import collected
from support.net.other_networks import PARTNER, add_partner, add_vpc, admit
from support.net.printed_commands import fixes
from support.net.transit_rows import routes

from hsmctl.net.rules.finding import FindingCode

HOST = "192.168.50.7"


def asked(document):
    return ask(collected(document).document)


def links(document):
    return {link["id"]: link for link in data_of(document, "links", HOST)["links"]}


@pytest.mark.parametrize("static", [True, False])
@pytest.mark.parametrize(("name", "link"), [("transit-dx-down", "dxvif-1"), ("vpn-without-tunnels", "vpn-1")])
def test_an_outage_is_named_beside_a_working_partner(name, link, static):
    document = add_partner(scenario(name), static=static)
    assert link in asked(document).primary.evidence
    assert all(cause.only_shows_details for cause in asked(document).causes)
    assert list(links(document)) == [link]


def with_silent_vpn(document):
    document["snapshot"]["TransitGatewayAttachments"].append(attachment("att-2", "vpn", "vpn-2"))
    document["snapshot"]["VpnConnections"].append(vpn("TransitGatewayId", "tgw-1") | {"VpnConnectionId": "vpn-2"})
    return document


def test_a_vpn_whose_routes_are_unknown_neither_hides_an_outage_nor_gets_its_traffic():
    document = with_silent_vpn(scenario("transit-dx-down"))
    assert deciding(asked(document)) == {FindingCode.DX_BGP_DOWN, FindingCode.TGW_NO_ROUTE}
    assert all(cause.only_shows_details for cause in asked(document).causes)
    assert data_of(document, "links", HOST)["verdict"] == "blocked"


@pytest.mark.parametrize("association", [None, {"TransitGatewayRouteTableId": "tgw-rtb-isolated"}])
def test_a_backup_needs_a_way_to_the_hsms(association):
    document = with_silent_vpn(scenario("transit-vpn"))
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"].append("att-2")
    assert not links(document)["vpn-2"]["lacks_route"]
    row(document, "TransitGatewayAttachments", "att-2")["Association"] = association
    assert links(document)["vpn-2"]["lacks_route"]
    for tunnel in row(document, "VpnConnections", "vpn-2")["VgwTelemetry"]:
        tunnel["Status"] = "DOWN"
    assert asked(document).verdict == "reachable"


@pytest.mark.parametrize(("accepted", "listed"), [(1, {"dxvif-1"}), (2, {"dxvif-1", "vpn-partner"})])
def test_a_bgp_vpn_whose_routes_are_all_for_others_is_no_backup(accepted, listed):
    document = add_partner(scenario("direct-connect"), static=False)
    document["snapshot"]["VifRoutes"]["dxvif-1"] = [
        {"cidr": SITE, "routeDirection": "accepted"},
        {"cidr": "10.0.0.0/16", "routeDirection": "advertised"},
    ]
    row(document, "VpnConnections", "vpn-partner")["VgwTelemetry"][0]["AcceptedRouteCount"] = accepted
    assert set(links(document)) == listed


def test_a_static_route_does_not_show_that_the_remaining_link_serves_the_site():
    document = connect(scenario("vpn"), "private", "vgw-1", "10.0.0.0/16")
    row(document, "VirtualInterfaces", "dxvif-1")["virtualInterfaceState"] = "down"
    assert ask(document).verdict == "degraded"
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route(SITE, "vgw-1")
    assert ask(document).primary.code is FindingCode.LINK_ROUTES_OPAQUE


def behind_a_peering():
    document = organization.peered_gateways().document | {"client": {"kind": "ip", "addr": HOST}}
    snapshot = connect(admit(document, SITE), "transit", "tgw-2", "10.0.0.0/16")["snapshot"]
    _, of_client, outward, _ = snapshot["TransitGatewayAttachments"]
    to_site = of_client | {
        "TransitGatewayAttachmentId": "att-x",
        "ResourceType": "direct-connect-gateway",
        "ResourceId": "dxgw-1",
    }
    snapshot["TransitGatewayAttachments"].append(to_site)
    snapshot["TgwPropagations"]["tgw-rtb-2"] = ["att-x"]
    snapshot["TgwRoutes"]["tgw-rtb-2"].append(transit_route(SITE, to_site))
    routes(document).append(transit_route(SITE, outward))
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(SITE, "tgw-1"))
    return document


def test_an_outage_behind_a_peering_of_gateways_is_found():
    document = behind_a_peering()
    document["snapshot"]["TgwRoutes"]["tgw-rtb-2"].pop()
    row(document, "VirtualInterfaces", "dxvif-1")["virtualInterfaceState"] = "down"
    assert data_of(document, "links", HOST)["verdict"] == "blocked"
    assert asked(document).primary.code is FindingCode.DX_VIF_DOWN


def test_a_site_behind_a_peering_of_gateways_is_routed_over_it():
    document = behind_a_peering()
    routes(document).pop()
    assert "--transit-gateway-attachment-id att-p " in asked(add_partner(document)).primary.fix


def test_the_missing_route_leads_to_the_gateway_that_serves_the_site():
    document = scenario("transit-vpn")
    row(document, "RouteTables", "rtb-h")["Routes"].pop()
    partner = add_partner(scenario("same-vpc"))["snapshot"]
    for section in ("VpnGateways", "VpnConnections"):
        document["snapshot"][section] += partner[section]
    (fix,) = fixes(collected(document).document)
    assert "--transit-gateway-id tgw-1" in fix


def test_an_unconnected_vpc_does_not_take_the_address_of_a_site():
    document = scenario("vpn") | {"client": {"kind": "ip", "addr": "192.168.11.5"}}
    other = add_vpc(scenario("same-vpc"), "192.168")["snapshot"]
    other["RouteTables"][-1]["Routes"].pop()
    for section in ("Vpcs", "Subnets", "RouteTables", "NetworkInterfaces"):
        document["snapshot"][section].append(other[section][-1])
    assert asked(document).verdict == "reachable"


def test_cloud_wan_is_not_judged_by_an_unused_gateway():
    document = site("vgw-1")
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = {
        "DestinationCidrBlock": SITE,
        "CoreNetworkArn": "arn:core",
        "State": "active",
    }
    assert deciding(asked(document)) == {FindingCode.CLOUDWAN_OPAQUE}


def test_two_vpcs_may_talk_through_direct_connect():
    document = connect(far("vgw-1"), "private", "vgw-1", "10.0.0.0/16")
    snapshot = document["snapshot"]
    row(document, "RouteTables", "rtb-c")["Routes"][-1]["GatewayId"] = "vgw-2"
    snapshot["DxAssociations"].append(snapshot["DxAssociations"][0] | {"associatedGateway": {"id": "vgw-2"}})
    for gateway_id, vpc_id in (("vgw-1", "vpc-h"), ("vgw-2", "vpc-c")):
        snapshot["VpnGateways"].append(
            {"VpnGatewayId": gateway_id, "VpcAttachments": [{"VpcId": vpc_id, "State": "attached"}]}
        )
    assert asked(document).verdict == "unknown"
    snapshot["DxAssociations"] = []
    assert asked(document).verdict == "blocked"


@pytest.mark.parametrize(("name", "attachment_id"), [("transit", "att-c"), ("transit-vpn", "att-x")])
def test_nat_on_an_attachment_is_unknown(name, attachment_id):
    document = scenario(name)
    row(document, "TransitGatewayAttachments", attachment_id)["NatGatewaySupport"] = "enabled"
    routes(document)[1] |= {"DestinationCidrBlock": "100.70.0.0/16", "Type": "system"}
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"].pop()
    assert deciding(asked(document)) == {FindingCode.TGW_NAT_OPAQUE}


@pytest.mark.parametrize(
    ("change", "verdict"),
    [
        ({"State": "modifying"}, "reachable"),
        ({"Options": {"StaticRoutesOnly": False, "LocalIpv4NetworkCidr": PARTNER}}, "unknown"),
    ],
)
def test_a_vpn_that_may_work_is_not_blocked(change, verdict):
    document = scenario("vpn")
    row(document, "VpnConnections", "vpn-1").update(change)
    assert ask(document).verdict == verdict


@pytest.mark.parametrize("name", ["vpn-without-tunnels", "transit-dx-down", "transit-connect", "dx-narrow-prefix"])
def test_only_a_lasting_denial_closes_a_source(name):
    document = scenario(name)
    assert data_of(document, "exposure", "eni-app")["verdict"] == "unknown"
    row(document, "NetworkAcls", "acl-h")["Entries"].append(entry(5, "deny", SITE))
    assert data_of(document, "exposure", "eni-app")["verdict"] == "closed"


@pytest.mark.parametrize(
    ("cidr", "public_ip", "verdict"),
    [
        ("8.8.8.0/24", "3.3.3.3", "unknown"),
        ("8.8.8.0/24", None, "closed"),
        (SITE, "3.3.3.3", "closed"),
        ("2600:ee::/32", None, "unknown"),
    ],
)
def test_an_internet_gateway_exposes_an_hsm_with_a_public_address(cidr, public_ip, verdict):
    document = admit(scenario("same-vpc"), cidr)
    row(document, "RouteTables", "rtb-h")["Routes"] += [route(ANYWHERE, "igw-1"), route("::/0", "igw-1")]
    row(document, "NetworkInterfaces", "eni-h1")["Association"] = {"PublicIp": public_ip}
    assert data_of(document, "exposure", "eni-app")["verdict"] == verdict


def test_the_links_behind_an_appliance_count_only_if_its_vpc_routes_to_them():
    document = scenario("vpn-without-tunnels")
    document["snapshot"]["NetworkInterfaces"].append(interface("eni-fw", "sn-app", "10.0.11.9", check=False))
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(SITE, "eni-fw"))
    assert FindingCode.VPN_TUNNELS_ALL_DOWN in deciding(ask(document))
    row(document, "RouteTables", "rtb-h")["PropagatingVgws"] = []
    assert deciding(ask(document)) == {FindingCode.RT_MIDDLEBOX}


@pytest.mark.parametrize("verb", ["explain", "links"])
def test_a_working_ipv6_session_does_not_hide_the_outage_of_ipv4(verb):
    document = connect(scenario("vpn"), "private", "vgw-1", "10.0.0.0/16")
    row(document, "VirtualInterfaces", "dxvif-1")["bgpPeers"] = [
        {"addressFamily": "ipv4", "bgpStatus": "down"},
        {"addressFamily": "ipv6", "bgpStatus": "up"},
    ]
    document["snapshot"]["VifRoutes"]["dxvif-1"] = [{"cidr": "2600:ee::/32", "routeDirection": "accepted"}]
    assert data_of(document, verb, HOST)["verdict"] == "degraded"


def isolate(document, attachment_id):
    row(document, "TransitGatewayAttachments", attachment_id)["Association"]["TransitGatewayRouteTableId"] = "tgw-rtb-2"
    return document


def test_an_outage_is_not_blamed_on_the_isolation_of_another_site():
    document = isolate(with_silent_vpn(scenario("transit-dx-down")), "att-2")
    document["snapshot"]["TransitGatewayAttachments"].reverse()
    assert deciding(asked(document)) == {FindingCode.DX_BGP_DOWN, FindingCode.TGW_NO_ROUTE}
    assert data_of(document, "exposure", "eni-app")["verdict"] == "unknown"


def test_no_fix_lets_in_a_link_that_may_serve_another_site():
    document = isolate(isolate(with_silent_vpn(scenario("transit-dx-down")), "att-2"), "att-x")
    assert all(cause.only_shows_details for cause in asked(document).causes)


def test_an_outage_of_connect_does_not_send_its_traffic_to_a_vpn():
    document = with_silent_vpn(scenario("transit-connect"))
    routes(document).pop()
    assert all(cause.only_shows_details for cause in asked(document).causes)
    assert data_of(document, "links", HOST)["verdict"] == "blocked"


@pytest.mark.parametrize(
    ("announced", "propagating", "verdict"),
    [([], ["att-x"], "unknown"), ([], [], "closed"), ([PARTNER], ["att-x"], "closed")],
)
def test_connect_that_has_lost_all_its_routes_closes_no_source(announced, propagating, verdict):
    document = scenario("transit-connect")
    routes(document)[1:] = [routes(document)[1] | {"DestinationCidrBlock": cidr} for cidr in announced]
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"][1:] = propagating
    assert data_of(document, "exposure", "eni-app")["verdict"] == verdict


def test_a_partner_does_not_close_a_source_whose_vpn_has_lost_its_routes():
    document = scenario("vpn")
    row(document, "RouteTables", "rtb-h")["Routes"].pop()
    for tunnel in row(document, "VpnConnections", "vpn-1")["VgwTelemetry"]:
        tunnel["AcceptedRouteCount"] = 0
    assert data_of(add_partner(document, static=False), "exposure", "eni-app", PARTNER)["verdict"] == "unknown"


def test_exposure_does_not_advise_opening_the_path_of_an_unregistered_source():
    (source,) = data_of(scenario("dx-narrow-prefix"), "exposure", "eni-app")["sources"]
    assert source["why"]["fix"] == f"hsmctl net explain --client {SITE}"


def test_a_default_route_to_connect_leaves_an_isolated_vpc_closed():
    document = isolate(add_vpc(scenario("transit-connect")), "att-n")
    routes(document)[-1] = routes(document)[1] | {"DestinationCidrBlock": ANYWHERE}
    assert "sn-n" not in [source["place"] for source in data_of(document, "exposure", "eni-app", SITE)["sources"]]


def with_dead_direct_connect(document):
    document["snapshot"]["VpnGateways"] = scenario("vpn")["snapshot"]["VpnGateways"]
    connect(document, "private", "vgw-1", "10.0.0.0/16")
    row(document, "VirtualInterfaces", "dxvif-1")["virtualInterfaceState"] = "down"
    return document


def test_replies_that_fall_to_a_transit_gateway_in_an_outage_are_not_sent_to_its_vpn():
    document = with_dead_direct_connect(with_silent_vpn(scenario("transit"))) | {"client": {"kind": "ip", "addr": HOST}}
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(ANYWHERE, "tgw-1"))
    pair = asked(admit(document, SITE))
    assert all(cause.only_shows_details for cause in pair.causes)
    assert FindingCode.DX_VIF_DOWN in deciding(pair)
    assert data_of(document, "links", HOST)["verdict"] == "blocked"


def test_an_outage_elsewhere_does_not_concern_a_site_whose_link_is_known():
    document = isolate(with_dead_direct_connect(scenario("transit-vpn")), "att-h")
    assert list(links(document)) == ["vpn-1"]


def test_a_link_elsewhere_does_not_hide_the_outage_on_the_way():
    document = scenario("transit-dx-down")
    other = add_partner(scenario("same-vpc"))["snapshot"]
    other["VpnConnections"][0]["Routes"] = [{"DestinationCidrBlock": SITE}]
    for section in ("VpnGateways", "VpnConnections"):
        document["snapshot"][section] += other[section]
    assert FindingCode.DX_BGP_DOWN in deciding(asked(document))


@pytest.mark.parametrize("half", ["192.168.0.0/17", "192.168.128.0/17"])
def test_a_backup_for_half_of_a_range_leaves_the_other_half_without_a_link(half):
    document = with_dead_direct_connect(scenario("vpn"))
    backup = row(document, "VpnConnections", "vpn-1")
    backup["Options"]["StaticRoutesOnly"] = True
    backup["Routes"] = [{"DestinationCidrBlock": half}]
    row(document, "RouteTables", "rtb-h")["Routes"][-1]["DestinationCidrBlock"] = half
    assert data_of(document, "links", SITE)["verdict"] == "blocked"
