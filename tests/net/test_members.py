"""Clients that are many hosts: security groups, subnets and ranges; and pods, which leave with their node's address."""

import pytest
from support.net.collected_networks import answers, collect
from support.net.connectivity import Document, codes, deciding, finding, row, scenario
from support.net.network_rows import allowed, group, interface
from support.net.network_world import SnapshotNetwork

from hsmctl.net.explain import load
from hsmctl.net.rules.endpoint import parse_client
from hsmctl.net.rules.exposure import Registered, find_exposure
from hsmctl.net.rules.finding import FindingCode, PairResult

SOURCES = ("sg-task", "subnet-tasks", "10.1.12.0/24")


def check(document: Document, source: str) -> PairResult:
    return answers(collect(document, SnapshotNetwork(document["snapshot"]), source).document)[0]


def admit_only(document: Document, **peers: list[str]) -> None:
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(**peers)]


def with_tasks(name: str = "peering") -> Document:
    """Two tasks in a subnet of the client's VPC; the cluster admits their group."""
    document = scenario(name)
    snapshot = document["snapshot"]
    snapshot["Subnets"].append(
        row(document, "Subnets", "sn-c") | {"SubnetId": "subnet-tasks", "CidrBlock": "10.1.12.0/24"}
    )
    row(document, "NetworkAcls", "acl-c")["Associations"].append({"SubnetId": "subnet-tasks"})
    snapshot["SecurityGroups"].append(group("sg-task"))
    snapshot["NetworkInterfaces"] += [
        interface(f"eni-t{host}", "subnet-tasks", f"10.1.12.{host}", "sg-task") for host in (5, 6)
    ]
    admit_only(document, groups=["sg-task"])
    return document


@pytest.mark.parametrize("source", SOURCES)
def test_members_are_checked_with_their_own_groups(source: str) -> None:
    document = with_tasks()
    assert (check(document, source).client, check(document, source).verdict) == (source, "reachable")
    row(document, "SecurityGroups", "sg-task")["IpPermissionsEgress"] = []
    assert deciding(check(document, source)) == {FindingCode.SG_EGRESS_NO_MATCH}


def test_a_member_that_is_not_admitted_is_named_and_the_fix_names_the_range() -> None:
    document = with_tasks()
    row(document, "NetworkInterfaces", "eni-t6")["Groups"] = [{"GroupId": "sg-c"}]
    problem = check(document, "subnet-tasks").primary
    assert problem.ranges == ("10.1.12.6/32",)
    assert "CidrIp=10.1.12.0/24" in problem.fix


def test_interfaces_of_gateways_are_no_members() -> None:
    document = with_tasks()
    document["snapshot"]["NetworkInterfaces"].append(interface("eni-nat", "subnet-tasks", "10.1.12.9"))
    assert check(document, "subnet-tasks").verdict == "reachable"


def test_the_hsms_are_no_members_of_a_client() -> None:
    document = scenario("same-vpc")
    row(document, "NetworkInterfaces", "eni-app")["Groups"] = [{"GroupId": "sg-app"}]
    assert deciding(check(document, "sg-hsm")) == {FindingCode.CLIENT_NOT_FOUND}


@pytest.mark.parametrize("source", ["sg-gone", "subnet-gone"])
def test_a_source_without_members_is_unknown(source: str) -> None:
    assert deciding(check(with_tasks(), source)) == {FindingCode.CLIENT_NOT_FOUND}


def test_a_group_is_admitted_by_its_name_where_references_work() -> None:
    document = with_tasks()
    admit_only(document, groups=["sg-hsm"])
    assert "GroupId=sg-task" in check(document, "sg-task").primary.fix
    row(document, "SecurityGroups", "sg-task")["GroupName"] = "default"
    assert "CidrIp=10.1.12.0/24" in check(document, "sg-task").primary.fix


def test_a_group_is_admitted_by_its_subnets_where_references_do_not_work() -> None:
    problem = check(with_tasks("transit"), "sg-task").primary
    assert "CidrIp=10.1.12.0/24" in problem.fix
    assert problem.sentence.endswith("The fix also admits every other host in subnet-tasks.")


@pytest.mark.parametrize(("source", "unregistered"), [*((source, 0) for source in SOURCES), ("10.1.12.4/31", 1)])
def test_a_source_registers_its_members(source: str, unregistered: int) -> None:
    inquiry = load(with_tasks())
    registered = Registered(clients=(parse_client(source),), hsms=inquiry.hsms)
    assert len(find_exposure(inquiry.snapshot, registered, (2223,), members_known=True).opened) == unregistered


def with_pod(description: str = "aws-K8S-i-node") -> Document:
    """eni-c belongs to a node with the pods 10.1.12.5, on another interface, and 10.1.11.77."""
    document = with_tasks()
    node = row(document, "NetworkInterfaces", "eni-c")
    node["Attachment"] = {"InstanceId": "i-node", "DeviceIndex": 0}
    node["PrivateIpAddresses"] = [{"PrivateIpAddress": "10.1.11.77"}]
    pods = row(document, "NetworkInterfaces", "eni-t5")
    pods.update(Attachment={"InstanceId": "i-node", "DeviceIndex": 1}, Description=description)
    return document


@pytest.mark.parametrize("pod", ["10.1.12.5", "10.1.11.77"])
@pytest.mark.parametrize(
    ("admitted", "verdict"),
    [("10.1.0.0/16", "reachable"), ("10.1.11.5/32", "unknown"), ("{pod}/32", "unknown"), ("10.9.0.0/16", "blocked")],
)
def test_a_pod_is_checked_with_both_addresses_that_it_may_have(pod: str, admitted: str, verdict: str) -> None:
    document = with_pod()
    admit_only(document, cidrs=[admitted.format(pod=pod)])
    pair = check(document, pod)
    assert pair.verdict == verdict
    assert "the HSM sees 10.1.11.5" in finding(pair, FindingCode.POD_SOURCE_TRANSLATED).sentence


def test_the_fix_for_a_pod_admits_its_node_and_says_so() -> None:
    document = with_pod()
    admit_only(document, groups=["sg-hsm"])
    (problem,) = (problem for problem in check(document, "10.1.12.5").findings if problem.blocks)
    assert "CidrIp=10.1.11.5/32" in problem.fix
    assert problem.sentence.endswith("The fix also admits the node i-node and all its pods.")


def test_other_interfaces_keep_their_address() -> None:
    assert FindingCode.POD_SOURCE_TRANSLATED not in codes(check(with_pod("second interface"), "10.1.12.5"))
    assert FindingCode.POD_SOURCE_TRANSLATED not in codes(check(with_pod(), "i-node"))


def test_a_pod_in_the_clusters_vpc_keeps_its_address() -> None:
    document = scenario("same-vpc")
    row(document, "NetworkInterfaces", "eni-app")["Description"] = "aws-K8S-i-node"
    assert not codes(check(document, "10.0.11.5"))


@pytest.mark.parametrize("source", ["sg-task", "subnet-tasks"])
def test_members_are_found_in_a_peered_region(source: str) -> None:
    document = with_tasks("peering-regions")
    admit_only(document, cidrs=["10.1.12.0/24"])
    row(document, "Vpcs", "vpc-c")["_region"] = "eu-west-1"
    row(document, "VpcPeeringConnections", "pcx-1")["RequesterVpcInfo"]["Region"] = "eu-west-1"
    row(document, "VpcPeeringConnections", "pcx-1")["AccepterVpcInfo"]["Region"] = "us-east-1"
    assert check(document, source).verdict == "reachable"
