"""Which rule of which security group allows a connection, and the finding if none does."""

import pytest
from support.net.connectivity import Document, ask, codes, deciding, finding, row, scenario

from hsmctl.net.rules.finding import FindingCode, NetVerdict


def hsm_rules(document: Document) -> list[Document]:
    """The ingress rules of the cluster's group."""
    found: list[Document] = row(document, "SecurityGroups", "sg-hsm")["IpPermissions"]
    return found


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ({"IpProtocol": "-1", "IpRanges": [{"CidrIp": "10.0.11.0/24"}]}, set()),
        ({"IpProtocol": "6", "FromPort": 2223, "ToPort": 2223, "IpRanges": [{"CidrIp": "10.0.11.5/32"}]}, set()),
        ({"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "UserIdGroupPairs": [{"GroupId": "sg-app"}]}, set()),
        ({"IpProtocol": "udp", "FromPort": 0, "ToPort": 65535, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}, None),
        ({"IpProtocol": "tcp", "FromPort": 2224, "ToPort": 2225, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}, None),
        ({"IpProtocol": "-1", "Ipv6Ranges": [{"CidrIpv6": "::/0"}]}, None),
        ({"IpProtocol": "-1", "PrefixListIds": [{"PrefixListId": "pl-1"}]}, set()),
        ({"IpProtocol": "-1", "PrefixListIds": [{"PrefixListId": "pl-2"}]}, None),
        ({"IpProtocol": "-1", "PrefixListIds": [{"PrefixListId": "pl-9"}]}, {FindingCode.PERMISSION_GAP}),
    ],
)
def test_a_rule_matches_by_protocol_port_and_source(rule: Document, expected: set[FindingCode] | None) -> None:
    document = scenario("client-without-the-group")
    document["snapshot"]["PrefixLists"] = {"pl-1": ["10.0.11.0/24"], "pl-2": ["10.9.0.0/16"], "pl-9": None}
    hsm_rules(document)[:] = [rule]
    assert deciding(ask(document)) == ({FindingCode.SG_INGRESS_NO_MATCH} if expected is None else expected)


def test_the_interfaces_groups_count_not_the_clusters() -> None:
    document = scenario("same-vpc")
    row(document, "NetworkInterfaces", "eni-h1")["Groups"] = [{"GroupId": "sg-app"}]
    assert deciding(ask(document)) == {FindingCode.SG_INGRESS_NO_MATCH}


def test_a_closed_egress_has_a_fix() -> None:
    document = scenario("client-without-the-group")
    row(document, "SecurityGroups", "sg-app")["IpPermissionsEgress"] = []
    pair = ask(document)
    assert deciding(pair) == {FindingCode.SG_EGRESS_NO_MATCH, FindingCode.SG_INGRESS_NO_MATCH}
    assert finding(pair, FindingCode.SG_EGRESS_NO_MATCH).fix == (
        "aws ec2 authorize-security-group-egress --group-id sg-app --ip-permissions "
        "'IpProtocol=tcp,FromPort=2223,ToPort=2225,UserIdGroupPairs=[{GroupId=sg-hsm}]' --region us-east-1"
    )


def test_across_vpcs_the_fix_names_the_address() -> None:
    assert (
        "IpRanges=[{CidrIp=10.1.11.5/32}]"
        in finding(ask(scenario("peering-regions")), FindingCode.SG_REF_NOT_PRESERVED).fix
    )


def test_an_unread_group_is_unknown_unless_another_group_allows_the_connection() -> None:
    document = scenario("same-vpc")
    row(document, "NetworkInterfaces", "eni-h1")["Groups"].append({"GroupId": "sg-unread"})
    assert ask(document).verdict is NetVerdict.REACHABLE
    hsm_rules(document).clear()
    pair = ask(document)
    assert deciding(pair) == {FindingCode.PERMISSION_GAP}
    assert finding(pair, FindingCode.PERMISSION_GAP).action == "ec2:DescribeSecurityGroups"


def test_a_reference_across_a_deleted_peering_is_stale() -> None:
    document = scenario("peering-group")
    pairs = hsm_rules(document)[0]["UserIdGroupPairs"]
    pairs[1] |= {"PeeringStatus": "active"}
    assert codes(ask(document)) == set()
    pairs[1] |= {"PeeringStatus": "deleted"}
    pair = ask(document)
    assert codes(pair) == {FindingCode.SG_INGRESS_NO_MATCH, FindingCode.SG_REF_STALE}
    assert finding(pair, FindingCode.SG_REF_STALE).severity == "warn"


def test_between_regions_the_reason_is_named() -> None:
    found = finding(ask(scenario("peering-regions")), FindingCode.SG_REF_NOT_PRESERVED)
    assert "pcx-1 connects eu-west-1 and us-east-1" in found.sentence


def test_a_peering_whose_regions_are_not_known_is_unknown() -> None:
    document = scenario("peering-group")
    del row(document, "VpcPeeringConnections", "pcx-1")["AccepterVpcInfo"]["Region"]
    assert deciding(ask(document)) == {FindingCode.PERMISSION_GAP}


def test_a_command_made_of_hostile_ids_is_quoted() -> None:
    document = scenario("client-without-the-group")
    for group in document["snapshot"]["SecurityGroups"]:
        group["GroupId"] = group["GroupId"].replace("sg-hsm", "sg-hsm; rm -rf ~")
    for interface in document["snapshot"]["NetworkInterfaces"]:
        for group in interface["Groups"]:
            group["GroupId"] = group["GroupId"].replace("sg-hsm", "sg-hsm; rm -rf ~")
    assert "--group-id 'sg-hsm; rm -rf ~'" in finding(ask(document), FindingCode.SG_INGRESS_NO_MATCH).fix
