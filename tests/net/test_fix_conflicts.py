"""A fix that would take another network's route, denial or inspection is withheld, with the reason."""

import pytest
from support.net import organization
from support.net.connectivity import ask, row, scenario
from support.net.network_cases import SITE, filtered
from support.net.network_rows import (
    ANYWHERE,
    acl,
    entry,
    route,
    subnet,
    table,
    transit_route,
)
from support.net.network_world import collected
from support.net.other_networks import add_vpc
from support.net.printed_commands import fixes, run_fixes
from support.net.transit_rows import routes


def objection(document):
    """Why the first cause has no fix."""
    cause = ask(collected(document).document).primary
    assert cause.only_shows_details
    return cause.sentence.partition("No fix is offered: ")[2]


@pytest.mark.parametrize("name", ["peering", "transit"])
def test_a_vpc_with_the_same_range_keeps_its_route(name):
    assert objection(add_vpc(scenario(name), "10.1")).startswith("vpc-n also uses 10.1.11.5/32")


def test_a_site_keeps_its_own_range_at_a_transit_gateway():
    document = scenario("transit-summary-to-a-site")
    assert "create-transit-gateway-route" in ask(document).primary.fix
    routes(document)[1]["DestinationCidrBlock"] = "10.1.0.0/16"
    assert objection(document).startswith("vpn-1 also uses")


def test_a_site_keeps_its_own_range_at_a_virtual_private_gateway():
    document = scenario("peering-summary-to-a-site")
    assert "create-route" in ask(document).primary.fix
    row(document, "RouteTables", "rtb-h")["Routes"][-1]["DestinationCidrBlock"] = "10.1.0.0/16"
    assert "the network there would lose it" in objection(document)


def test_a_dead_default_route_is_not_moved_to_a_peering():
    document = scenario("peering")
    row(document, "RouteTables", "rtb-c")["Routes"][-1] = route(ANYWHERE, "pcx-gone", "blackhole")
    (command,) = run_fixes(document)
    assert "create-route --route-table-id rtb-c --destination-cidr-block 10.0.0.0/16 " in command


def test_a_live_default_route_is_not_moved_to_a_site():
    document = scenario("transit-vpn") | {"client": {"kind": "cidr", "addr": ANYWHERE}}
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route(ANYWHERE, "igw-1")
    assert not any("replace-route" in fix for fix in fixes(document))


def test_a_dead_firewall_is_not_bypassed():
    document = scenario("peering")
    row(document, "RouteTables", "rtb-c")["Routes"][-1] = route(ANYWHERE, "eni-gone", "blackhole")
    assert "would bypass eni-gone" in objection(document)


def test_an_inspection_vpc_is_not_bypassed():
    document = organization.inspection_vpc().document
    routes(document).append(transit_route("10.0.0.0/16", None))
    assert "would bypass the inspection in vpc-fw" in objection(document)


def test_a_spoke_is_associated_with_the_table_of_the_other_spokes():
    document = organization.inspection_vpc().document
    row(document, "TransitGatewayAttachments", "att-c")["Association"] = None
    document["snapshot"]["TransitGatewayAttachments"].reverse()
    assert "--transit-gateway-route-table-id tgw-rtb-1 " in ask(document).primary.fix


def test_no_table_is_chosen_among_several_segments():
    document = add_vpc(scenario("transit-association"))
    row(document, "TransitGatewayAttachments", "att-n")["Association"]["TransitGatewayRouteTableId"] = "tgw-rtb-2"
    assert ask(document).primary.only_shows_details


def test_the_firewall_is_not_associated_with_the_table_that_leads_back_to_it():
    document = organization.inspection_vpc().document
    row(document, "TransitGatewayAttachments", "att-fw")["Association"] = None
    assert "would not repair this" in objection(document)


def test_a_denial_of_part_of_a_range_stays():
    document = scenario("vpn") | {"client": {"kind": "cidr", "addr": SITE}}
    row(document, "NetworkAcls", "acl-h")["Entries"].append(entry(50, "deny", "192.168.7.0/24"))
    assert "rule 50, which denies only 192.168.7.0/24" in objection(document)


def test_a_blackhole_route_for_part_of_a_range_stays():
    document = scenario("transit-vpn") | {"client": {"kind": "cidr", "addr": SITE}}
    routes(document).append(transit_route("192.168.7.0/24", None))
    assert "would lift the blackhole route" in objection(document)


@pytest.mark.parametrize(
    ("number", "ports"), [(10, {"From=1024,To=65535"}), (90, {"From=1024,To=3388", "From=3390,To=65535"})]
)
def test_a_denied_service_stays_denied(number, ports):
    document = filtered(entry(number, "deny", ANYWHERE, (3389, 3389)), entry(80, "deny", ANYWHERE))
    assert {word for command in run_fixes(document) for word in command.split() if "From=" in word} == ports
    assert ask(document).verdict == "reachable"


def test_allowed_prefixes_of_two_transit_gateways_stay_apart():
    document = scenario("transit-dx")
    other = {
        "associationId": "assoc-2",
        "associatedGateway": {"id": "tgw-2"},
        "allowedPrefixesToDirectConnectGateway": [{"cidr": "10.0.3.0/25"}],
    }
    document["snapshot"]["DxAssociations"].append(row(document, "DxAssociations", "assoc-1") | other)
    assert "already announces 10.0.3.0/25 for tgw-2" in objection(document)


@pytest.mark.sample(law=7)
def test_a_new_attachment_subnet_must_not_block_a_path_that_works():
    document = scenario("transit-vpn")
    row(document, "TransitGatewayVpcAttachments", "att-h")["SubnetIds"].pop()
    row(document, "NetworkAcls", "acl-h")["Associations"].remove({"SubnetId": "sn-h3"})
    only_the_site = [entry(100, "allow", ANYWHERE), entry(100, "allow", SITE, out=True)]
    document["snapshot"]["NetworkAcls"].append(acl("acl-h3", "vpc-h", ["sn-h3"], only_the_site))
    assert "would harm the path" in objection(document | {"hsm": document["hsms"][2]})


@pytest.mark.parametrize(
    ("client", "blackhole", "is_withheld"),
    [
        ({"kind": "group", "id": "sg-c"}, "10.1.11.0/28", True),
        ({"kind": "group", "id": "sg-c"}, "10.1.11.0/24", False),
        ({"kind": "eni", "id": "eni-c"}, "10.1.11.0/28", False),
        ({"kind": "cidr", "addr": "10.1.11.0/28"}, "10.1.11.0/28", False),
    ],
)
def test_a_blackhole_route_for_part_of_a_subnet_is_not_lifted_for_others(client, blackhole, is_withheld):
    document = scenario("transit") | {"client": client}
    routes(document).append(transit_route(blackhole, None))
    assert ask(document).primary.only_shows_details is is_withheld


@pytest.mark.parametrize("inspected", [[], ["10.44.0.0/16"]])
def test_a_lost_route_to_an_inspection_vpc_is_not_replaced_by_a_direct_one(inspected):
    document = organization.inspection_vpc().document
    routes(document)[:] = [routes(document)[0] | {"DestinationCidrBlock": cidr} for cidr in inspected]
    assert "would bypass the inspection in vpc-fw" in objection(document)


def test_a_table_with_direct_routes_gets_another_beside_an_inspection_vpc():
    document = organization.inspection_vpc().document
    routes(document)[:] = document["snapshot"]["TgwRoutes"]["tgw-rtb-fw"][:1]
    assert "enable-transit-gateway-route-table-propagation" in ask(document).primary.fix


def test_the_table_of_the_inspection_vpc_gets_direct_routes():
    document = organization.inspection_vpc().document
    document["snapshot"]["TgwRoutes"]["tgw-rtb-fw"].clear()
    assert "create-transit-gateway-route" in ask(document).primary.fix


def with_inspected_requests():
    document = scenario("transit")
    snapshot = document["snapshot"]
    own_vpc = row(document, "Vpcs", "vpc-h")
    to_client = row(document, "RouteTables", "rtb-h")["Routes"].pop()
    snapshot["Subnets"].append(subnet("sn-fw", "vpc-h", "10.0.50.0/28"))
    snapshot["NetworkAcls"].append(acl("acl-fw", "vpc-h", ["sn-fw"]))
    snapshot["VpcEndpoints"] = [{"VpcEndpointId": "vpce-1", "VpcId": "vpc-h", "SubnetIds": ["sn-fw"]}]
    del row(document, "RouteTables", "rtb-h")["Associations"][-3:]
    snapshot["RouteTables"] += [
        table("rtb-in", own_vpc, ["sn-ht1", "sn-ht2", "sn-ht3"], route("10.0.1.0/24", "vpce-1"), main=False),
        table("rtb-fw", own_vpc, ["sn-fw"], to_client, main=False),
    ]
    return document


def test_replies_are_not_routed_around_the_firewall_that_requests_pass():
    assert "would bypass vpce-1" in objection(with_inspected_requests())


def test_a_fix_that_chooses_no_route_is_not_blamed_for_a_bypass():
    document = with_inspected_requests()
    row(document, "RouteTables", "rtb-h")["Routes"].append(route("10.1.0.0/16", "tgw-1"))
    for section in ("TransitGatewayAttachments", "TransitGatewayVpcAttachments"):
        row(document, section, "att-c")["State"] = "pendingAcceptance"
    assert "accept-transit-gateway-vpc-attachment" in ask(document).primary.fix


@pytest.mark.parametrize(("blackhole", "is_withheld"), [("172.16.0.0/12", True), ("172.20.0.0/16", False)])
def test_propagation_does_not_override_the_blackhole_route_of_another_range(blackhole, is_withheld):
    document = scenario("transit-vpn")
    snapshot = document["snapshot"]
    to_site = routes(document).pop()
    snapshot["TgwPropagations"]["tgw-rtb-1"].remove("att-x")
    snapshot["TgwRoutes"]["tgw-rtb-2"] = [to_site, to_site | {"DestinationCidrBlock": "172.20.0.0/16"}]
    routes(document).append(transit_route(blackhole, None))
    assert ask(document).primary.only_shows_details is is_withheld


def test_a_lost_route_to_an_inspection_vpc_that_is_the_destination_is_restored():
    document = scenario("transit")
    row(document, "TransitGatewayVpcAttachments", "att-h")["Options"]["ApplianceModeSupport"] = "enable"
    row(document, "TransitGatewayAttachments", "att-c")["Association"]["TransitGatewayRouteTableId"] = "tgw-rtb-2"
    document["snapshot"]["TgwRoutes"]["tgw-rtb-2"] = []
    assert "enable-transit-gateway-route-table-propagation" in ask(document).primary.fix
