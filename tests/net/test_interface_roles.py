"""Which interfaces a subnet, a range or a group is judged by, and which gateways `net exposure` names."""

from __future__ import annotations

import pytest
from support.net.connectivity import row, scenario
from support.net.net_cli import data_of
from support.net.network_rows import acl, interface, subnet
from support.net.other_networks import add_mute_interface, admit

ENDPOINT = {"InterfaceType": "vpc_endpoint"}
CONTROL_PLANE = {"Description": "Amazon EKS shop", "RequesterManaged": True}
TASKS = "10.0.11.0/24"


def verdict(document, client):
    return data_of(document, "explain", client)["verdict"]


def beside_the_tasks(fields):
    return add_mute_interface(admit(scenario("same-vpc"), TASKS), "sn-app", "10.0.11.200", fields)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (ENDPOINT, "reachable"),
        (CONTROL_PLANE, "reachable"),
        ({"InterfaceType": "network_load_balancer"}, "reachable"),
        ({"Description": "ClientVPN Endpoint resource"}, "reachable"),
        ({"InterfaceType": "lambda", "RequesterManaged": True}, "blocked"),
        ({"InterfaceType": "of_next_year"}, "blocked"),
        (CONTROL_PLANE | {"RequesterManaged": False}, "blocked"),
        (CONTROL_PLANE | {"Attachment": {"InstanceId": "i-node"}}, "blocked"),
    ],
)
def test_only_what_can_be_a_host_counts(fields, expected):
    assert verdict(beside_the_tasks(fields), TASKS) == expected


@pytest.mark.parametrize("client", ["eni-mute", "10.0.11.200", "10.0.11.200/32"])
def test_an_interface_that_the_client_names_counts(client):
    assert verdict(beside_the_tasks(ENDPOINT), client) == "blocked"


@pytest.mark.parametrize("kind", ["vpc_endpoint", "ec2_instance_connect_endpoint"])
def test_a_range_without_a_host_is_judged_by_its_addresses(kind):
    document = beside_the_tasks({"InterfaceType": kind})
    document["snapshot"]["NetworkInterfaces"].remove(row(document, "NetworkInterfaces", "eni-app"))
    assert verdict(document, TASKS) == "reachable"


def with_isolated_subnet():
    document = admit(scenario("same-vpc"), "10.0.0.0/16")
    document["snapshot"]["Subnets"].append(subnet("sn-i", "vpc-h", "10.0.10.0/24"))
    document["snapshot"]["NetworkAcls"].append(acl("acl-i", "vpc-h", ["sn-i"], []))
    return document


@pytest.mark.parametrize("client", ["sg-app", "10.0.10.0/23"])
def test_the_isolated_control_plane_of_eks_does_not_block_its_nodes(client):
    document = with_isolated_subnet()
    document["snapshot"]["NetworkInterfaces"].append(interface("eni-i", "sn-i", "10.0.10.5", "sg-app") | CONTROL_PLANE)
    assert verdict(document, client) == "reachable"


def test_an_empty_subnet_of_a_range_counts():
    assert verdict(with_isolated_subnet(), "10.0.10.0/23") == "blocked"


@pytest.mark.parametrize("client", ["sg-v", "10.0.20.0/22"])
def test_the_users_of_client_vpn_are_not_registered_with_the_hosts_beside_it(client):
    document = scenario("client-vpn")
    document["snapshot"]["NetworkInterfaces"].append(interface("eni-task", "sn-v1", "10.0.21.5", "sg-v"))
    assert [source["place"] for source in data_of(document, "exposure", "eni-app", client)["sources"]] == ["cvpn-1"]


@pytest.mark.parametrize(("groups", "named"), [(["sg-app", "sg-hsm"], ["eni-lb"]), (["sg-app"], [])])
def test_a_registered_gateway_is_named_if_it_reaches_the_hsms(groups, named):
    document = scenario("same-vpc")
    balancer = interface("eni-lb", "sn-app", "10.0.11.9", *groups) | {"InterfaceType": "network_load_balancer"}
    document["snapshot"]["NetworkInterfaces"].append(balancer)
    assert data_of(document, "exposure", "sg-app")["gateways"] == named


def test_an_endpoint_with_the_group_of_the_cluster_is_no_source():
    document = beside_the_tasks(ENDPOINT | {"Groups": [{"GroupId": "sg-hsm"}]})
    assert "eni-mute" not in [source["name"] for source in data_of(document, "exposure", "eni-app")["sources"]]
