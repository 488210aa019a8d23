"""Which links are a client's: summary routes, the setting `links`, and the fixes that depend on them."""

import pytest
from support.command_run import hsmctl
from support.net import organization
from support.net.connectivity import ask, finding, row, scenario
from support.net.inspected_networks import add_nat_instance
from support.net.net_cli import data_of, net, world_of
from support.net.network_cases import SITE
from support.net.network_rows import attachment, route, transit_route, vpn
from support.net.other_networks import SUMMARY, USERS, add_client_vpn, add_summary, add_vpc, admit
from support.net.transit_rows import routes
from support.world import ACCOUNT

from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.rules.aws_query import NetworkFailure, NetworkKind
from hsmctl.net.rules.finding import FindingCode
from hsmctl.net.rules.missing_data import ACTIONS

BRANCH = "10.50.0.0/16"
DOWN = {"Status": "DOWN", "AcceptedRouteCount": 0}
BOTH_VERBS = pytest.mark.parametrize("verb", ["explain", "links"])


def run(document, verb, source=SITE, links=()):
    clients = (ClientEntry(name="dc", source=source, links=links),)
    context = Context(name="prod", account_id=ACCOUNT, region="us-east-1", clients=clients)
    return hsmctl(world_of(document), "net", verb, context=context)


def add_vpn(document, tunnels=(), *, table="tgw-rtb-1", announces="", static=False):
    """`vpn-2`, which uses this route table and propagates to it."""
    snapshot = document["snapshot"]
    attached = attachment("att-2", "vpn", "vpn-2")
    attached["Association"]["TransitGatewayRouteTableId"] = table
    connection = vpn("TransitGatewayId", "tgw-1") | {"VpnConnectionId": "vpn-2"}
    connection["Options"]["StaticRoutesOnly"] = static
    for tunnel in connection["VgwTelemetry"]:
        tunnel.update(tunnels)
    snapshot["TransitGatewayAttachments"].append(attached)
    snapshot["VpnConnections"].append(connection)
    snapshot["TgwPropagations"].setdefault(table, []).append("att-2")
    snapshot["TgwRoutes"].setdefault(table, []).extend([transit_route(announces, attached)] if announces else [])
    return document


def hub_with_unattached_vpc(*more_sections):
    document = hub()
    other = add_vpc(scenario("same-vpc"), "10.50")["snapshot"]
    other["RouteTables"][-1]["Routes"].pop()
    for section in ("Vpcs", "Subnets", "RouteTables", "NetworkAcls", *more_sections):
        document["snapshot"][section].append(other[section][-1])
    return document


def hub():
    return admit(add_summary(scenario("transit")), SUMMARY)


@BOTH_VERBS
@pytest.mark.parametrize("tunnels", [DOWN, {"AcceptedRouteCount": 0}], ids=["down", "announces nothing"])
def test_a_silent_vpn_is_a_backup_until_the_printed_setting_says_otherwise(verb, tunnels):
    document = add_vpn(scenario("transit-vpn"), tunnels)
    doubtful = run(document, verb)
    assert doubtful.code == 6
    assert "hsmctl config set clients.dc.links vpn-1" in doubtful.err
    assert run(document, verb, links=("vpn-1",)).code == 0
    named = run(document, verb, links=("vpn-1", "vpn-2"))
    assert named.code == 6
    assert not named.err


@BOTH_VERBS
def test_the_setting_also_holds_at_a_virtual_private_gateway(verb):
    document = scenario("vpn")
    other = row(scenario("vpn-without-tunnels"), "VpnConnections", "vpn-1") | {"VpnConnectionId": "vpn-2"}
    document["snapshot"]["VpnConnections"].append(other)
    assert run(document, verb).code == 6
    assert run(document, verb, links=("vpn-1",)).code == 0
    assert run(document, verb, "192.168.50.0/24", ("vpn-2",)).code == 1
    assert run(document, verb, links=("vpn-2",)).code == 6


@BOTH_VERBS
def test_the_static_route_of_a_dead_vpn_is_not_taken_for_another_links(verb):
    document = scenario("vpn")
    dead = row(scenario("vpn-without-tunnels"), "VpnConnections", "vpn-1") | {"VpnConnectionId": "vpn-2"}
    dead["Options"]["StaticRoutesOnly"] = True
    dead["Routes"] = [{"DestinationCidrBlock": "192.168.50.0/24", "State": "available"}]
    document["snapshot"]["VpnConnections"].append(dead)
    row(document, "RouteTables", "rtb-h")["Routes"].append(route("192.168.50.0/24", "vgw-1", propagated=True))
    assert run(document, verb, "192.168.50.0/24", ("vpn-2",)).code == 1


@BOTH_VERBS
@pytest.mark.parametrize(("named", "code"), [({"tunnels": DOWN}, 6), ({"static": True}, 1)])
def test_an_unnamed_link_with_the_exact_route_counts_in_an_outage(verb, named, code):
    assert run(add_vpn(scenario("transit-vpn"), **named), verb, links=("vpn-2",)).code == code


@BOTH_VERBS
@pytest.mark.parametrize(("tunnels", "code"), [(DOWN, 6), ({}, 0)])
def test_a_transit_gateway_may_have_the_backup_of_a_virtual_private_gateway(verb, tunnels, code):
    document = scenario("vpn")
    transit = scenario("transit")["snapshot"]
    document["snapshot"] |= {name: rows for name, rows in transit.items() if name.startswith(("Transit", "Tgw"))}
    add_vpn(document, tunnels)
    assert run(document, verb, links=("vpn-1", "vpn-2")).code == code
    assert run(document, verb, links=("vpn-1",)).code == 0


def test_an_outdated_setting_hides_no_backup():
    ran = run(add_vpn(scenario("transit-vpn"), DOWN), "explain", links=("vpn-1", "vpn-old"))
    assert ran.code == 6
    assert "LINK_NOT_FOUND" in ran.out


@BOTH_VERBS
def test_an_outdated_setting_is_reported_with_the_command_that_corrects_it(verb):
    assert "config set clients.dc.links" in run(hub(), verb, BRANCH, ("vpn-old",)).err


@BOTH_VERBS
@pytest.mark.parametrize(("tunnels", "static", "code"), [({}, False, 6), (DOWN, True, 6), ({}, True, 0)])
def test_a_named_backup_counts_although_no_route_leads_to_it(verb, tunnels, static, code):
    document = add_vpn(scenario("transit-vpn"), tunnels, static=static)
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"].remove("att-2")
    assert run(document, verb, links=("vpn-1", "vpn-2")).code == code
    assert run(document, verb, links=("vpn-1",)).code == 0


@BOTH_VERBS
@pytest.mark.parametrize(("source", "code"), [(SITE, 0), ("192.168.0.0/17", 6)])
def test_two_sites_in_one_range_are_not_each_others_backups(verb, source, code):
    document = add_vpn(scenario("transit-vpn"), announces="192.168.128.0/17")
    routes(document)[1]["DestinationCidrBlock"] = "192.168.0.0/17"
    assert run(document, verb, source, ("vpn-1", "vpn-2")).code == code


def test_a_range_that_includes_the_hsms_gives_its_links_to_no_part_of_it(tmp_path):
    document = add_client_vpn(hub())
    document["snapshot"]["ClientVpnAuthorizationRules"]["cvpn-1"].clear()
    clients = (ClientEntry(name="company", source=SUMMARY, links=("vpn-dc",)),)
    assert net(world_of(document), tmp_path, "explain", "--client", USERS, clients=clients).code == 1


@pytest.mark.parametrize("branch", [{"static": True}, {"table": "tgw-rtb-2", "announces": BRANCH}])
def test_a_named_link_gets_its_range_out_of_a_summary(branch):
    assert "--transit-gateway-attachment-id att-2" in run(add_vpn(hub(), **branch), "explain", BRANCH, ("vpn-2",)).out


def test_a_named_backup_of_direct_connect_gets_its_propagation():
    document = add_vpn(scenario("transit-dx"))
    row(document, "DxAssociations", "assoc-1")["allowedPrefixesToDirectConnectGateway"] = [{"cidr": "10.0.0.0/16"}]
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"].remove("att-2")
    assert "--transit-gateway-attachment-id att-2" in run(document, "explain", links=("dxvif-1", "vpn-2")).out


def test_a_named_link_takes_no_range_that_another_site_announces_exactly():
    ran = run(add_vpn(scenario("transit-vpn"), static=True), "explain", links=("vpn-2",))
    assert "ec2 create-" not in ran.out


def test_a_link_that_does_not_propagate_is_named_as_the_likely_cause():
    document = add_vpn(scenario("transit-vpn"), static=True)
    routes(document).pop()
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"] = ["att-h"]
    assert "behind vpn-1, whose routes are not propagated" in " ".join(run(document, "explain").out.split())


@BOTH_VERBS
def test_a_new_preferred_link_beside_the_named_one_is_no_fault(verb):
    assert run(add_vpn(scenario("transit-vpn")), verb, links=("vpn-2",)).code == 0


@BOTH_VERBS
def test_a_summary_does_not_replace_the_named_link(verb):
    assert run(add_vpn(hub(), DOWN), verb, BRANCH, ("vpn-2",)).code == 1


@BOTH_VERBS
@pytest.mark.parametrize(
    ("source", "links", "code"),
    [
        (BRANCH, (), 3),
        ("10.50.1.5", (), 3),
        (BRANCH, ("vpn-2",), 1),
        (BRANCH, ("vpn-dc",), 0),
        ("10.60.0.0/16", (), 0),
        ("10.48.0.0/12", (), 0),
    ],
)
def test_a_summary_proves_nothing_for_a_branch_in_another_segment(verb, source, links, code):
    ran = run(add_vpn(hub(), table="tgw-rtb-2", announces=BRANCH), verb, source, links)
    assert ran.code == code
    assert ("config set clients.dc.links" in ran.err) == (code == 3)


@pytest.mark.parametrize(
    ("source", "links", "code"),
    [
        ("10.50.11.0/24", (), 1),
        ("10.50.99.0/24", (), 0),
        (BRANCH, (), 1),
        (BRANCH, ("vpn-dc",), 0),
        ("10.48.0.0/12", (), 0),
    ],
)
def test_a_summary_proves_nothing_for_an_unattached_vpc(source, links, code):
    ran = run(hub_with_unattached_vpc(), "explain", source, links)
    assert ran.code == code
    assert ("config set clients.dc.links" in ran.err) == (code == 1)


@pytest.mark.parametrize(("source", "code"), [("10.50.11.0/25", 1), ("10.50.11.128/25", 0)])
def test_a_default_vpc_takes_only_a_range_that_it_uses(source, code):
    document = hub_with_unattached_vpc("NetworkInterfaces", "SecurityGroups")
    row(document, "Vpcs", "vpc-n")["IsDefault"] = True
    assert run(document, "explain", source).code == code


def explain_without_route(set_up, accounts):
    del routes(set_up.document)[1]
    set_up.snapshot["TgwPropagations"]["tgw-rtb-1"].remove("att-c")
    admit(add_summary(set_up.document), SUMMARY)
    return hsmctl(set_up.world(), "net", "explain", context=set_up.context(accounts))


@pytest.mark.parametrize("client", ["10.1.11.5", "10.1.11.0/24"])
@pytest.mark.parametrize(
    "make", [organization.foreign_spoke, organization.shared_gateway, organization.peered_gateways]
)
def test_a_vpc_of_another_account_is_found_behind_a_summary(make, client):
    set_up = make()
    set_up.client = client
    assert explain_without_route(set_up, organization.EVERYWHERE).code == 1


def test_another_route_table_shows_a_spoke_whose_account_cannot_be_read():
    set_up = organization.foreign_spoke()
    add_vpn(set_up.document, table="tgw-rtb-2")
    set_up.snapshot["TgwRoutes"]["tgw-rtb-2"].append(routes(set_up.document)[1])
    assert explain_without_route(set_up, {}).code == 1


@pytest.mark.parametrize("accounts", [{}, organization.EVERYWHERE])
@pytest.mark.parametrize("make", [organization.foreign_spoke, organization.peered_gateways])
def test_a_place_that_cannot_be_searched_only_warns(make, accounts):
    set_up = make()
    set_up.client = BRANCH
    set_up.refusing = {(organization.NETWORK, None), (organization.SPOKE, None)}
    ran = explain_without_route(set_up, accounts)
    assert ran.code == 0
    assert "config set clients.app.links vpn-dc" in ran.err


@pytest.mark.parametrize("other", [{}, {"static": True}, {"table": "tgw-rtb-2"}], ids=["backup", "static", "partner"])
def test_a_range_that_is_not_announced_gets_no_route(other):
    document = add_vpn(scenario("transit-vpn"), **other)
    routes(document)[1]["DestinationCidrBlock"] = "192.168.0.0/17"
    printed = " ".join(run(document, "explain", "192.168.200.0/24").out.split())
    assert "does not announce" in printed
    assert "ec2 create-" not in printed
    assert "ec2 enable-" not in printed
    assert run(document, "links", "192.168.200.0/24").code == 1


def test_a_static_vpn_gets_its_route_once_it_is_named():
    document = add_vpn(scenario("transit-vpn"), static=True)
    routes(document)[1]["DestinationCidrBlock"] = "192.168.0.0/17"
    assert "config set clients.dc.links" in run(document, "explain", "192.168.200.0/24").err
    printed = run(document, "explain", "192.168.200.0/24", ("vpn-2",)).out
    assert "192.168.200.0/24 --transit-gateway-attachment-id att-2" in printed


def test_direct_connect_that_does_not_propagate_fails_and_an_isolated_partner_is_not_its_backup():
    document = add_vpn(scenario("transit-dx"), table="tgw-rtb-2", static=True)
    row(document, "DxAssociations", "assoc-1")["allowedPrefixesToDirectConnectGateway"] = [{"cidr": "10.0.0.0/16"}]
    routes(document).pop()
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"].pop()
    answer = data_of(document, "links", SITE)
    assert answer["verdict"] == "blocked"
    assert [link["id"] for link in answer["links"]] == ["dxvif-1"]


def test_a_peering_without_a_route_does_not_pass():
    ran = run(scenario("peering-without-a-route"), "links", "eni-c")
    assert ran.code == 1
    assert "up, no route" in ran.out


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_deleted_peering_has_the_fix_of_explain(is_listed):
    document = scenario("peering-not-accepted")
    row(document, "VpcPeeringConnections", "pcx-1")["Status"]["Code"] = "deleted"
    if not is_listed:
        document["snapshot"]["VpcPeeringConnections"].clear()
    ran = run(document, "links", "eni-c")
    assert ran.code == 1
    assert "next: aws ec2 create-vpc-peering-connection" in ran.out


@pytest.mark.parametrize("is_split", [True, False])
def test_a_new_route_of_a_split_tunnel_is_said_to_reset_sessions(is_split):
    document = scenario("client-vpn-route-for-one-subnet")
    row(document, "ClientVpnEndpoints", "cvpn-1")["SplitTunnel"] = is_split
    assert ("resets the sessions" in finding(ask(document), FindingCode.CVPN_NO_ROUTE).sentence) == is_split


TWO_CLIENTS = (ClientEntry(name="app", source="eni-c"), ClientEntry(name="other", source="eni-n"))


@pytest.mark.parametrize("options", [(), ("--hsm", "hsm-3")])
@pytest.mark.parametrize(("clients", "is_offered"), [(TWO_CLIENTS, False), (TWO_CLIENTS[:1], True)])
def test_a_fix_is_tried_on_clients_and_hsms_that_were_not_asked_about(tmp_path, clients, is_offered, options):
    """In the HSM's subnet, the attachment would send the other client's requests into a black hole."""
    document = add_vpc(scenario("transit-zone"))
    row(document, "Subnets", "sn-n")["AvailabilityZoneId"] = row(document, "Subnets", "sn-h3")["AvailabilityZoneId"]
    shared = row(document, "RouteTables", "rtb-h")
    own_routes = [*shared["Routes"], route("10.0.1.0/24", "eni-gone", "blackhole")]
    own = shared | {"RouteTableId": "rtb-3", "Associations": [shared["Associations"].pop(3)], "Routes": own_routes}
    document["snapshot"]["RouteTables"].append(own)
    ran = net(world_of(document), tmp_path, "explain", "--client", "app", *options, clients=clients)
    assert ("--add-subnet-ids" in ran.out) == is_offered


def test_the_other_clients_are_not_read_without_a_fix_to_try(tmp_path):
    world = world_of(add_vpc(scenario("transit")))
    net(world, tmp_path, "explain", "--client", "app", clients=TWO_CLIENTS)
    assert not any("eni-n" in query.values for query in world.network.queries)


@pytest.mark.parametrize(("kind", "denied"), [(NetworkKind.INTERFACES, True), (NetworkKind.INSTANCES, False)])
def test_no_route_is_changed_if_the_other_clients_cannot_be_read(tmp_path, kind, denied):
    world = world_of(scenario("transit-zone"))
    read = world.network.read
    failure = NetworkFailure(action="ec2:Describe", why="failed", denied=denied)
    world.network.read = lambda query: failure if query.kind is kind and "i-n" in query.values else read(query)
    ran = net(world, tmp_path, "explain", "--client", "eni-c", clients=(ClientEntry(name="other", source="i-n"),))
    assert ran.code == 1
    assert "--add-subnet-ids" not in ran.out


def behind_nat_instance(*, is_listed=False):
    """A transit gateway's VPN is deleted with its routes, so that the replies fall to a NAT instance."""
    document = add_nat_instance(scenario("transit-vpn"), "vpc-h", "10.0.30.0/28", "rtb-h")
    snapshot = document["snapshot"]
    table = row(document, "RouteTables", "rtb-h")
    table["Routes"] = [entry for entry in table["Routes"] if "TransitGatewayId" not in entry]
    routes(document).pop()
    snapshot["TransitGatewayAttachments"].remove(row(document, "TransitGatewayAttachments", "vpn-1"))
    row(document, "VpnConnections", "vpn-1")["State"] = "deleted"
    if not is_listed:
        snapshot["VpnConnections"].clear()
    return document


def path_severities(world, links=("vpn-1",)):
    clients = (ClientEntry(name="dc", source=SITE, links=links),)
    context = Context(name="prod", account_id=ACCOUNT, region="us-east-1", clients=clients)
    (cluster,) = hsmctl(world, "status", "-o", "json", context=context).document["data"]["clusters"]
    return [found["severity"] for found in cluster["findings"] if found["topic"] == "reach"]


@pytest.mark.parametrize(("link", "is_listed"), [("vpn-1", True), ("vpn-1", False), ("dxvif-1", False)])
def test_a_named_link_that_is_gone_is_one_problem_behind_an_appliance(link, is_listed):
    document = behind_nat_instance(is_listed=is_listed)
    assert path_severities(world_of(document), ()) == ["ok"]
    assert path_severities(world_of(document), (link,)) == ["warning"]
    assert run(document, "links", links=(link,)).code == 1


@pytest.mark.parametrize("kind", [NetworkKind.VPNS, NetworkKind.TRANSIT_GATEWAYS])
def test_a_named_link_that_cannot_be_read_is_not_called_gone(kind):
    world = world_of(behind_nat_instance())
    read = world.network.read
    failure = NetworkFailure(action=ACTIONS[kind], why="not authorized", denied=True)
    world.network.read = lambda query: failure if query.kind is kind else read(query)
    assert "warning" not in path_severities(world)


def in_other_account(document):
    row(document, "TransitGateways", "tgw-1")["OwnerId"] = "444455556666"


def still_attached(document):
    document["snapshot"]["TransitGatewayAttachments"].append(attachment("att-2", "vpn", "vpn-1"))


def behind_unread_peer(document):
    document["snapshot"]["TransitGatewayAttachments"].append(attachment("att-2", "peering", "tgw-far"))


def behind_cloud_wan(document):
    to_core = {"DestinationCidrBlock": "172.16.0.0/12", "CoreNetworkArn": "arn:core-network-1", "State": "active"}
    row(document, "RouteTables", "rtb-h")["Routes"].append(to_core)


@pytest.mark.parametrize("hide", [in_other_account, still_attached, behind_unread_peer, behind_cloud_wan])
def test_a_named_link_that_may_be_out_of_sight_is_not_called_gone(hide):
    document = behind_nat_instance()
    hide(document)
    assert "no longer has" not in run(document, "explain", links=("vpn-1",)).err


def test_the_printed_setting_ends_the_problem_of_a_replaced_link():
    document = scenario("transit-vpn")
    ran = run(document, "links", links=("vpn-old",))
    assert ran.code == 6
    assert "config set clients.dc.links vpn-1" in ran.err
    assert path_severities(world_of(document), ("vpn-1",)) == ["ok"]
