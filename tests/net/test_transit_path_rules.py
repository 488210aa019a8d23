"""Transit gateways: attachments, zones, route tables, peered gateways, inspection VPCs."""

import copy

import pytest
from support.net.connectivity import Document, ask, codes, deciding, finding, row, scenario
from support.net.network_cases import SITE, joined, tunnelled_transit
from support.net.network_rows import attachment
from support.net.network_rows import transit_route as route_row
from support.net.transit_rows import routes

from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.finding import Direction, FindingCode, NetVerdict
from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.transit_gateway import choose_route, read_table


def vpc_attachment(document: Document, identifier: str) -> Document:
    """The VPC attachment with this id."""
    return row(document, "TransitGatewayVpcAttachments", identifier)


def transit_route(cidr: str, kind: str = "propagated", resource: str = "vpc", **more: str) -> Document:
    """A route as in SearchTransitGatewayRoutes."""
    hop = {"TransitGatewayAttachmentId": f"att-{resource}", "ResourceType": resource, "ResourceId": resource}
    return {"DestinationCidrBlock": cidr, "Type": kind, "State": "active", "TransitGatewayAttachments": [hop], **more}


@pytest.mark.parametrize(
    ("better", "worse"),
    [
        (transit_route("10.0.1.0/24"), transit_route("10.0.0.0/16", "static")),
        (transit_route("10.0.0.0/16", "static", "vpn"), transit_route("10.0.0.0/16", "propagated", "vpc")),
        (
            transit_route("10.0.0.0/16", "static", "vpn"),
            transit_route("10.0.0.0/16", "static", "vpc", PrefixListId="pl-1"),
        ),
        (transit_route("10.0.0.0/16", resource="vpc"), transit_route("10.0.0.0/16", resource="direct-connect-gateway")),
        (transit_route("10.0.0.0/16", resource="direct-connect-gateway"), transit_route("10.0.0.0/16", resource="vpn")),
    ],
)
def test_the_longest_prefix_wins_then_the_preferred_attachment_type(better: Document, worse: Document) -> None:
    for order in ((better, worse), (worse, better)):
        route = choose_route(read_table([Row(one, "route") for one in order], {}), Address.parse("10.0.1.1"))
        assert route is not None
        assert route.cidr == Cidr.parse(better["DestinationCidrBlock"])
        assert route.attachments[0][1] == better["TransitGatewayAttachments"][0]["ResourceType"]


def test_a_vpc_needs_an_attachment_of_its_own() -> None:
    document = scenario("transit")
    document["snapshot"]["TransitGatewayVpcAttachments"] = [vpc_attachment(document, "att-h")]
    routes = row(document, "RouteTables", "rtb-c")["Routes"]
    next(route for route in routes if route.get("TransitGatewayId"))["State"] = "blackhole"
    pair = ask(document)
    assert FindingCode.TGW_ATTACHMENT_MISSING in deciding(pair)
    assert "--subnet-ids sn-c" in finding(pair, FindingCode.TGW_ATTACHMENT_MISSING).fix


@pytest.mark.parametrize(("state", "verdict"), [("modifying", "reachable"), ("pendingAcceptance", "blocked")])
def test_an_attachment_must_be_available(state: str, verdict: str) -> None:
    document = scenario("transit")
    vpc_attachment(document, "att-c")["State"] = state
    row(document, "TransitGatewayAttachments", "att-c")["State"] = state
    pair = ask(document)
    assert pair.verdict == verdict
    if verdict == "blocked":
        assert deciding(pair) == {FindingCode.TGW_ATTACHMENT_STATE}
        assert finding(pair, FindingCode.TGW_ATTACHMENT_STATE).direction is Direction.BOTH


def test_of_two_attachments_the_working_one_is_used() -> None:
    document = scenario("transit")
    dead = {**vpc_attachment(document, "att-c"), "TransitGatewayAttachmentId": "att-dead", "State": "deleted"}
    document["snapshot"]["TransitGatewayVpcAttachments"].insert(0, dead)
    assert ask(document).verdict is NetVerdict.REACHABLE


def test_an_attachment_carries_ipv6_only_if_enabled() -> None:
    document = scenario("transit")
    document["client"]["family"] = 6
    vpc_attachment(document, "att-h")["Options"]["Ipv6Support"] = "disable"
    for name, cidr in (("rtb-c", "2600:aa::/56"), ("rtb-h", "2600:bb::/56")):
        route = {"DestinationIpv6CidrBlock": cidr, "TransitGatewayId": "tgw-1", "State": "active"}
        row(document, "RouteTables", name)["Routes"].append(route)
    for cidr, like in (("2600:aa::/56", routes(document)[0]), ("2600:bb::/56", routes(document)[1])):
        routes(document).append({**like, "DestinationCidrBlock": cidr})
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"][1]["Ipv6Ranges"] = [{"CidrIpv6": "2600:bb::/56"}]
    assert deciding(ask(document)) == {FindingCode.TGW_V6_DISABLED}
    vpc_attachment(document, "att-h")["Options"]["Ipv6Support"] = "enable"
    assert deciding(ask(document)) == set()


def test_the_fix_for_a_zone_names_the_attachment_and_a_subnet_there() -> None:
    found = finding(ask(scenario("transit-zone")), FindingCode.TGW_AZ_NOT_ATTACHED)
    assert found.evidence == ("sn-h3", "use1-az3x", "att-h")
    assert "--transit-gateway-attachment-id att-h --add-subnet-ids sn-h3" in found.fix


def test_an_association_with_a_policy_table_is_unknown() -> None:
    document = scenario("transit")
    row(document, "TransitGatewayAttachments", "att-c")["Association"] = {
        "TransitGatewayPolicyTableId": "tgw-ptb-1",
        "State": "associated",
    }
    assert deciding(ask(document)) == {FindingCode.TGW_POLICY_OPAQUE}


def test_a_table_with_both_propagations_may_still_lack_a_route() -> None:
    document = scenario("transit-propagation")
    document["snapshot"]["TgwPropagations"]["tgw-rtb-1"] = ["att-h", "att-c"]
    assert deciding(ask(document)) == {FindingCode.TGW_NO_ROUTE}
    document["snapshot"]["TgwPropagations"] = None
    assert deciding(ask(document)) == {FindingCode.TGW_NO_ROUTE}


def test_a_route_to_another_vpc_is_wrong() -> None:
    document = scenario("transit")
    routes(document)[0]["TransitGatewayAttachments"][0] = {
        "TransitGatewayAttachmentId": "att-c",
        "ResourceType": "vpc",
        "ResourceId": "vpc-c",
    }
    pair = ask(document)
    assert deciding(pair) == {FindingCode.TGW_ROUTE_WRONG_ATTACHMENT}
    assert "vpc-h is not there" in finding(pair, FindingCode.TGW_ROUTE_WRONG_ATTACHMENT).sentence


@pytest.mark.parametrize("kind", ["connect", "client-vpn"])
def test_attachments_that_cannot_be_checked_are_unknown(kind: str) -> None:
    document = scenario("transit")
    routes(document)[0]["TransitGatewayAttachments"][0]["ResourceType"] = kind
    assert deciding(ask(document)) == {FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE}


def test_a_vpc_of_another_account_is_unknown() -> None:
    document = scenario("transit")
    routes(document)[0]["TransitGatewayAttachments"][0]["ResourceId"] = "vpc-elsewhere"
    assert deciding(ask(document)) == {FindingCode.CROSS_ACCOUNT_OPAQUE}


def test_an_inspection_vpc_counts_as_an_appliance() -> None:
    document = scenario("transit")
    snapshot = document["snapshot"]
    routes(document)[0]["TransitGatewayAttachments"][0]["ResourceId"] = "vpc-i"
    inspection = {**vpc_attachment(document, "att-c"), "TransitGatewayAttachmentId": "att-i"}
    snapshot["TransitGatewayVpcAttachments"].append(inspection | {"VpcId": "vpc-i", "SubnetIds": ["sn-it"]})
    snapshot["Subnets"].append({**row(document, "Subnets", "sn-c"), "SubnetId": "sn-it", "VpcId": "vpc-i"})
    snapshot["NetworkAcls"][0]["Associations"].append({"SubnetId": "sn-it"})
    snapshot["RouteTables"].append(
        {
            "RouteTableId": "rtb-i",
            "VpcId": "vpc-i",
            "Associations": [{"Main": True}],
            "Routes": [{"DestinationCidrBlock": "0.0.0.0/0", "GatewayId": "vpce-fw", "State": "active"}],
        }
    )
    pair = ask(document)
    assert deciding(pair) == {FindingCode.RT_MIDDLEBOX, FindingCode.ASYMMETRIC_PATH, FindingCode.PERMISSION_GAP}
    assert finding(pair, FindingCode.PERMISSION_GAP).action == "ec2:DescribeVpcEndpoints"


def one_closed_transit_subnet() -> Document:
    """`transit` with an ACL that denies everything in zone 2's transit subnet of the HSMs' VPC."""
    document = scenario("transit")
    closed = copy.deepcopy(row(document, "NetworkAcls", "acl-ht"))
    closed |= {"NetworkAclId": "acl-closed", "Associations": [{"SubnetId": "sn-ht2"}], "Entries": []}
    row(document, "NetworkAcls", "acl-ht")["Associations"].pop(1)
    document["snapshot"]["NetworkAcls"].append(closed)
    return document


def test_a_packet_comes_out_in_its_own_zone_if_possible() -> None:
    document = one_closed_transit_subnet()
    assert ask(document).verdict is NetVerdict.REACHABLE
    vpc_attachment(document, "att-h")["SubnetIds"] = ["sn-ht2"]
    assert FindingCode.NACL_FWD_EGRESS_DENY in deciding(ask(document))


def test_acls_of_only_some_transit_subnets_degrade() -> None:
    document = one_closed_transit_subnet()
    vpc_attachment(document, "att-h")["Options"]["ApplianceModeSupport"] = "enable"
    pair = ask(document)
    assert pair.verdict is NetVerdict.DEGRADED
    assert finding(pair, FindingCode.NACL_SOME_TGW_SUBNETS_DENY).evidence == ("sn-ht2", "acl-closed")


def test_no_acl_is_checked_between_gateway_and_its_own_subnet() -> None:
    document = scenario("transit")
    vpc_attachment(document, "att-h")["SubnetIds"] = ["sn-h1", "sn-ht2", "sn-ht3"]
    row(document, "NetworkAcls", "acl-h")["Entries"] = [
        {"RuleNumber": 1, "Egress": egress, "RuleAction": "allow", "Protocol": "-1", "CidrBlock": "10.1.0.0/16"}
        for egress in (True,)
    ]
    pair = ask(document)
    assert FindingCode.NACL_FWD_INGRESS_DENY not in codes(pair)
    assert FindingCode.NACL_RET_INGRESS_DENY in codes(pair)


@pytest.mark.parametrize("zone", ["use1-az3", "use1-az1"])
def test_one_zone_has_no_group_references_through_a_transit_gateway(zone: str) -> None:
    document = scenario("transit-group")
    for name in ("sn-c", "sn-ct1"):
        row(document, "Subnets", name)["AvailabilityZoneId"] = zone
    expected = {FindingCode.SG_REF_NOT_PRESERVED} if zone == "use1-az3" else set()
    assert deciding(ask(document)) == expected


def test_egress_rules_cannot_reference_groups_through_a_transit_gateway() -> None:
    document = scenario("transit-group")
    row(document, "SecurityGroups", "sg-c")["IpPermissionsEgress"] = [
        {"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": "sg-hsm"}]}
    ]
    pair = ask(document)
    assert deciding(pair) == {FindingCode.SG_REF_NOT_PRESERVED}
    assert "in ingress rules only" in finding(pair, FindingCode.SG_REF_NOT_PRESERVED).sentence


@pytest.mark.parametrize(("state", "verdict"), [("blackhole", "blocked"), ("deleted", "reachable")])
def test_a_deleted_route_of_a_transit_gateway_is_not_used(state, verdict):
    document = joined()
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"].append({**route_row("10.0.1.0/24", None), "State": state})
    assert ask(document).verdict == verdict


def test_a_route_to_a_vpn_does_not_lead_to_a_vpc():
    document = joined()
    to_site = attachment("att-x", "vpn", "vpn-1")
    document["snapshot"]["TransitGatewayAttachments"].append(to_site)
    document["snapshot"]["VpnConnections"] = tunnelled_transit()["snapshot"]["VpnConnections"]
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"].append(route_row("10.0.1.0/24", to_site))
    assert ask(document).verdict is NetVerdict.BLOCKED


def test_a_route_to_another_kind_of_attachment_does_not_lead_to_the_site():
    document = tunnelled_transit()
    elsewhere = attachment("att-y", "network-function", "firewall-1")
    document["snapshot"]["TransitGatewayAttachments"].append(elsewhere)
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"][1] = route_row(SITE, elsewhere)
    assert ask(document).verdict is not NetVerdict.REACHABLE


def test_unread_attachments_are_asked_for_and_not_called_missing():
    document = joined()
    del document["snapshot"]["TransitGatewayVpcAttachments"]
    pair = ask(document)
    assert pair.verdict is NetVerdict.UNKNOWN
    assert "ec2:DescribeTransitGatewayVpcAttachments" in {finding.action for finding in pair.findings}
