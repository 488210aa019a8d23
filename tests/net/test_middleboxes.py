"""The path goes on behind NAT gateways and firewall endpoints, with the address that the HSM then sees."""

import pytest
from support.net.connectivity import Document, ask, codes, deciding, finding, row, scenario
from support.net.inspected_networks import (
    add_arm,
    add_subnet,
    admit_only,
    appliance_at_client,
    appliance_before_site,
    appliance_with_tunnel,
    appliance_with_two_arms,
    behind_nat,
    firewall_before_vpn,
    inspected,
    lose_tunnels,
    peering_beside_nat_instances,
    sd_wan,
    tunnel_between_vpcs,
    vpn_beside_nat_instance,
    with_appliance,
)
from support.net.network_cases import SITE
from support.net.network_rows import (
    ANYWHERE,
    entry,
    route,
)
from support.net.network_world import collected
from support.net.other_networks import add_partner
from support.net.printed_commands import run_command, run_fixes

from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import FindingCode, PairResult


def as_collected(document: Document, hsm: int = 0) -> PairResult:
    return explain(load(collected(document).document)).pairs[hsm]


@pytest.mark.parametrize("kind", ["private", "public"])
def test_the_hsm_sees_and_answers_the_address_of_the_nat_gateway(kind: str) -> None:
    pair = as_collected(behind_nat(kind))
    assert (pair.verdict, codes(pair)) == ("reachable", {FindingCode.NAT_REWRITES_SOURCE})
    assert "10.1.9.9" in pair.findings[0].sentence
    assert [hop.id for hop in pair.reply.hops[-6:]] == ["acl-nat", "nat-1", "acl-nat", "rtb-nat", "acl-c", "eni-c"]


def test_a_fix_for_the_nat_gateways_address_says_that_it_is_shared() -> None:
    document = behind_nat()
    admit_only(document, "10.1.11.0/24")
    problem = finding(ask(document), FindingCode.SG_INGRESS_NO_MATCH)
    assert "CidrIp=10.1.9.9/32" in problem.fix
    assert problem.sentence.endswith("The fix also admits every other host that sends through nat-1.")


def test_replies_to_a_nat_gateway_use_all_unprivileged_ports() -> None:
    document = behind_nat() | {"platform": "linux"}
    row(document, "NetworkAcls", "acl-c")["Entries"].append(entry(10, "deny", ANYWHERE, (1024, 2000)))
    assert ask(document).verdict == "reachable"
    row(document, "NetworkAcls", "acl-h")["Entries"].append(entry(10, "deny", ANYWHERE, (1024, 2000), out=True))
    assert deciding(ask(document)) == {FindingCode.NACL_EPHEMERAL_PARTIAL}


def test_one_refused_address_of_a_nat_gateway_degrades_the_path() -> None:
    document = behind_nat(addresses=("10.1.9.9", "10.1.9.10"))
    admit_only(document, "10.1.9.9/32")
    pair = ask(document)
    assert pair.verdict == "degraded"
    assert "blocked" not in [hop.verdict for hop in pair.forward.hops]
    run_fixes(document)
    assert ask(document).verdict == "reachable"


@pytest.mark.parametrize(("kind", "table_id"), [("public", "rtb-c"), ("private", "rtb-nat")])
def test_a_missing_route_bypasses_only_a_public_nat_gateway(kind: str, table_id: str) -> None:
    document = behind_nat(kind)
    row(document, "RouteTables", "rtb-nat")["Routes"][-1] = route(ANYWHERE, "igw-1")
    fix = finding(as_collected(document), FindingCode.RT_TARGET_UNSUITABLE).fix
    assert f"--route-table-id {table_id} --destination-cidr-block 10.0.0.0/16 --vpc-peering-connection-id pcx-1" in fix


def test_a_public_nat_gateway_is_not_blamed_for_the_clients_own_group() -> None:
    document = behind_nat("public")
    row(document, "SecurityGroups", "sg-c")["IpPermissionsEgress"] = []
    assert deciding(ask(document)) == {FindingCode.SG_EGRESS_NO_MATCH}


def test_nothing_is_blocked_behind_a_nat_gateway_that_was_not_read() -> None:
    document = behind_nat()
    document["snapshot"]["NatGateways"] = None
    assert deciding(ask(document)) == {FindingCode.PERMISSION_GAP}


def behind_regional_nat(target: str) -> Document:
    document = behind_nat("public", addresses=())
    gateway = document["snapshot"]["NatGateways"][0]
    del gateway["SubnetId"]
    gateway.update(AvailabilityMode="regional", RouteTableId="rtb-nat")
    row(document, "RouteTables", "rtb-nat").update(Associations=[], Routes=[route(ANYWHERE, target)])
    return document


def test_a_regional_nat_gateway_that_leads_to_the_internet_is_bypassed() -> None:
    document = behind_regional_nat("igw-1")
    assert "--route-table-id rtb-c " in finding(as_collected(document), FindingCode.RT_TARGET_UNSUITABLE).fix
    run_fixes(document)
    assert ask(document).verdict == "reachable"


def test_the_address_behind_a_regional_nat_gateway_is_unknown() -> None:
    pair = as_collected(behind_regional_nat("tgw-1"))
    assert deciding(pair) == {FindingCode.RT_MIDDLEBOX}
    assert "on to tgw-1 (rtb-nat)" in finding(pair, FindingCode.RT_MIDDLEBOX).sentence


@pytest.mark.parametrize(
    ("gateways", "holes", "reason"),
    [
        ([], [], "the answers of ec2:DescribeNatGateways do not include it"),
        (None, [], "the snapshot has no answer of ec2:DescribeNatGateways"),
        (
            None,
            [{"kind": "Vpcs", "why": "denied"}, {"kind": "NatGateways", "why": "throttled"}],
            "throttled (ec2:DescribeNatGateways)",
        ),
    ],
)
def test_an_unread_gateway_has_its_own_reason(gateways, holes, reason) -> None:
    document = behind_nat()
    document["snapshot"].update(NatGateways=gateways, _collection={"unreadable": holes})
    assert finding(ask(document), FindingCode.PERMISSION_GAP).sentence.endswith(f"not checked. Reason: {reason}.")


def test_only_the_rules_of_a_firewall_are_unknown() -> None:
    pair = as_collected(inspected(), hsm=1)
    assert (pair.verdict, deciding(pair)) == ("unknown", {FindingCode.RT_MIDDLEBOX})
    assert "tgw-rtb-f" in [hop.id for hop in pair.forward.hops]


def test_a_missing_route_behind_the_firewall_blocks() -> None:
    document = inspected()
    del document["snapshot"]["TgwRoutes"]["tgw-rtb-f"][0]
    document["snapshot"]["TgwPropagations"]["tgw-rtb-f"] = ["att-c"]
    pair = as_collected(document)
    assert (pair.verdict, pair.primary.code) == ("blocked", FindingCode.TGW_PROPAGATION_MISSING)


def is_only_a_note(document: Document) -> bool:
    return all(finding.invisible for finding in as_collected(document).findings if finding.decides)


def test_only_the_rules_of_an_appliance_are_unknown() -> None:
    assert is_only_a_note(with_appliance("sn-f1"))


def test_a_missing_route_behind_an_appliance_is_named() -> None:
    document = with_appliance("sn-f1")
    del document["snapshot"]["TgwRoutes"]["tgw-rtb-f"][0]
    assert as_collected(document).primary.code is FindingCode.TGW_NO_ROUTE


@pytest.mark.parametrize("rules", ["IpPermissions", "IpPermissionsEgress"])
def test_the_fix_opens_the_group_of_the_appliance(rules: str) -> None:
    document = with_appliance("sn-f1")
    row(document, "SecurityGroups", "sg-fw")[rules] = []
    problem = as_collected(document).primary
    assert problem.code is FindingCode.SG_APPLIANCE_NO_MATCH
    run_command(document, problem.fix)
    assert is_only_a_note(document)


def test_the_fix_for_a_lost_route_goes_to_the_arm_that_does_not_loop() -> None:
    document = appliance_with_two_arms()
    row(document, "RouteTables", "rtb-out")["Routes"].pop()
    row(document, "RouteTables", "rtb-in")["Routes"].append(route("10.0.0.0/16", "eni-in"))
    assert "create-route --route-table-id rtb-out " in as_collected(document).primary.fix


def test_a_stopped_appliance_blocks() -> None:
    document = with_appliance("sn-f1")
    document["snapshot"]["Instances"] = [{"InstanceId": "i-fw", "State": {"Name": "stopped"}}]
    assert ask(document).primary.sentence.endswith("it is stopped.")


def test_an_appliance_that_was_not_read_is_no_note() -> None:
    document = with_appliance("sn-f1")
    document["snapshot"]["NetworkInterfaces"].pop()
    assert ask(document).visible_verdict == "unknown"


def test_an_appliance_may_have_a_tunnel_beside_the_vpn_of_another_site() -> None:
    document = appliance_with_tunnel()
    row(document, "RouteTables", "rtb-h")["PropagatingVgws"] = [{"GatewayId": "vgw-1"}]
    assert is_only_a_note(add_partner(document))


def test_requests_out_of_a_tunnel_are_followed_through_a_transit_gateway() -> None:
    document = with_appliance("sn-f1") | {"client": scenario("vpn")["client"]}
    admit_only(document, SITE)
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(SITE, "tgw-1"))
    for table_id in ("rtb-sn-f1", "rtb-sn-f2"):
        row(document, "RouteTables", table_id)["Routes"][-1] = route("10.0.0.0/16", "tgw-1")
    assert is_only_a_note(document)


def test_a_tunnel_between_appliances_in_two_vpcs_is_only_a_note() -> None:
    assert is_only_a_note(tunnel_between_vpcs())


@pytest.mark.parametrize(("make", "vpc_id"), [(appliance_with_tunnel, "vpc-h"), (tunnel_between_vpcs, "vpc-c")])
def test_the_default_route_of_another_subnet_rules_out_no_tunnel(make, vpc_id) -> None:
    document = make()
    cidr = row(document, "NetworkInterfaces", "eni-in")["PrivateIpAddress"].replace("20.6", "30.0/24")
    add_subnet(document, "other", vpc_id, cidr, route(ANYWHERE, "tgw-1"))
    assert is_only_a_note(document)


@pytest.mark.parametrize(("table_id", "cidr"), [("rtb-in", ANYWHERE), ("rtb-other", SITE)])
def test_no_tunnel_is_assumed_in_place_of_a_deleted_gateway(table_id: str, cidr: str) -> None:
    document = appliance_with_tunnel()
    add_subnet(document, "other", "vpc-h", "10.0.30.0/24", route(ANYWHERE, "igw-1"))
    row(document, "RouteTables", table_id)["Routes"][-1] = route(cidr, "tgw-1") | {"State": "blackhole"}
    assert as_collected(document).verdict == "blocked"


def test_no_tunnel_is_assumed_beside_a_peering_that_lacks_its_routes() -> None:
    document = tunnel_between_vpcs()
    document["snapshot"]["VpcPeeringConnections"] = scenario("peering")["snapshot"]["VpcPeeringConnections"]
    assert as_collected(document).verdict == "blocked"


def test_no_tunnel_is_assumed_in_place_of_a_deleted_peering() -> None:
    document = tunnel_between_vpcs()
    for table_id, cidr in (("rtb-in", "10.0.0.0/16"), ("rtb-out", "10.1.0.0/16")):
        row(document, "RouteTables", table_id)["Routes"].append(route(cidr, "pcx-1") | {"State": "blackhole"})
    assert as_collected(document).verdict == "blocked"


def use_default_route(document: Document, table_id: str) -> Document:
    """Widen a table's last route, which leads to an appliance."""
    row(document, "RouteTables", table_id)["Routes"][-1]["DestinationCidrBlock"] = ANYWHERE
    return document


def test_a_default_route_is_no_tunnel_to_another_vpc_until_it_has_its_own() -> None:
    document = use_default_route(tunnel_between_vpcs(), "rtb-c")
    assert "If eni-in has the tunnel, give 10.0.0.0/16 a route of its own" in as_collected(document).primary.sentence
    row(document, "RouteTables", "rtb-c")["Routes"].append(route("10.0.0.0/16", "eni-in"))
    assert is_only_a_note(document)


def test_a_default_route_may_be_a_tunnel_to_a_site_that_no_gateway_may_serve() -> None:
    document = use_default_route(appliance_with_tunnel(), "rtb-h")
    assert is_only_a_note(document)
    assert is_only_a_note(add_partner(document))


def test_a_default_route_is_no_tunnel_beside_a_vpn_that_is_down() -> None:
    document = add_partner(use_default_route(appliance_with_tunnel(), "rtb-h"), is_up=False, static=False)
    row(document, "RouteTables", "rtb-h")["PropagatingVgws"] = []
    pair = as_collected(document)
    assert pair.verdict == "blocked"
    assert "If eni-in has the tunnel, give 192.168.50.7/32 a route of its own" in pair.primary.sentence
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(SITE, "eni-in"))
    assert is_only_a_note(document)


def test_a_nat_instance_does_not_hide_a_vpn_that_was_destroyed_with_its_route() -> None:
    document = vpn_beside_nat_instance()
    lose_tunnels(document)
    document["snapshot"]["VpnConnections"] = []
    row(document, "RouteTables", "rtb-h")["PropagatingVgws"] = []
    assert as_collected(document).verdict == "blocked"


def test_a_nat_instance_in_another_vpc_does_not_hide_a_vpn_that_is_down() -> None:
    document = with_appliance("sn-f1") | {"client": scenario("vpn")["client"]}
    document["snapshot"] |= {name: scenario("vpn")["snapshot"][name] for name in ("VpnGateways", "VpnConnections")}
    lose_tunnels(document)
    admit_only(document, SITE)
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(ANYWHERE, "tgw-1"))
    row(document, "RouteTables", "rtb-sn-f1")["Routes"][-1:] = [route("10.0.0.0/8", "tgw-1"), route(ANYWHERE, "igw-1")]
    assert as_collected(document).verdict == "blocked"


def test_the_dead_vpn_behind_a_firewall_is_named_once() -> None:
    document = firewall_before_vpn()
    lose_tunnels(document)
    (down,) = [found for found in as_collected(document).findings if found.code is FindingCode.VPN_TUNNELS_ALL_DOWN]
    assert "If eni-in has the tunnel" in down.sentence


def test_a_firewall_does_not_hide_a_deleted_vpn_while_its_subnet_has_the_sites_route() -> None:
    document = appliance_before_site()
    lose_tunnels(document)
    document["snapshot"]["VpnConnections"] = []
    row(document, "TransitGatewayAttachments", "att-x")["State"] = "deleted"
    assert as_collected(document).verdict == "blocked"


def add_blackhole(document: Document, cidr: str) -> Document:
    dropped = {"DestinationCidrBlock": cidr, "Type": "static", "State": "blackhole"}
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"].append(dropped)
    return document


@pytest.mark.parametrize(("cidr", "is_note"), [(SITE, False), ("192.0.0.0/8", True)])
def test_a_firewall_does_not_hide_a_deleted_vpn_that_has_left_a_blackhole_route(cidr: str, is_note: bool) -> None:
    document = firewall_before_vpn()
    lose_tunnels(document)
    document["snapshot"]["VpnConnections"] = []
    row(document, "TransitGatewayAttachments", "att-x")["State"] = "deleted"
    assert is_only_a_note(add_blackhole(document, cidr)) == is_note


def test_a_blackhole_route_rules_out_no_tunnel_of_an_appliance_that_sends_nothing_there() -> None:
    document = scenario("transit") | {"client": scenario("vpn")["client"]}
    add_arm(document, "in", "vpc-h", "10.0.20.0/28", route(ANYWHERE, "igw-1"))
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(ANYWHERE, "eni-in"))
    admit_only(document, SITE)
    assert is_only_a_note(add_blackhole(document, SITE))


def test_the_alarm_of_an_sd_wan_beside_a_dead_vpn_names_the_table_that_ends_it() -> None:
    document = sd_wan()
    beside = firewall_before_vpn()
    lose_tunnels(beside)
    document["snapshot"]["VpnConnections"] = beside["snapshot"]["VpnConnections"]
    document["snapshot"]["TransitGatewayAttachments"].append(row(beside, "TransitGatewayAttachments", "att-x"))
    down = finding(as_collected(document), FindingCode.VPN_TUNNELS_ALL_DOWN)
    assert down.sentence.endswith("give 192.168.50.7/32 a route of its own to it, also in rtb-in.")
    row(document, "RouteTables", "rtb-in")["Routes"].append(route("192.168.50.7/32", "eni-in"))
    assert is_only_a_note(document)


def test_a_firewall_does_not_hide_the_way_to_a_link_that_is_not_checked() -> None:
    document = firewall_before_vpn()
    row(document, "TransitGatewayAttachments", "att-x")["ResourceType"] = "connect"
    row(document, "TransitGatewayAttachments", "att-h")["State"] = "failed"
    assert "att-h" in {name for found in as_collected(document).findings if found.blocks for name in found.evidence}


@pytest.mark.parametrize("cidr", [ANYWHERE, "192.168.0.0/16", SITE])
def test_a_route_to_a_gateway_that_leads_back_rules_out_no_tunnel(cidr: str) -> None:
    document = add_partner(sd_wan())
    row(document, "RouteTables", "rtb-in")["Routes"][-1:] = [route("10.0.0.0/16", "tgw-1"), route(cidr, "tgw-1")]
    assert is_only_a_note(document)


@pytest.mark.parametrize(("to_appliance", "to_gateway"), [(SITE, "192.0.0.0/8"), (ANYWHERE, ANYWHERE)])
def test_a_wide_route_to_the_gateway_of_other_sites_rules_out_no_tunnel(to_appliance: str, to_gateway: str) -> None:
    document = add_partner(scenario("transit") | {"client": scenario("vpn")["client"]})
    add_arm(document, "in", "vpc-h", "10.0.20.0/28", route(to_gateway, "tgw-1"))
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(to_appliance, "eni-in"))
    admit_only(document, SITE)
    assert is_only_a_note(document)


def test_the_fix_for_a_lost_route_goes_before_a_nat_instance() -> None:
    document = peering_beside_nat_instances()
    del row(document, "RouteTables", "rtb-c")["Routes"][-2]
    problem = as_collected(document).primary
    assert "create-route --route-table-id rtb-c " in problem.fix
    assert "tunnel" not in problem.sentence
    run_command(document, problem.fix)
    assert as_collected(document).verdict == "reachable"


def test_no_fix_bypasses_a_firewall_that_is_also_the_way_to_the_internet() -> None:
    document = use_default_route(appliance_at_client(), "rtb-c")
    row(document, "RouteTables", "rtb-in")["Routes"][-1] = route(ANYWHERE, "igw-1")
    assert "create-route --route-table-id rtb-in " in as_collected(document).primary.fix


def test_a_lost_return_route_between_two_appliances_is_no_loop() -> None:
    document = tunnel_between_vpcs()
    row(document, "RouteTables", "rtb-in")["Routes"].append(route("10.0.0.0/16", "eni-in"))
    row(document, "RouteTables", "rtb-h")["Routes"].pop()
    pair = as_collected(document)
    assert FindingCode.RT_LOOP not in codes(pair)
    assert finding(pair, FindingCode.RT_NO_ROUTE).evidence[0] == "rtb-h"


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_deleted_peering_is_drawn_as_blocked_beside_its_successor(is_listed: bool) -> None:
    document = scenario("peering")
    (peering,) = peerings = document["snapshot"]["VpcPeeringConnections"]
    peerings.append(peering | {"VpcPeeringConnectionId": "pcx-2"})
    peering["Status"] = {"Code": "deleted"}
    if not is_listed:
        peerings.remove(peering)
    row(document, "RouteTables", "rtb-c")["Routes"][-1]["State"] = "blackhole"
    assert [hop.verdict for hop in as_collected(document).forward.hops if hop.id == "pcx-1"] == ["blocked"]


def test_an_appliance_may_send_through_another_interface() -> None:
    document = with_appliance("sn-f1", "sn-f2")
    del row(document, "RouteTables", "rtb-sn-f1")["Routes"][-1]
    assert is_only_a_note(document)


def test_every_zone_that_appliance_mode_may_choose_is_checked() -> None:
    document = inspected()
    row(document, "NetworkAcls", "acl-sn-f2")["Entries"].append(entry(10, "deny", ANYWHERE))
    assert finding(ask(document), FindingCode.NACL_FWD_INGRESS_DENY).severity == "degraded"
    row(document, "NetworkAcls", "acl-sn-f1")["Entries"].append(entry(10, "deny", ANYWHERE))
    assert ask(document).verdict == "blocked"


def test_appliance_mode_is_named_for_an_hsm_in_another_zone() -> None:
    document = inspected("disable")
    assert FindingCode.TGW_APPLIANCE_MODE_OFF not in codes(as_collected(document, hsm=0))
    fix = finding(as_collected(document, hsm=1), FindingCode.TGW_APPLIANCE_MODE_OFF).fix
    assert "--transit-gateway-attachment-id att-f --options ApplianceModeSupport=enable" in fix
