"""`net explain` and `net links` agree where a summary route, or a link that is up, could hide a fault."""

import pytest
from support.net.connectivity import row, scenario
from support.net.net_cli import data_of
from support.net.network_cases import SITE, attach, connect, site
from support.net.network_rows import attachment, transit_route, vpn
from support.net.other_networks import SUMMARY, add_summary, admit
from support.net.transit_rows import routes

pytestmark = pytest.mark.extended

BRANCH = "10.60.0.0/16"
BOTH_VERBS = pytest.mark.parametrize("verb", ["explain", "links"])


def with_branch(named=BRANCH, status="DOWN", *, static=True):
    """A data centre with a summary route at the transit gateway, and a branch's VPN at a virtual private gateway."""
    document = admit(add_summary(scenario("transit")), SUMMARY)
    snapshot = document["snapshot"]
    snapshot["VpnGateways"] = scenario("vpn")["snapshot"]["VpnGateways"]
    row(document, "RouteTables", "rtb-h")["PropagatingVgws"] = [{"GatewayId": "vgw-1"}]
    connection = vpn("VpnGatewayId", "vgw-1") | {"VpnConnectionId": "vpn-branch"}
    if static:
        connection["Options"]["StaticRoutesOnly"] = True
        connection["Routes"] = [{"DestinationCidrBlock": named, "State": "available"}]
    else:
        connection["Options"]["LocalIpv4NetworkCidr"] = named
    for tunnel in connection["VgwTelemetry"]:
        tunnel["Status"] = status
    snapshot["VpnConnections"].append(connection)
    return document


@BOTH_VERBS
@pytest.mark.parametrize("static", [True, False], ids=["static route", "customer network"])
@pytest.mark.parametrize("client", [BRANCH, "10.60.1.5", "10.60.0.0/15"])
def test_a_dead_vpn_that_names_the_client_is_not_hidden_by_a_summary(verb, static, client):
    assert data_of(with_branch(static=static), verb, client)["verdict"] == "unknown"


def test_its_tunnels_are_listed_as_down():
    links = data_of(with_branch(), "links", BRANCH)["links"]
    assert {link["id"] for link in links if link["state"] == "down"} == {"vpn-branch"}


@BOTH_VERBS
@pytest.mark.parametrize(
    "changes", [{"named": "10.61.0.0/16"}, {"named": SUMMARY}, {"status": "UP"}], ids=["other range", "as wide", "up"]
)
def test_another_vpn_raises_no_doubt(verb, changes):
    assert data_of(with_branch(**changes), verb, BRANCH)["verdict"] == "reachable"


def with_backup(allowed="10.0.0.0/16", status="UP"):
    """Direct Connect with these allowed prefixes, and a VPN on standby at the same transit gateway."""
    document = attach(site("tgw-1"), attachment("att-x", "direct-connect-gateway", "dxgw-1"), SITE)
    snapshot = connect(document, "transit", "tgw-1", allowed)["snapshot"]
    snapshot["TransitGatewayAttachments"].append(attachment("att-v", "vpn", "vpn-1"))
    snapshot["TgwPropagations"]["tgw-rtb-1"].append("att-v")
    snapshot["VpnConnections"] = [vpn("TransitGatewayId", "tgw-1")]
    for tunnel in snapshot["VpnConnections"][0]["VgwTelemetry"]:
        tunnel["Status"] = status
    return document


@BOTH_VERBS
@pytest.mark.parametrize("kind", ["propagated", "static"])
@pytest.mark.parametrize(("status", "verdict"), [("UP", "degraded"), ("DOWN", "blocked")])
def test_requests_take_the_backup_if_direct_connect_does_not_advertise_the_hsms(verb, kind, status, verdict):
    document = with_backup("10.9.0.0/16", status)
    routes(document)[-1]["Type"] = kind
    assert data_of(document, verb, SITE)["verdict"] == verdict


def misroute_one_hsm(document):
    routes(document).append(transit_route("10.0.2.0/24", attachment("att-v", "vpn", "vpn-1")) | {"Type": "static"})


def detach_one_zone(document):
    for attached in document["snapshot"]["TransitGatewayVpcAttachments"]:
        if attached["VpcId"] == "vpc-h":
            attached["SubnetIds"].pop()


@BOTH_VERBS
@pytest.mark.parametrize("fault", [misroute_one_hsm, detach_one_zone])
def test_links_that_lead_to_only_some_hsms_do_not_pass(verb, fault):
    document = with_backup()
    fault(document)
    assert data_of(document, verb, SITE)["verdict"] == "blocked"
