"""Printed fixes can be run in turn, open the path, outlive an HSM, and admit nobody but the client."""

import copy
import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.net.connectivity import NAMES, Document, ask, codes, finding, row, scenario
from support.net.network_rows import (
    ANYWHERE,
    acl,
    allowed,
    attachment,
    denied,
    entry,
    group,
    interface,
    route,
    subnet,
    transit_route,
)
from support.net.network_world import collected
from support.net.printed_commands import fixes, run_fixes
from support.net.transit_rows import routes

from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import FindingCode

pytestmark = pytest.mark.extended

SITE = {"kind": "cidr", "addr": "192.168.0.0/16"}


def verdicts(document: Document) -> set[str]:
    return {pair.verdict for pair in explain(load(document)).pairs}


def close_cluster_group(document: Document) -> None:
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = []


def close_client_groups(document: Document) -> None:
    for security_group in document["snapshot"]["SecurityGroups"]:
        security_group["IpPermissionsEgress"] = []


def drop_routes(document: Document) -> None:
    for table in document["snapshot"]["RouteTables"]:
        table["Routes"] = [kept for kept in table["Routes"] if kept.get("GatewayId") == "local"]


def isolate_spokes(document: Document) -> None:
    for table in document["snapshot"]["TgwRoutes"].values():
        announced = [kept for kept in table if kept["DestinationCidrBlock"] == SITE["addr"]]
        table[:] = [transit_route("10.0.0.0/8", None), *announced]


def move_hsms(document: Document) -> None:
    for number, hsm in enumerate(document["hsms"], 1):
        hsm["EniIp"] = f"10.0.{number}.200"
        row(document, "NetworkInterfaces", hsm["EniId"])["PrivateIpAddress"] = hsm["EniIp"]
    document["hsm"] = document["hsms"][0]


ACL_FAULTS = st.tuples(
    st.integers(0, 3), st.booleans(), st.integers(20, 99), st.sampled_from([None, (2223, 2223), (1024, 65535)])
)


@settings(max_examples=60, deadline=None)
@given(
    name=st.sampled_from(["client-without-the-group", "peering", "transit", "transit-vpn"]),
    faults=st.sets(st.sampled_from([close_client_groups, drop_routes, isolate_spokes])),
    acl_faults=st.lists(ACL_FAULTS, max_size=4, unique_by=lambda fault: fault[:3]),
    ports=st.sampled_from([[2223], [2223, 2224, 2225]]),
)
def test_fixes_open_the_path_for_good_and_for_nobody_else(name, faults, acl_faults, ports) -> None:
    document = scenario(name) | {"ports": ports}
    close_cluster_group(document)
    for fault in faults:
        fault(document)
    acls = document["snapshot"]["NetworkAcls"]
    for index, outbound, number, span in acl_faults:
        acls[index % len(acls)]["Entries"].append(entry(number, "deny", ANYWHERE, span, out=outbound))
    before = copy.deepcopy(document["snapshot"])

    commands = run_fixes(document)
    if drop_routes in faults:  # what lies behind a missing route shows only now
        commands += run_fixes(document)

    assert verdicts(document) == {"reachable"}
    move_hsms(document)
    assert verdicts(document) == {"reachable"}
    client = document["client"]
    address = client.get("addr") or row(document, "NetworkInterfaces", client["id"])["PrivateIpAddress"]
    admitted = [
        re.findall(r"(?:CidrIp|GroupId)=([\w./-]+)", command) for command in commands if "group-ingress" in command
    ]
    assert admitted == [[f"{address}/32"]]
    opened = {
        cidr for command in commands if "acl-entry" in command for cidr in re.findall(r"--cidr-block (\S+)", command)
    }
    assert opened <= {f"{address}/32", "10.0.1.0/24", "10.0.2.0/24", "10.0.3.0/24"}
    for table_id, old_routes in before["TgwRoutes"].items():
        assert all(old in document["snapshot"]["TgwRoutes"][table_id] for old in old_routes)


@pytest.mark.parametrize("name", NAMES)
def test_a_fix_has_no_placeholder_and_names_its_account_and_region(name: str) -> None:
    for pair in explain(load(collected(scenario(name)).document)).pairs:
        for problem in pair.findings:
            if problem.fix.startswith("aws ") and not problem.fix.endswith(" help"):
                assert not re.search(r" [A-Z]{4,}\b", problem.fix)
                assert problem.account
                assert problem.fix.endswith(f" --region {problem.region}")


def test_a_fix_elsewhere_names_that_account_and_region() -> None:
    document = scenario("peering-without-a-route")
    document["snapshot"]["_collection"] = {"account": "111111111111"}
    row(document, "Vpcs", "vpc-c").update(OwnerId="222222222222", _region="eu-west-1")
    problem = finding(ask(document), FindingCode.RT_NO_ROUTE)
    assert (problem.account, problem.region) == ("222222222222", "eu-west-1")
    assert problem.sentence.endswith("Run the fix in account 222222222222.")


def test_a_peering_is_accepted_in_the_account_of_the_accepter() -> None:
    document = scenario("peering-not-accepted")
    row(document, "Vpcs", "vpc-c")["OwnerId"] = "222222222222"
    row(document, "Vpcs", "vpc-h")["OwnerId"] = "111111111111"
    assert finding(ask(document), FindingCode.PCX_NOT_ACTIVE).account == "111111111111"


def with_two_groups(other_member: tuple[str, ...]) -> Document:
    """The client has the default group and sg-app; another host has these groups."""
    document = scenario("client-without-the-group")
    snapshot = document["snapshot"]
    snapshot["SecurityGroups"].append(group("sg-default") | {"GroupName": "default"})
    row(document, "NetworkInterfaces", "eni-app")["Groups"].insert(0, {"GroupId": "sg-default"})
    snapshot["NetworkInterfaces"].append(interface("eni-other", "sn-app", "10.0.11.6", *other_member))
    return document


@pytest.mark.parametrize(
    ("other_member", "source"),
    [(("sg-default",), "GroupId=sg-app"), (("sg-hsm",), "GroupId=sg-app"), (("sg-app",), "CidrIp=10.0.11.5/32")],
)
def test_only_a_group_that_the_client_has_to_itself_is_admitted(other_member, source) -> None:
    (fix,) = fixes(collected(with_two_groups(other_member)).document)
    assert source in fix


def test_a_group_whose_members_were_not_read_is_not_admitted() -> None:
    (fix,) = fixes(with_two_groups(("sg-default",)))
    assert "CidrIp=10.0.11.5/32" in fix


def test_an_outbound_rule_avoids_the_default_group_and_says_who_else_it_is_for() -> None:
    document = with_two_groups(("sg-app",))
    close_client_groups(document)
    problem = finding(ask(document), FindingCode.SG_EGRESS_NO_MATCH)
    assert "--group-id sg-app " in problem.fix
    assert problem.sentence.endswith("The fix also applies to any other member of sg-app.")


def test_fixes_cover_a_subnet_of_the_cluster_that_has_no_hsm_yet() -> None:
    document = scenario("transit")
    document["snapshot"]["Subnets"].append(subnet("sn-h4", "vpc-h", "10.0.4.0/24"))
    document["cluster"] = {"SubnetIds": ["sn-h4"]}
    row(document, "NetworkAcls", "acl-c")["Entries"] = denied()
    close_client_groups(document)
    isolate_spokes(document)
    verbs = {command.split()[2] for command in run_fixes(document) if "10.0.4.0/24" in command}
    assert verbs == {"authorize-security-group-egress", "create-network-acl-entry", "create-transit-gateway-route"}


def test_a_rule_for_another_protocol_keeps_its_number() -> None:
    document = scenario("peering")
    udp = entry(49, "allow", ANYWHERE, (53, 53)) | {"Protocol": "17"}
    row(document, "NetworkAcls", "acl-h")["Entries"] += [udp, entry(50, "deny", ANYWHERE)]
    assert "--rule-number 48 " in fixes(document)[0]


def test_without_a_free_rule_number_no_rule_is_offered() -> None:
    document = scenario("peering")
    row(document, "NetworkAcls", "acl-h")["Entries"].append(entry(1, "deny", ANYWHERE))
    problem = finding(ask(document), FindingCode.NACL_FWD_INGRESS_DENY)
    assert problem.fix.startswith("aws ec2 describe-network-acls ")
    assert "No rule number is free" in problem.sentence


def test_a_blackhole_route_for_exactly_a_subnet_is_overridden_by_its_halves() -> None:
    document = scenario("transit")
    routes(document).append(transit_route("10.0.1.0/24", None))
    assert [re.findall(r"block (\S+)", command) for command in run_fixes(document)] == [
        ["10.0.1.0/25"],
        ["10.0.1.128/25"],
    ]
    move_hsms(document)
    assert verdicts(document) == {"reachable"}


def test_a_range_is_admitted_and_routed_as_a_whole() -> None:
    document = scenario("vpn") | {"client": SITE}
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(cidrs=["192.168.7.0/24"])]
    drop_routes(document)
    assert len(run_fixes(document)) == 2
    assert verdicts(document) == {"reachable"}


def test_no_fix_admits_the_whole_internet() -> None:
    document = scenario("vpn") | {"client": {"kind": "cidr", "addr": ANYWHERE}}
    assert not any("authorize" in fix for fix in fixes(document))


def test_no_route_leads_to_a_vpn_gateway_whose_links_are_down() -> None:
    document = scenario("vpn-without-tunnels")
    assert not any("create-route" in fix for fix in fixes(document))
    row(document, "RouteTables", "rtb-h")["Routes"].append(route(ANYWHERE, "igw-1"))
    assert {FindingCode.VPN_TUNNELS_ALL_DOWN, FindingCode.RT_TARGET_UNSUITABLE} <= codes(ask(document))
    assert not any("create-route" in fix for fix in fixes(document))


@pytest.mark.parametrize(
    ("status", "has_backup", "static", "is_offered"),
    [
        ("UP", False, False, False),
        ("DOWN", False, True, False),
        ("UP", True, False, False),
        ("UP", True, True, False),
        ("UP", False, True, True),
    ],
)
def test_a_static_route_to_a_site_needs_a_working_link_that_cannot_fail_over(status, has_backup, static, is_offered):
    document = scenario("transit-vpn")
    del routes(document)[1]
    vpn = row(document, "VpnConnections", "vpn-1")
    vpn["Options"]["StaticRoutesOnly"] = static
    for tunnel in vpn["VgwTelemetry"]:
        tunnel["Status"] = status
    if has_backup:
        document["snapshot"]["TransitGatewayAttachments"].append(
            attachment("att-d", "direct-connect-gateway", "dxgw-1")
        )
    assert any("create-transit-gateway-route" in fix for fix in fixes(document)) == is_offered


def test_a_route_to_a_gateway_is_never_offered_for_deletion() -> None:
    document = scenario("transit")
    isolate_spokes(document)
    row(document, "RouteTables", "rtb-c")["Routes"].append(route(ANYWHERE, "pcx-9"))
    assert "describe-route-tables" in finding(ask(document), FindingCode.RT_SHADOWED).fix


def test_a_vpc_is_attached_once_for_all_its_zones() -> None:
    document = scenario("transit")
    del document["snapshot"]["TransitGatewayVpcAttachments"][0]
    row(document, "RouteTables", "rtb-h")["Routes"][-1]["State"] = "blackhole"
    (fix,) = (fix for fix in fixes(document) if "create-transit-gateway-vpc-attachment" in fix)
    assert "--subnet-ids sn-h1 sn-h2 sn-h3 " in fix


def test_a_route_to_the_wrong_peering_is_bypassed_for_the_client_alone() -> None:
    document = scenario("peering-beside-an-old-one")
    (command,) = run_fixes(document)
    assert "--destination-cidr-block 10.1.11.5/32 --vpc-peering-connection-id pcx-1" in command
    assert verdicts(document) == {"reachable"}


def test_a_missing_peering_is_requested_once() -> None:
    assert sum("create-vpc-peering-connection" in fix for fix in fixes(scenario("peering-through-a-hub"))) == 1


def test_a_dead_link_is_named_where_a_blackhole_route_takes_its_packets() -> None:
    document = scenario("transit-vpn")
    routes(document)[1] = transit_route(ANYWHERE, None)
    for tunnel in row(document, "VpnConnections", "vpn-1")["VgwTelemetry"]:
        tunnel["Status"] = "DOWN"
    assert {FindingCode.TGW_BLACKHOLE, FindingCode.VPN_TUNNELS_ALL_DOWN} <= codes(ask(document))
    assert not any("create-" in fix for fix in fixes(document))


def test_every_subnet_that_the_transit_gateway_may_use_is_opened() -> None:
    document = scenario("transit-vpn")
    row(document, "NetworkAcls", "acl-ht")["Associations"] = [{"SubnetId": "sn-ht1"}]
    closed = [entry(100, "allow", ANYWHERE)]
    document["snapshot"]["NetworkAcls"] += [acl(f"acl-t{zone}", "vpc-h", [f"sn-ht{zone}"], closed) for zone in (2, 3)]
    assert not any("acl-ht" in command for command in run_fixes(document))
    assert verdicts(document) == {"reachable"}


@pytest.mark.parametrize(("ports", "is_repeated"), [((2223, 2225), False), ((2223, 2224), True), ((2224, 2225), True)])
def test_an_outbound_rule_that_exists_is_not_added_again(ports: tuple[int, int], is_repeated: bool) -> None:
    document = scenario("peering")
    row(document, "SecurityGroups", "sg-c")["IpPermissionsEgress"] = [allowed(cidrs=["10.0.1.0/24"], ports=ports)]
    (fix,) = fixes(document)
    assert ("10.0.1.0/24" in fix) == is_repeated
    assert "{CidrIp=10.0.2.0/24},{CidrIp=10.0.3.0/24}]" in fix
