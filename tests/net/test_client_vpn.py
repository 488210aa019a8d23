"""Client VPN as a path: in a VPC, where it translates addresses, and at a transit gateway."""

from dataclasses import replace

import pytest
from support.net.connectivity import ask, deciding, finding, row, scenario
from support.net.net_cli import data_of, world_of
from support.net.network_cases import SITE
from support.net.network_rows import (
    transit_route,
)
from support.net.network_world import SnapshotNetwork, collected
from support.net.other_networks import PARTNER, USERS, add_client_vpn, admit
from support.net.printed_commands import run_fixes
from support.net.transit_rows import routes
from support.screens.stage import staged
from support.world import lab_context

from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.rules.aws_query import CLIENT_VPN_DETAILS, NetworkKind
from hsmctl.net.rules.finding import FindingCode

BOTH_KINDS = pytest.mark.parametrize("name", ["client-vpn", "transit-client-vpn"])
FOR_ONE_GROUP = {"DestinationCidr": "10.0.0.0/20", "AccessAll": False}


def rules(document):
    return document["snapshot"]["ClientVpnAuthorizationRules"]["cvpn-1"]


@BOTH_KINDS
@pytest.mark.parametrize(
    ("section", "change", "code"),
    [
        ("ClientVpnEndpoints", {"Status": {"Code": "pending-associate"}}, FindingCode.CVPN_STATE),
        ("ClientVpnEndpoints", {"ClientConnectOptions": {"Enabled": True}}, FindingCode.CVPN_USERS_OPAQUE),
        ("ClientVpnEndpoints", {"DevicePostureOptions": {"TrustProviders": [{}]}}, FindingCode.CVPN_USERS_OPAQUE),
        ("ClientVpnAuthorizationRules", {"DestinationCidr": PARTNER}, FindingCode.CVPN_NOT_AUTHORIZED),
        ("ClientVpnAuthorizationRules", {"Status": {"Code": "revoking"}}, FindingCode.CVPN_NOT_AUTHORIZED),
        ("ClientVpnRoutes", {"DestinationCidr": PARTNER}, FindingCode.CVPN_NO_ROUTE),
    ],
)
def test_state_authorization_and_routes_are_checked(name, section, change, code):
    document = scenario(name)
    rows = document["snapshot"][section]
    (rows if isinstance(rows, list) else rows["cvpn-1"])[0].update(change)
    assert deciding(ask(collected(document).document)) == {code}


def excluding(name, *cidrs):
    """The scenario's route to the HSMs is 10.0.0.0/16."""
    document = scenario(name)
    for cidr in cidrs:
        document["snapshot"]["ClientVpnRoutes"]["cvpn-1"].append({"DestinationCidr": cidr, "RouteAction": "exclude"})
    return document


@BOTH_KINDS
@pytest.mark.parametrize(
    ("cidrs", "is_split", "codes"),
    [
        (["52.112.0.0/14"], False, set()),
        (["10.0.0.0/20"], True, {FindingCode.CVPN_NO_ROUTE}),
        (["10.0.0.0/8", "10.0.0.0/20"], True, {FindingCode.CVPN_NO_ROUTE}),
        (["10.0.0.0/8"], True, set()),
        (["10.0.0.0/8"], False, {FindingCode.CVPN_USERS_OPAQUE}),
    ],
)
def test_an_exclude_route_blocks_its_range_unless_a_narrower_route_reaches_the_device(name, cidrs, is_split, codes):
    document = excluding(name, *cidrs)
    row(document, "ClientVpnEndpoints", "cvpn-1")["SplitTunnel"] = is_split
    assert deciding(ask(collected(document).document)) == codes


def test_an_exclude_route_is_no_route_to_the_hsms():
    document = excluding("transit-client-vpn", "10.0.0.0/16")
    del document["snapshot"]["ClientVpnRoutes"]["cvpn-1"][0]
    assert any("has no route" in found.sentence for found in ask(document).findings)


@BOTH_KINDS
def test_an_exclude_route_closes_nothing(name):
    assert data_of(excluding(name, "10.0.0.0/20"), "exposure", "eni-app", SITE)["verdict"] == "exposed"


def test_the_longest_authorization_rule_decides():
    document = scenario("client-vpn")
    rules(document).append(FOR_ONE_GROUP)
    assert ask(document).verdict == "unknown"
    rules(document).append(FOR_ONE_GROUP | {"AccessAll": True})
    assert ask(document).verdict == "reachable"


@pytest.mark.parametrize("kind", CLIENT_VPN_DETAILS)
def test_a_denied_read_is_unknown(kind):
    document = scenario("client-vpn")
    reader = SnapshotNetwork(document["snapshot"])
    reader.denied = {kind}
    assert ask(collected(document, reader).document).verdict == "unknown"


def test_a_role_that_may_not_list_endpoints_is_told_so():
    document = scenario("client-vpn")
    reader = SnapshotNetwork(document["snapshot"])
    reader.denied = {NetworkKind.CLIENT_VPNS}
    gap = finding(ask(collected(document, reader).document), FindingCode.PERMISSION_GAP)
    assert gap.action == "ec2:DescribeClientVpnEndpoints"


def with_failed_listing(document, denied=False):
    hole = {"kind": "ClientVpnEndpoints", "why": "Request limit exceeded", "denied": denied}
    document["snapshot"]["_collection"] = {"unreadable": [hole]}
    return document


@pytest.mark.parametrize(("denied", "verdict"), [(False, "unknown"), (True, "blocked")])
def test_a_passing_failure_of_the_listing_does_not_block_the_users(denied, verdict):
    document = with_failed_listing(scenario("client-vpn"), denied)
    document["snapshot"]["ClientVpnEndpoints"] = None
    pair = ask(document)
    assert pair.verdict == verdict
    assert ("Request limit exceeded" in pair.primary.sentence) is not denied


@pytest.mark.parametrize(
    ("name", "address"),
    [("peering", "10.1.11.5"), ("vpn", "192.168.50.7"), ("transit-client-vpn", "10.200.0.7")],
)
def test_a_failed_listing_leaves_a_located_client_blocked(name, address):
    document = with_failed_listing(scenario(name)) | {"client": {"kind": "ip", "addr": address}}
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"].clear()
    assert ask(document).verdict == "blocked"


def test_a_failed_listing_leaves_a_site_behind_a_default_route_reachable():
    document = with_failed_listing(scenario("vpn"))
    row(document, "RouteTables", "rtb-h")["Routes"][-1]["DestinationCidrBlock"] = "0.0.0.0/0"
    assert ask(document).verdict == "reachable"


@pytest.mark.parametrize(("group_name", "source"), [("vpn", "GroupId=sg-v"), ("default", "CidrIp=10.0.21.0/24")])
def test_the_fix_names_the_endpoint_and_not_the_user(group_name, source):
    document = scenario("client-vpn")
    row(document, "SecurityGroups", "sg-v")["GroupName"] = group_name
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"].pop()
    assert "every authorized user of cvpn-1" in ask(admit(document, USERS)).primary.sentence
    assert source in run_fixes(document)[0]
    assert ask(document).verdict == "reachable"


def test_replies_that_follow_a_summary_to_a_site_are_routed_back():
    document = scenario("transit-client-vpn")
    routes(document)[-1] = transit_route("10.0.0.0/8", row(document, "TransitGatewayAttachments", "att-x"))
    assert ask(collected(document).document).verdict == "blocked"
    assert USERS in run_fixes(document)[0]
    assert ask(document).verdict == "reachable"


def test_an_endpoint_of_an_unconnected_vpc_does_not_take_the_address_of_a_site():
    document = add_client_vpn(scenario("vpn"), vpc_id="vpc-c")
    row(document, "ClientVpnEndpoints", "cvpn-1")["ClientCidrBlock"] = SITE
    assert ask(document).link == "VPN"


@BOTH_KINDS
def test_the_authorized_users_are_one_source_of_exposure(name):
    document = scenario(name)
    rules(document)[:] = [FOR_ONE_GROUP]
    (source,) = data_of(document, "exposure", "eni-app", SITE)["sources"]
    assert (source["name"], source["place"], source["verdict"]) == (USERS, "cvpn-1", "exposed")
    assert data_of(document, "exposure", "eni-app", SITE, USERS)["verdict"] == "closed"
    rules(document).clear()
    assert data_of(document, "exposure", "eni-app", SITE)["verdict"] == "closed"


def test_the_security_group_of_an_endpoint_registers_its_users():
    assert data_of(scenario("client-vpn"), "exposure", "eni-app", "sg-v")["verdict"] == "closed"


@BOTH_KINDS
def test_the_endpoint_is_the_only_link_of_its_users(name):
    links = data_of(scenario(name), "links", USERS)["links"]
    assert [(link["kind"], link["state"]) for link in links] == [("client-vpn", "up")]


async def test_the_network_screen_shows_the_endpoint():
    document = scenario("client-vpn")
    rules(document).clear()
    context = replace(lab_context(), clients=(ClientEntry(name="laptops", source=USERS),))
    async with staged(world_of(document).hsmctl(context), (120, 40)) as stage:
        await stage.press("n")
        await stage.sees_line("Client VPN", "cvpn-1", "not authorized")


INSIDE_SITE = "192.168.48.0/22"


def beside_a_site(name="vpn", users=INSIDE_SITE):
    document = add_client_vpn(scenario(name))
    row(document, "ClientVpnEndpoints", "cvpn-1")["ClientCidrBlock"] = users
    return document


@pytest.mark.parametrize(("name", "verb"), [("vpn", "links"), ("transit-vpn", "explain")])
@pytest.mark.parametrize(
    ("client", "users", "verdict"),
    [
        (SITE, INSIDE_SITE, "reachable"),
        ("192.168.50.7", INSIDE_SITE, "unknown"),
        (SITE, SITE, "unknown"),
        (INSIDE_SITE, INSIDE_SITE, "blocked"),
        ("192.168.50.7@vpc-h", INSIDE_SITE, "blocked"),
    ],
)
def test_a_closed_endpoint_does_not_block_a_site_with_the_same_addresses(name, verb, client, users, verdict):
    document = beside_a_site(name, users)
    rules(document).clear()
    assert data_of(document, verb, client)["verdict"] == verdict


def test_a_summary_route_to_a_site_leaves_the_users_to_their_endpoint():
    document = beside_a_site(users=USERS)
    row(document, "RouteTables", "rtb-h")["Routes"][-1]["DestinationCidrBlock"] = "10.0.0.0/8"
    assert data_of(document, "explain", "10.200.0.7")["verdict"] == "reachable"


def test_the_route_to_an_endpoint_at_a_transit_gateway_is_not_that_of_a_site():
    assert data_of(scenario("transit-client-vpn"), "explain", "10.200.0.7")["verdict"] == "reachable"


def test_a_site_with_the_range_of_an_endpoint_is_a_source_of_its_own():
    assert data_of(beside_a_site("transit-vpn", SITE), "exposure", "eni-app", "sg-v")["verdict"] == "exposed"


def test_a_wider_range_includes_the_users_at_a_transit_gateway():
    document = scenario("transit-client-vpn") | {"client": {"kind": "cidr", "addr": "10.200.0.0/21"}}
    routes(document)[-1] = transit_route("10.0.0.0/8", row(document, "TransitGatewayAttachments", "att-x"))
    assert FindingCode.TGW_ROUTE_WRONG_ATTACHMENT in deciding(ask(document))


def test_the_range_of_a_site_does_not_register_the_users_of_an_endpoint():
    assert data_of(beside_a_site(), "exposure", "eni-app", SITE)["verdict"] == "exposed"
