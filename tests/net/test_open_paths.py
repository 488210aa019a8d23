"""Proves that reusing open paths gives the same results as following every pair by itself."""

from ipaddress import ip_address

import pytest
from support.net.connectivity import NAMES, estate, row, scenario

from hsmctl.net.explain import explain, load
from hsmctl.net.rules.explain import Question
from hsmctl.net.rules.explain import explain as explain_alone
from hsmctl.net.rules.finding import NetVerdict


def same_as_alone(document):
    inquiry = load(document)
    pairs = explain(inquiry).pairs
    assert pairs == tuple(
        pair
        for client in inquiry.clients
        for hsm in inquiry.hsms
        for family in client.families or (client.family,)
        for pair in explain_alone(
            inquiry.snapshot, client, Question(hsm=hsm, ports=inquiry.ports, family=family, group_id=inquiry.group_id)
        )
    )
    return pairs


@pytest.mark.parametrize("name", NAMES)
def test_a_neighbor_of_the_client_in_every_kind_of_network(name):
    document = scenario(name)
    client, interfaces = document["client"], document["snapshot"].get("NetworkInterfaces") or []
    document["clients"] = [client, client]
    for own in [each for each in interfaces if each["NetworkInterfaceId"] == client.get("id")]:
        address = str(ip_address(own["PrivateIpAddress"]) + 1)
        interfaces.append(own | {"NetworkInterfaceId": "eni-next", "PrivateIpAddress": address})
        document["clients"].append(client | {"id": "eni-next"})
    assert same_as_alone(document)


def test_one_address_group_or_state_sets_an_end_apart_from_its_neighbors():
    document = estate()
    del document["clients"][4:], document["hsms"][7:]
    for acl in document["snapshot"]["NetworkAcls"]:
        deny = {"RuleAction": "deny", "Protocol": "-1", "Egress": True}
        acl["Entries"] += [
            deny | {"RuleNumber": 30, "CidrBlock": "10.1.11.51/32"},
            deny | {"RuleNumber": 31, "CidrBlock": "10.0.1.103/32"},
        ]
    row(document, "NetworkInterfaces", "eni-c2")["Groups"] = [{"GroupId": "sg-unread"}]
    document["hsms"][4]["State"] = "DELETE_IN_PROGRESS"
    reached = {(pair.client, pair.hsm) for pair in same_as_alone(document) if pair.verdict is NetVerdict.REACHABLE}
    assert reached == {(f"eni-c{client}", f"hsm-x{hsm}") for client in (0, 3) for hsm in (0, 1, 2, 5, 6)}
