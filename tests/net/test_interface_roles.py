"""Which interfaces a subnet, a range or a group is judged by, and which gateways `net exposure` names."""

import pytest
from support.net.connectivity import row, scenario
from support.net.net_cli import data_of
from support.net.network_rows import acl, interface, subnet
from support.net.other_networks import add_mute_interface, admit

ENDPOINT = {"InterfaceType": "vpc_endpoint"}
CONTROL_PLANE = {"Description": "Amazon EKS shop", "RequesterManaged": True}
PROXY = {"Description": "Network interface for DBProxy lambda-orders", "RequesterManaged": True}
IN_ANOTHER_ACCOUNT = {"OwnerId": "111111111111", "Attachment": {"InstanceOwnerId": "444444444444"}}
UNFLAGGED_CONTROL_PLANE = CONTROL_PLANE | IN_ANOTHER_ACCOUNT | {"RequesterManaged": False}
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
        (UNFLAGGED_CONTROL_PLANE, "reachable"),
        (UNFLAGGED_CONTROL_PLANE | {"Attachment": {"InstanceOwnerId": "111111111111"}}, "blocked"),
        (UNFLAGGED_CONTROL_PLANE | {"Attachment": {}, "RequesterId": "AROAEXAMPLE:AmazonEKS"}, "blocked"),
        (PROXY, "reachable"),
        (PROXY | {"RequesterManaged": False}, "blocked"),
        (PROXY | {"InterfaceType": "branch"}, "blocked"),
        ({"Description": "", "OwnerId": "111111111111", "RequesterId": "amazon-redshift"}, "reachable"),
        ({"Description": "", "InterfaceType": "quicksight"}, "reachable"),
        ({"Description": "", "InterfaceType": "of_next_year", "RequesterManaged": True}, "reachable"),
    ],
)
def test_only_what_can_be_a_host_counts(fields, expected):
    assert verdict(beside_the_tasks(fields), TASKS) == expected


@pytest.mark.parametrize(
    "fields",
    [
        {"Description": "arn:aws-us-gov:ecs:us-gov-west-1:111111111111:attachment/1"},
        {"Description": "AWS Lambda VPC ENI-sign"},
        {"Description": "Amazon EKS Fargate pod"},
        {"Description": "aws-k8s-branch-eni"},
        {"Description": "", "RequesterId": "AROAEXAMPLE:AWSCodeBuild-1"},
        {"Description": "", "RequesterId": "AROAEXAMPLE:aws-batch"},
        {"Description": "Attached to Glue using role: arn:aws:iam::111111111111:role/etl"},
        {"Description": "[DO NOT DELETE] ENI managed by SageMaker for Studio Domain(d-1)"},
        {"Description": "AWSAppRunner ENI"},
        {"Description": "", "InterfaceType": "fargate"},
    ],
    ids=lambda fields: "".join(fields.values()),
)
def test_a_service_that_runs_a_customers_code_is_a_host(fields):
    assert verdict(beside_the_tasks(fields | {"RequesterManaged": True}), TASKS) == "blocked"


def test_a_managed_interface_in_the_snapshot_of_an_earlier_release_may_be_a_task():
    assert verdict(beside_the_tasks({"RequesterManaged": True}), TASKS) == "blocked"


@pytest.mark.parametrize("client", [TASKS, "sg-app"])
def test_a_blocked_service_is_named_and_gets_no_fix(client):
    document = beside_the_tasks(PROXY)
    if client == "sg-app":
        document = with_isolated_subnet()
        document["snapshot"]["NetworkInterfaces"].append(interface("eni-mute", "sn-i", "10.0.10.5", "sg-app") | PROXY)
    (note,) = data_of(document, "explain", client)["pairs"][0]["findings"]
    assert (note["severity"], note["evidence"], note["fix"]) == ("info", ["eni-mute"], "")


def test_a_service_that_is_not_blocked_is_not_named():
    document = beside_the_tasks(PROXY | {"Groups": [{"GroupId": "sg-app"}]})
    assert data_of(document, "explain", TASKS)["pairs"][0]["findings"] == []


def only_a_proxy():
    document = beside_the_tasks(PROXY)
    document["snapshot"]["NetworkInterfaces"].remove(row(document, "NetworkInterfaces", "eni-app"))
    return document


@pytest.mark.parametrize("client", [TASKS, "sg-mute"])
def test_a_blocked_service_in_a_client_without_hosts_is_only_named(client):
    assert verdict(only_a_proxy(), client) != "blocked"
    assert "do not count: eni-mute" in str(data_of(only_a_proxy(), "explain", client))


@pytest.mark.parametrize("fields", [PROXY, UNFLAGGED_CONTROL_PLANE], ids=["proxy", "control plane"])
def test_a_service_with_the_group_of_the_cluster_is_a_source(fields):
    document = beside_the_tasks(fields | {"Groups": [{"GroupId": "sg-hsm"}]})
    assert "eni-mute" in [source["name"] for source in data_of(document, "exposure", "eni-app")["sources"]]


@pytest.mark.parametrize("fields", [ENDPOINT, PROXY], ids=["endpoint", "proxy"])
@pytest.mark.parametrize("client", ["eni-mute", "10.0.11.200", "10.0.11.200/32"])
def test_an_interface_that_the_client_names_counts(client, fields):
    assert verdict(beside_the_tasks(fields), client) == "blocked"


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


@pytest.mark.parametrize("fields", [{}, PROXY], ids=["task", "proxy"])
@pytest.mark.parametrize("client", ["sg-v", "10.0.20.0/22"])
def test_the_users_of_client_vpn_are_not_registered_with_the_hosts_beside_it(client, fields):
    document = scenario("client-vpn")
    document["snapshot"]["NetworkInterfaces"].append(interface("eni-task", "sn-v1", "10.0.21.5", "sg-v") | fields)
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
