"""The path goes on behind NAT gateways and firewall endpoints, with the address that the HSM then sees."""

from __future__ import annotations

import pytest
from support.net.connectivity import Document, ask, codes, deciding, finding, row, scenario
from support.net.network_rows import (
    ANYWHERE,
    acl,
    allowed,
    attachment,
    entry,
    interface,
    route,
    subnet,
    table,
    transit_route,
    vpc,
    vpc_attachment,
)
from support.net.network_world import collected
from support.net.printed_commands import run_fixes

from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import FindingCode, PairResult


def as_collected(document: Document, hsm: int = 0) -> PairResult:
    return explain(load(collected(document).document)).pairs[hsm]


def admit_only(document: Document, cidr: str) -> None:
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(cidrs=[cidr])]


def behind_nat(kind: str = "private", addresses: tuple[str, ...] = ("10.1.9.9",)) -> Document:
    """`peering`; the client sends everything to nat-1, and the HSMs route and admit only its subnet."""
    document = scenario("peering")
    snapshot = document["snapshot"]
    snapshot["Subnets"].append(subnet("sn-nat", "vpc-c", "10.1.9.0/24"))
    snapshot["NetworkAcls"].append(acl("acl-nat", "vpc-c", ["sn-nat"]))
    client_vpc = row(document, "Vpcs", "vpc-c")
    snapshot["RouteTables"].append(table("rtb-nat", client_vpc, ["sn-nat"], route("10.0.0.0/16", "pcx-1"), main=False))
    row(document, "RouteTables", "rtb-c")["Routes"][-1] = {
        "DestinationCidrBlock": ANYWHERE,
        "NatGatewayId": "nat-1",
        "State": "active",
        "Origin": "CreateRoute",
    }
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route("10.1.9.0/24", "pcx-1")
    gateway = {"NatGatewayId": "nat-1", "SubnetId": "sn-nat", "VpcId": "vpc-c", "ConnectivityType": kind}
    snapshot["NatGateways"] = [gateway | {"NatGatewayAddresses": [{"PrivateIp": address} for address in addresses]}]
    admit_only(document, "10.1.9.0/24")
    return document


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


def inspected(appliance_mode: str = "enable") -> Document:
    """`transit`; the gateway sends everything through a firewall with endpoints in two zones."""
    document = scenario("transit")
    snapshot = document["snapshot"]
    firewall_vpc = vpc("vpc-f", "100.64.0.0/16", "2600:cc::/56")
    snapshot["Vpcs"].append(firewall_vpc)
    snapshot["VpcEndpoints"] = []
    for zone in (1, 2):
        for name, third, target in ((f"sn-ft{zone}", zone, f"vpce-{zone}"), (f"sn-f{zone}", 10 + zone, "tgw-1")):
            snapshot["Subnets"].append(subnet(name, "vpc-f", f"100.64.{third}.0/28", f"use1-az{zone}"))
            snapshot["NetworkAcls"].append(acl(f"acl-{name}", "vpc-f", [name]))
            snapshot["RouteTables"].append(
                table(f"rtb-{name}", firewall_vpc, [name], route(ANYWHERE, target), main=False)
            )
        snapshot["VpcEndpoints"].append(
            {"VpcEndpointId": f"vpce-{zone}", "VpcId": "vpc-f", "SubnetIds": [f"sn-f{zone}"]}
        )
    firewall = attachment("att-f", "vpc", "vpc-f")
    firewall["Association"]["TransitGatewayRouteTableId"] = "tgw-rtb-f"
    snapshot["TransitGatewayAttachments"].append(firewall)
    snapshot["TransitGatewayVpcAttachments"].append(vpc_attachment("att-f", "vpc-f", ["sn-ft1", "sn-ft2"]))
    snapshot["TransitGatewayVpcAttachments"][-1]["Options"]["ApplianceModeSupport"] = appliance_mode
    snapshot["TgwRoutes"] = {
        "tgw-rtb-f": snapshot["TgwRoutes"]["tgw-rtb-1"],
        "tgw-rtb-1": [transit_route(ANYWHERE, firewall)],
    }
    snapshot["TgwPropagations"] = {"tgw-rtb-f": ["att-h", "att-c"], "tgw-rtb-1": []}
    return document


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


def with_appliance(*arms: str) -> Document:
    """`inspected`, but the firewall is an instance with an interface in each of these subnets."""
    document = inspected()
    for index, subnet_id in enumerate(arms):
        address = row(document, "Subnets", subnet_id)["CidrBlock"].replace("0/28", "6")
        arm = interface(f"eni-fw{index}", subnet_id, address, "sg-c", check=False)
        document["snapshot"]["NetworkInterfaces"].append(arm | {"Attachment": {"InstanceId": "i-fw"}})
    for zone in (1, 2):
        row(document, "RouteTables", f"rtb-sn-ft{zone}")["Routes"][-1] = route(ANYWHERE, "eni-fw0")
    return document


def is_only_a_note(document: Document) -> bool:
    return all(finding.invisible for finding in as_collected(document).findings if finding.decides)


def test_only_the_rules_of_an_appliance_are_unknown() -> None:
    assert is_only_a_note(with_appliance("sn-f1"))


def test_a_missing_route_behind_an_appliance_is_no_note() -> None:
    document = with_appliance("sn-f1")
    del document["snapshot"]["TgwRoutes"]["tgw-rtb-f"][0]
    assert not is_only_a_note(document)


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
