"""Every type of route target in a VPC; each rule has one changed scenario."""

import pytest
from support.net.connectivity import Document, ask, codes, deciding, finding, row, scenario
from support.net.inspected_networks import add_arm, appliance_in_one_vpc
from support.net.network_cases import SITE, by_group, peered, tunnelled
from support.net.network_rows import route, table

from hsmctl.net.rules.finding import Direction, FindingCode, HopKind, NetVerdict

OPEN = [
    {"RuleNumber": 100, "Egress": egress, "RuleAction": "allow", "Protocol": "-1", "CidrBlock": "0.0.0.0/0"}
    for egress in (True, False)
]


def client_route(document: Document, **target: str) -> None:
    """Send the client's packets for the HSMs' VPC to another target."""
    table = row(document, "RouteTables", "rtb-c")
    table["Routes"] = [route for route in table["Routes"] if route.get("DestinationCidrBlock") != "10.0.0.0/16"]
    table["Routes"].append(
        {"DestinationCidrBlock": "10.0.0.0/16", "State": "active", "Origin": "CreateRoute", **target}
    )


def hsm_route(document: Document, destination: str, **target: str) -> None:
    """Send the HSM's replies for this prefix to another target."""
    table = row(document, "RouteTables", "rtb-h")
    table["Routes"] = [route for route in table["Routes"] if route.get("DestinationCidrBlock") != destination]
    table["Routes"].append({"DestinationCidrBlock": destination, "State": "active", "Origin": "CreateRoute", **target})


@pytest.mark.parametrize("key", ["GatewayId", "CarrierGatewayId", "LocalGatewayId"])
def test_gateways_to_the_internet_carry_no_private_packets(key: str) -> None:
    document = scenario("peering")
    client_route(document, **{key: "igw-1"})
    pair = ask(document)
    assert deciding(pair) == {FindingCode.RT_TARGET_UNSUITABLE}
    assert "--vpc-peering-connection-id pcx-1" in finding(pair, FindingCode.RT_TARGET_UNSUITABLE).fix


def test_a_default_route_to_a_nat_gateway_continues_from_its_subnet() -> None:
    document = scenario("peering")
    client_route(document, NatGatewayId="nat-1")
    pair = ask(document)
    assert deciding(pair) == {FindingCode.PERMISSION_GAP}
    assert finding(pair, FindingCode.PERMISSION_GAP).action == "ec2:DescribeNatGateways"
    addresses = [{"PrivateIp": "10.1.11.9"}]
    document["snapshot"]["NatGateways"] = [
        {"NatGatewayId": "nat-1", "SubnetId": "sn-nat", "NatGatewayAddresses": addresses}
    ]
    document["snapshot"]["Subnets"].append({**row(document, "Subnets", "sn-c"), "SubnetId": "sn-nat"})
    document["snapshot"]["RouteTables"].append(
        {
            "RouteTableId": "rtb-nat",
            "VpcId": "vpc-c",
            "Associations": [{"SubnetId": "sn-nat"}],
            "Routes": [{"DestinationCidrBlock": "0.0.0.0/0", "GatewayId": "igw-1", "State": "active"}],
        }
    )
    assert deciding(ask(document)) == {FindingCode.RT_TARGET_UNSUITABLE}
    assert "--route-table-id rtb-c " in finding(ask(document), FindingCode.RT_TARGET_UNSUITABLE).fix


def test_a_nat_gateway_carries_no_replies() -> None:
    document = scenario("peering")
    hsm_route(document, "10.1.0.0/16", NatGatewayId="nat-1")
    pair = ask(document)
    assert deciding(pair) == {FindingCode.RT_TARGET_UNSUITABLE}
    assert finding(pair, FindingCode.RT_TARGET_UNSUITABLE).direction is Direction.RETURN


def test_behind_a_nat_gateway_the_clients_address_is_not_used() -> None:
    document = scenario("peering-regions")
    client_route(document, NatGatewayId="nat-1")
    assert FindingCode.SG_REF_NOT_PRESERVED not in codes(ask(document))


def test_a_peering_does_not_restore_groups_lost_at_a_nat_gateway() -> None:
    document = scenario("peering-group")
    row(document, "SecurityGroups", "sg-c")["IpPermissionsEgress"] = [
        {"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": "sg-hsm"}]}
    ]
    assert ask(document).verdict is NetVerdict.REACHABLE
    peered = row(document, "RouteTables", "rtb-c")["Routes"]
    nat = {"RouteTableId": "rtb-nat", "VpcId": "vpc-c", "Associations": [{"SubnetId": "sn-nat"}], "Routes": peered}
    document["snapshot"]["RouteTables"].append(nat)
    document["snapshot"]["Subnets"].append({**row(document, "Subnets", "sn-c"), "SubnetId": "sn-nat"})
    document["snapshot"]["NatGateways"] = [{"NatGatewayId": "nat-1", "SubnetId": "sn-nat"}]
    client_route(document, NatGatewayId="nat-1")
    pair = ask(document)
    assert finding(pair, FindingCode.SG_REF_NOT_PRESERVED).evidence == ("eni-c", "sg-c", "nat-1")


def test_a_firewall_endpoint_is_unknown() -> None:
    document = scenario("peering")
    client_route(document, GatewayId="vpce-1")
    pair = ask(document)
    assert pair.verdict is NetVerdict.UNKNOWN
    assert FindingCode.RT_MIDDLEBOX in codes(pair)


def test_an_appliance_in_only_one_direction_degrades() -> None:
    document = appliance_in_one_vpc()
    row(document, "RouteTables", "rtb-sn-h1")["Routes"].pop()
    pair = ask(document)
    assert finding(pair, FindingCode.ASYMMETRIC_PATH).severity == "degraded"
    assert [hop.kind for hop in pair.forward.hops].count(HopKind.APPLIANCE) == 1


def test_different_paths_without_an_appliance_are_a_warning() -> None:
    document = scenario("peering")
    other = {**row(document, "VpcPeeringConnections", "pcx-1"), "VpcPeeringConnectionId": "pcx-2"}
    document["snapshot"]["VpcPeeringConnections"].append(other)
    hsm_route(document, "10.1.0.0/16", VpcPeeringConnectionId="pcx-2")
    pair = ask(document)
    assert pair.verdict is NetVerdict.REACHABLE
    assert codes(pair) == {FindingCode.ASYMMETRIC_PATH}
    assert finding(pair, FindingCode.ASYMMETRIC_PATH).evidence == ("pcx-1", "pcx-2")


def test_cloud_wan_is_unknown() -> None:
    document = scenario("peering")
    client_route(document, CoreNetworkArn="arn:aws:networkmanager::1:core-network/core-1")
    assert deciding(ask(document)) == {FindingCode.CLOUDWAN_OPAQUE}


def test_a_target_of_unknown_type_is_unknown() -> None:
    document = scenario("peering-group")
    client_route(document, OdbNetworkArn="arn:aws:odb:1")
    assert ask(document).verdict is NetVerdict.UNKNOWN


def test_a_virtual_private_gateway_does_not_connect_vpcs() -> None:
    document = scenario("peering")
    client_route(document, GatewayId="vgw-1")
    document["snapshot"]["VpnGateways"] = [
        {"VpnGatewayId": "vgw-1", "VpcAttachments": [{"VpcId": "vpc-c", "State": "attached"}]}
    ]
    assert deciding(ask(document)) == {FindingCode.VGW_NOT_A_TRANSIT}
    document["snapshot"]["VpnGateways"][0]["VpcAttachments"][0]["State"] = "detaching"
    assert deciding(ask(document)) == {FindingCode.VGW_NOT_A_TRANSIT, FindingCode.VGW_NOT_ATTACHED}


def test_a_detached_virtual_private_gateway_causes_the_blackhole_route() -> None:
    document = scenario("vpn")
    document["snapshot"]["VpnGateways"][0]["VpcAttachments"] = []
    row(document, "RouteTables", "rtb-h")["Routes"][-1]["State"] = "blackhole"
    pair = ask(document)
    assert pair.primary is not None
    assert (pair.primary.code, pair.primary.cause_of) == (FindingCode.VGW_NOT_ATTACHED, FindingCode.RT_BLACKHOLE)


@pytest.mark.parametrize(
    ("state", "code"), [("filtered", FindingCode.RT_FILTERED), ("odd", FindingCode.PERMISSION_GAP)]
)
def test_a_route_must_be_active(state: str, code: FindingCode) -> None:
    document = scenario("peering")
    row(document, "RouteTables", "rtb-c")["Routes"][-1]["State"] = state
    assert deciding(ask(document)) == {code}


def test_a_blackhole_route_with_a_deleted_peering_is_explained() -> None:
    document = scenario("peering-not-accepted")
    document["snapshot"]["VpcPeeringConnections"] = []
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE, FindingCode.RT_BLACKHOLE}


def test_a_peering_missing_in_the_snapshot_belongs_to_another_account() -> None:
    document = scenario("peering")
    document["snapshot"]["VpcPeeringConnections"] = []
    assert deciding(ask(document)) == {FindingCode.CROSS_ACCOUNT_OPAQUE}


def test_overlapping_vpcs_cannot_be_peered() -> None:
    document = scenario("peering-not-accepted")
    peering = row(document, "VpcPeeringConnections", "pcx-1")
    peering["Status"]["Code"] = "failed"
    peering["RequesterVpcInfo"]["CidrBlockSet"] = [{"CidrBlock": "10.0.128.0/17"}]
    pair = ask(document)
    assert deciding(pair) == {FindingCode.PCX_CIDR_OVERLAP, FindingCode.RT_BLACKHOLE}
    assert finding(pair, FindingCode.PCX_CIDR_OVERLAP).cause_of is FindingCode.RT_BLACKHOLE


def test_unconnected_vpcs_have_no_candidate_path() -> None:
    document = scenario("peering-without-a-route")
    document["snapshot"]["VpcPeeringConnections"] = []
    pair = ask(document)
    assert pair.primary is not None
    assert (pair.primary.code, pair.primary.cause_of) == (FindingCode.NO_CANDIDATE_PATH, FindingCode.RT_NO_ROUTE)


def test_nothing_is_concluded_from_peerings_that_were_not_read() -> None:
    document = scenario("peering-without-a-route")
    document["snapshot"]["VpcPeeringConnections"] = None
    assert FindingCode.NO_CANDIDATE_PATH not in codes(ask(document))


def test_packets_for_a_peer_with_the_same_range_stay_in_the_vpc() -> None:
    document = scenario("peering")
    row(document, "RouteTables", "rtb-c")["Routes"][0]["DestinationCidrBlock"] = "10.0.0.0/8"
    row(document, "RouteTables", "rtb-c")["Routes"].pop()
    assert deciding(ask(document)) == {FindingCode.RT_LOCAL_CAPTURE}


def test_routes_of_prefix_lists_are_used() -> None:
    document = scenario("peering")
    route = row(document, "RouteTables", "rtb-c")["Routes"][-1]
    del route["DestinationCidrBlock"]
    route["DestinationPrefixListId"] = "pl-1"
    pair = ask(document)
    assert deciding(pair) == {FindingCode.PERMISSION_GAP}
    assert finding(pair, FindingCode.PERMISSION_GAP).action == "ec2:GetManagedPrefixListEntries"
    for entries in (["10.0.0.0/16"], [{"Cidr": "10.0.0.0/16"}]):
        document["snapshot"]["PrefixLists"] = {"pl-1": entries}
        assert ask(document).verdict is NetVerdict.REACHABLE
    document["snapshot"]["PrefixLists"] = {"pl-1": []}
    assert deciding(ask(document)) == {FindingCode.RT_NO_ROUTE}


def test_two_prefix_lists_that_disagree_are_unknown() -> None:
    document = scenario("peering")
    routes = row(document, "RouteTables", "rtb-c")["Routes"]
    del routes[-1]["DestinationCidrBlock"]
    routes[-1]["DestinationPrefixListId"] = "pl-1"
    routes.append({**routes[-1], "DestinationPrefixListId": "pl-2", "VpcPeeringConnectionId": "pcx-2"})
    document["snapshot"]["PrefixLists"] = {"pl-1": ["10.0.0.0/16"], "pl-2": ["10.0.0.0/16"]}
    assert deciding(ask(document)) == {FindingCode.RT_AMBIGUOUS_PREFIX_LIST}


def test_the_route_that_lost_is_named() -> None:
    found = finding(ask(scenario("peering-beside-an-old-one")), FindingCode.RT_SHADOWED)
    assert "10.1.11.0/24 -> pcx-old takes precedence over 10.1.0.0/16 -> pcx-1" in found.sentence
    assert "delete-route --route-table-id rtb-h --destination-cidr-block 10.1.11.0/24" in found.fix


def test_an_enforcing_vpc_that_does_not_exempt_peering_is_a_warning() -> None:
    document = scenario("peering")
    control: Document = {"Mode": "enforce"}
    row(document, "Vpcs", "vpc-c")["EncryptionControl"] = control
    assert codes(ask(document)) == {FindingCode.ENCRYPTION_CONTROL_ENFORCED}
    control["ResourceExclusions"] = {"VpcPeering": {"State": "enabled"}}
    assert codes(ask(document)) == set()


def test_ipv6_uses_its_own_routes() -> None:
    document = scenario("peering")
    document["client"]["family"] = 6
    assert {FindingCode.RT_NO_ROUTE, FindingCode.SG_INGRESS_NO_MATCH} == deciding(ask(document))
    for name, cidr in (("rtb-c", "2600:aa::/56"), ("rtb-h", "2600:bb::/56")):
        route = {"DestinationIpv6CidrBlock": cidr, "VpcPeeringConnectionId": "pcx-1", "State": "active"}
        row(document, "RouteTables", name)["Routes"].append(route)
    rule = row(document, "SecurityGroups", "sg-hsm")["IpPermissions"][1]
    rule["Ipv6Ranges"] = [{"CidrIpv6": "2600:bb::/56"}]
    pair = ask(document)
    assert (pair.verdict, pair.family) == (NetVerdict.REACHABLE, 6)


def test_a_gateway_route_table_can_send_incoming_packets_through_an_appliance() -> None:
    document = scenario("vpn")
    add_arm(document, "fw", "vpc-h", "10.0.20.0/28")
    document["snapshot"]["RouteTables"].append(
        {
            "RouteTableId": "rtb-edge",
            "VpcId": "vpc-h",
            "Associations": [{"GatewayId": "vgw-1"}],
            "Routes": [{"DestinationCidrBlock": "10.0.1.0/24", "NetworkInterfaceId": "eni-fw", "State": "active"}],
        }
    )
    pair = ask(document)
    assert deciding(pair) == {FindingCode.RT_MIDDLEBOX, FindingCode.ASYMMETRIC_PATH}


def test_acls_apply_across_a_peering() -> None:
    document = scenario("peering")
    row(document, "NetworkAcls", "acl-c")["Entries"] = [*OPEN[:1]]
    pair = ask(document)
    assert deciding(pair) == {FindingCode.NACL_RET_INGRESS_DENY}
    assert [hop.id for hop in pair.reply.hops if hop.codes] == ["acl-c"]


def test_an_unconnected_on_premises_network_has_no_candidate_path() -> None:
    document = scenario("vpn-without-tunnels")
    document["snapshot"]["VpnGateways"] = []
    pair = ask(document)
    assert deciding(pair) == {FindingCode.NO_CANDIDATE_PATH, FindingCode.RT_NO_ROUTE}
    assert "blocked" in [hop.verdict for hop in pair.forward.hops]
    assert "blocked" in [hop.verdict for hop in pair.reply.hops]


def test_a_static_route_back_to_the_sender_is_a_loop() -> None:
    document = scenario("transit")
    snapshot = document["snapshot"]
    hsm_table = row(document, "RouteTables", "rtb-h")
    hsm_table["Associations"] = [one for one in hsm_table["Associations"] if one.get("SubnetId") != "sn-ht1"]
    snapshot["RouteTables"].append(
        {
            "RouteTableId": "rtb-loop",
            "VpcId": "vpc-h",
            "Associations": [{"SubnetId": "sn-ht1"}],
            "Routes": [{"DestinationCidrBlock": "10.0.0.0/16", "TransitGatewayId": "tgw-1", "State": "active"}],
        }
    )
    assert FindingCode.RT_LOOP in deciding(ask(document))


@pytest.mark.parametrize(("state", "verdict"), [("associated", "blocked"), ("disassociated", "reachable")])
def test_only_an_associated_route_table_decides(state, verdict):
    document = peered()
    row(document, "RouteTables", "rtb-c")["Associations"] = [{"Main": True}]
    without_route = table("rtb-old", row(document, "Vpcs", "vpc-c"), ["sn-c"], main=False)
    without_route["Associations"][0]["AssociationState"]["State"] = state
    document["snapshot"]["RouteTables"].append(without_route)
    assert ask(document).verdict == verdict


def test_a_blackhole_to_a_deleted_peering_is_not_blamed_on_another_account():
    document = peered()
    document["snapshot"]["VpcPeeringConnections"] = []
    for route_table in document["snapshot"]["RouteTables"]:
        route_table["Routes"][-1]["State"] = "blackhole"
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE, FindingCode.RT_BLACKHOLE}


def test_a_blackhole_to_a_deleted_gateway_says_that_it_is_not_attached():
    document = tunnelled()
    document["snapshot"]["VpnGateways"] = []
    row(document, "RouteTables", "rtb-h")["Routes"][-1] = route(SITE, "vgw-1", "blackhole")
    assert FindingCode.VGW_NOT_ATTACHED in codes(ask(document))


def test_a_gateways_table_with_only_the_local_route_delivers():
    document = tunnelled()
    edge = table("rtb-edge", row(document, "Vpcs", "vpc-h"), [], main=False)
    edge["Associations"] = [{"GatewayId": "vgw-1"}]
    document["snapshot"]["RouteTables"].append(edge)
    assert ask(document).verdict is NetVerdict.REACHABLE


@pytest.mark.parametrize(
    "status", ["initiating-request", "pending-acceptance", "provisioning", "rejected", "failed", "expired", "deleting"]
)
def test_only_an_active_peering_carries_packets(status):
    document = scenario("peering")
    assert deciding(ask(document)) == set()
    row(document, "VpcPeeringConnections", "pcx-1")["Status"]["Code"] = status
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE}


@pytest.mark.parametrize(("status", "prefix"), [("failed", "10.1.0.0/16"), ("rejected", "10.0.128.0/17")])
def test_overlap_is_blamed_only_for_a_failed_peering_whose_prefixes_overlap(status, prefix):
    document = scenario("peering")
    peering = row(document, "VpcPeeringConnections", "pcx-1")
    peering["Status"]["Code"] = status
    peering["RequesterVpcInfo"]["CidrBlockSet"] = [{"CidrBlock": prefix}]
    peering["RequesterVpcInfo"]["Ipv6CidrBlockSet"] = peering["AccepterVpcInfo"]["Ipv6CidrBlockSet"]
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE}


@pytest.mark.parametrize("side", ["RequesterVpcInfo", "AccepterVpcInfo"])
def test_a_group_reference_across_a_peering_is_unknown_without_both_regions(side):
    document = by_group(peered())
    assert ask(document).verdict is NetVerdict.REACHABLE
    del row(document, "VpcPeeringConnections", "pcx-1")[side]["Region"]
    assert ask(document).verdict is NetVerdict.UNKNOWN


def test_a_peering_of_unknown_regions_hides_no_missing_rule():
    document = peered()
    del row(document, "VpcPeeringConnections", "pcx-1")["AccepterVpcInfo"]["Region"]
    del row(document, "SecurityGroups", "sg-hsm")["IpPermissions"][1]
    assert deciding(ask(document)) == {FindingCode.SG_INGRESS_NO_MATCH}
