"""Detached interfaces, groups and subnets without hosts, and pods that leave through their node."""

import re
from dataclasses import replace

import pytest
from support.net.collected_networks import answers, collect
from support.net.connectivity import codes, deciding, row, scenario
from support.net.inspected_networks import private_nat_as_client
from support.net.net_cli import data_of, net, world_of
from support.net.network_rows import allowed, group, interface, subnet, table
from support.net.network_world import SnapshotNetwork
from support.net.printed_commands import run_command

from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import FindingCode, Invisible
from hsmctl.status.rules.client_findings import judge_reach
from hsmctl.status.rules.facts import ClientReach

DETACHED = {"Status": "available"}
NAT_ROUTE = {"DestinationCidrBlock": "0.0.0.0/0", "NatGatewayId": "nat-1", "State": "active"}
SOURCES = ("sg-task", "subnet-tasks", "10.1.12.0/24")


def check(document, source):
    return answers(collect(document, SnapshotNetwork(document["snapshot"]), source).document)[0]


def doubts(pair):
    return {finding.invisible for finding in pair.findings if finding.decides}


def admit_only(document, **peers):
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(**peers)]


def without_tasks(*interfaces, name="peering"):
    """Two empty subnets in the client's VPC, and these interfaces; the cluster admits the group of the tasks."""
    document = scenario(name)
    snapshot = document["snapshot"]
    for subnet_id, cidr in {"subnet-tasks": "10.1.12.0/24", "subnet-spare": "10.1.13.0/24"}.items():
        snapshot["Subnets"].append(subnet(subnet_id, "vpc-c", cidr))
        row(document, "NetworkAcls", "acl-c")["Associations"].append({"SubnetId": subnet_id})
    snapshot["SecurityGroups"].append(group("sg-task"))
    snapshot["NetworkInterfaces"] += interfaces
    admit_only(document, groups=["sg-task"])
    return document


def task(host=5, group_id="sg-task"):
    return interface(f"eni-t{host}", "subnet-tasks", f"10.1.12.{host}", group_id)


@pytest.mark.parametrize("source", SOURCES[1:])
def test_a_detached_interface_with_another_group_decides_nothing(source):
    assert check(without_tasks(task(), task(6, "sg-c") | DETACHED), source).verdict == "reachable"


def test_an_interface_in_use_without_an_attachment_is_a_host():
    branch = task(6, "sg-c") | {"Status": "in-use", "InterfaceType": "branch"}
    assert check(without_tasks(task(), branch), "subnet-tasks").verdict == "blocked"


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("left", [(), (task() | DETACHED,)], ids=["empty", "detached"])
def test_a_source_without_hosts_is_unknown_and_says_so(source, left):
    pair = check(without_tasks(*left), source)
    assert pair.verdict == "unknown"
    assert deciding(pair) == {FindingCode.CLIENT_NOT_FOUND}
    assert doubts(pair) == {Invisible.NO_HOSTS}


def test_an_empty_subnet_beside_hosts_is_an_unused_part():
    assert doubts(check(without_tasks(task()), "10.1.12.0/23")) == {Invisible.UNUSED_PART}


def test_a_detached_interface_does_not_hide_the_block_of_its_empty_subnet():
    document = without_tasks(task(), interface("eni-left", "subnet-spare", "10.1.13.5", "sg-task") | DETACHED)
    admit_only(document, cidrs=["10.1.12.0/24"])
    assert check(document, "10.1.12.0/23").verdict == "blocked"


@pytest.mark.parametrize("source", ["10.1.12.5", "10.1.12.5/32", "sg-gone", "subnet-gone"])
def test_a_client_that_is_gone_is_an_ordinary_doubt(source):
    assert doubts(check(without_tasks(), source)) == {None}


def test_a_group_whose_hosts_lack_an_address_of_the_family_is_an_ordinary_doubt():
    document = without_tasks(task())
    collection = collect(document, SnapshotNetwork(document["snapshot"]), "sg-task", families=(6,))
    assert doubts(answers(collection.document)[0]) == {None}


@pytest.mark.parametrize("source", SOURCES)
def test_a_damaged_list_of_interfaces_proves_no_emptiness(source):
    document = without_tasks()
    collected = collect(document, SnapshotNetwork(document["snapshot"]), source).document
    collected["snapshot"]["NetworkInterfaces"].append({"SubnetId": "subnet-tasks"})
    assert doubts(answers(collected)[0]) == {None}


def test_a_subnet_that_another_account_shares_may_have_hidden_hosts():
    document = without_tasks()
    row(document, "Vpcs", "vpc-c")["OwnerId"] = "444455556666"
    assert doubts(check(document, "subnet-tasks")) == {None}


@pytest.mark.parametrize("source", ["eni-t5", "10.1.12.5"])
def test_a_client_that_names_a_detached_interface_is_warned_of(source):
    pair = check(without_tasks(task() | DETACHED | {"Description": "aws-K8S-i-gone"}), source)
    assert pair.verdict == "reachable"
    assert codes(pair) == {FindingCode.CLIENT_NOT_RUNNING}


def with_pods():
    """eni-c is a node with pods in subnet-tasks; the cluster admits only the nodes' subnet."""
    pods = task() | {"Attachment": {"InstanceId": "i-node", "DeviceIndex": 1}, "Description": "aws-K8S-i-node"}
    document = without_tasks(pods)
    row(document, "NetworkInterfaces", "eni-c")["Attachment"] = {"InstanceId": "i-node", "DeviceIndex": 0}
    admit_only(document, cidrs=["10.1.11.0/24"])
    return document


@pytest.mark.parametrize("source", [*SOURCES, "10.1.12.5", "10.1.12.0/23"])
def test_pods_that_leave_through_a_working_node_get_no_fix(source):
    pair = check(with_pods(), source)
    assert pair.verdict == "unknown"
    assert doubts(pair) == {Invisible.POD_ADDRESS}
    assert [finding for finding in pair.findings if finding.steps or "The fix" in finding.sentence] == []


@pytest.mark.parametrize("description", ["aws-K8S-i-gone", ""])
@pytest.mark.parametrize("vpc_id", ["vpc-c", "vpc-h"])
def test_an_empty_subnet_that_no_rule_admits_gets_the_note_and_no_fix(description, vpc_id):
    document = without_tasks(task() | DETACHED | {"Description": description})
    row(document, "Subnets", "subnet-tasks")["VpcId"] = vpc_id
    admit_only(document, cidrs=["10.1.11.0/24"])
    (note,) = check(document, "subnet-tasks").findings
    assert note.invisible is Invisible.NO_HOSTS
    assert note.fix == ""


def unadmitted(*interfaces):
    document = without_tasks(*interfaces)
    admit_only(document, cidrs=["10.1.11.0/24"])
    return document


@pytest.mark.parametrize("line", ["explain", "explain -o wide", "explain -o junit", "links"])
def test_each_client_without_hosts_gets_its_own_note_and_no_empty_step(line, tmp_path):
    out = net(world_of(unadmitted()), tmp_path, *line.split(), "--client", "sg-task", "--client", "subnet-tasks").out
    assert "no host has sg-task" in out
    assert "no host is in subnet-tasks" in out
    assert not re.search("next:|fix", out)


def test_a_plan_judges_an_empty_subnet_for_its_next_hosts():
    document = unadmitted()
    inquiry = load(collect(document, SnapshotNetwork(document["snapshot"]), "subnet-tasks").document)
    assert explain(replace(inquiry, expects_hosts=True)).pairs[0].verdict == "blocked"


KEY_STORE = {"RequesterManaged": True, "Description": "KMS managed ENI for cluster cluster-1"}
BALANCER = {"InterfaceType": "network_load_balancer"}
CLIENT_VPN = {"Description": "ClientVPN Endpoint resource"}


@pytest.mark.parametrize(
    ("source", "signs"),
    [
        pytest.param("sg-task", KEY_STORE, id="key store of a group"),
        pytest.param("subnet-tasks", KEY_STORE, id="key store of a subnet"),
        pytest.param("sg-task", BALANCER, id="gateway of a group"),
        pytest.param("subnet-tasks", CLIENT_VPN, id="Client VPN of a subnet"),
    ],
)
def test_a_client_without_hosts_is_checked_if_others_connect_from_it(source, signs):
    assert check(unadmitted(task() | signs), source).verdict == "blocked"


@pytest.mark.parametrize("source", ["10.1.12.7/32", "172.16.0.0/24"])
def test_one_address_or_a_range_outside_aws_is_checked_without_hosts(source):
    assert check(unadmitted(), source).verdict == "blocked"


def behind_unadmitted_nat():
    document = private_nat_as_client()
    admit_only(document, cidrs=["10.1.11.0/24"])
    return document


def test_only_the_addresses_of_a_private_nat_gateway_are_judged():
    document = private_nat_as_client()
    admit_only(document, cidrs=["10.1.9.9/32"])
    assert check(document, "10.1.8.0/23").verdict == "reachable"
    row(document, "NatGateways", "nat-1")["NatGatewayAddresses"].append({"PrivateIp": "10.1.9.10"})
    assert check(document, "10.1.8.0/23").verdict == "degraded"


def test_the_fix_for_a_private_nat_gateway_works():
    document = behind_unadmitted_nat()
    run_command(document, check(document, "10.1.9.0/24").primary.fix)
    assert check(document, "eni-c").verdict == "reachable"


@pytest.mark.parametrize(
    ("section", "name", "fields"),
    [
        pytest.param("NatGateways", "nat-1", {"ConnectivityType": "public"}, id="public"),
        pytest.param(
            "RouteTables", "rtb-c", {"Routes": [NAT_ROUTE | {"DestinationCidrBlock": "172.16.0.0/12"}]}, id="for others"
        ),
        pytest.param("RouteTables", "rtb-c", {"Routes": [NAT_ROUTE | {"State": "blackhole"}]}, id="deleted"),
    ],
)
def test_any_other_nat_gateway_leaves_the_note_which_says_so(section, name, fields):
    document = behind_unadmitted_nat()
    row(document, section, name).update(fields)
    pair = check(document, "10.1.9.0/24")
    assert doubts(pair) == {Invisible.NO_HOSTS}
    (note,) = judge_reach("cluster-1", ClientReach(verdicts={"app": pair.verdict}, causes={"app": pair.findings[0]}))
    assert "counts only if the source is its address or its group" in note.says


@pytest.mark.parametrize("admitted", [{"groups": ["sg-hsm"]}, {"cidrs": ["10.1.11.0/24"]}])
@pytest.mark.parametrize("kind", ["network_load_balancer", "vpc_endpoint"])
def test_every_note_of_an_empty_range_says_when_its_load_balancer_counts(admitted, kind):
    document = private_nat_as_client()
    row(document, "NetworkInterfaces", "eni-nat")["InterfaceType"] = kind
    admit_only(document, **admitted)
    (note,) = [finding for finding in check(document, "10.1.9.0/24").findings if finding.invisible]
    assert note.skips_gateways == (kind == "network_load_balancer")
    assert ("counts only if" in note.sentence) == note.skips_gateways


@pytest.mark.parametrize(("association", "doubt"), [({}, None), ({"PublicIp": "203.0.113.9"}, Invisible.NO_HOSTS)])
def test_a_nat_gateway_that_was_not_read_is_a_doubt_unless_it_is_public(association, doubt):
    document = behind_unadmitted_nat()
    row(document, "NetworkInterfaces", "eni-nat")["Association"] = association
    collected = collect(document, SnapshotNetwork(document["snapshot"]), "10.1.9.0/24").document
    collected["snapshot"]["NatGateways"] = None
    assert doubts(answers(collected)[0]) == {doubt}


def test_a_private_nat_gateway_does_not_stand_for_a_part_outside_aws():
    assert check(private_nat_as_client(), "10.0.0.0/8").verdict == "blocked"


def test_hosts_decide_beside_a_private_nat_gateway():
    document = private_nat_as_client()
    document["snapshot"]["NetworkInterfaces"].append(interface("eni-host", "sn-nat", "10.1.9.20", "sg-c"))
    admit_only(document, cidrs=["10.1.9.9/32"])
    assert check(document, "10.1.9.0/24").verdict == "blocked"


@pytest.mark.parametrize("source", ["10.1.9.9", "10.1.9.9/32", "eni-nat"])
def test_a_public_nat_gateway_is_judged_if_the_source_names_it(source):
    document = private_nat_as_client()
    row(document, "NatGateways", "nat-1")["ConnectivityType"] = "public"
    assert check(document, source).verdict == "reachable"
    admit_only(document, groups=["sg-hsm"])
    assert check(document, source).verdict == "blocked"


def test_the_fix_for_one_interface_of_a_function_says_that_it_will_not_last():
    document = unadmitted(task() | {"InterfaceType": "lambda"})
    assert "Lambda changes its addresses" in check(document, "eni-t5").primary.sentence
    assert "Lambda" not in check(document, "subnet-tasks").primary.sentence


def test_a_service_does_not_stand_for_the_hosts_of_an_empty_subnet():
    proxy = task(6, "sg-c") | {"RequesterManaged": True, "Description": "Network interface for DBProxy shop"}
    assert doubts(check(without_tasks(proxy), "subnet-tasks")) == {Invisible.NO_HOSTS}


def test_a_range_of_pods_is_still_checked_outside_their_vpc():
    document = with_pods()
    row(document, "Subnets", "subnet-spare")["VpcId"] = "vpc-h"
    assert None in doubts(check(document, "10.1.12.0/23"))


def test_pods_whose_node_is_blocked_get_the_fix_for_the_node():
    document = with_pods()
    admit_only(document, cidrs=["10.1.12.0/24"])
    pair = check(document, "subnet-tasks")
    assert doubts(pair) == {None}
    assert "CidrIp=10.1.11.0/24" in pair.primary.fix


@pytest.mark.parametrize(
    "signs",
    [{"InterfaceType": "agentic_ai"}, {"Description": "Created By Amazon Workspaces for AWS Account ID 111122223333"}],
)
def test_workspaces_and_agents_are_hosts(signs):
    managed = task(6, "sg-c") | {"RequesterManaged": True, "Description": ""} | signs
    assert check(without_tasks(task(), managed), "subnet-tasks").verdict == "blocked"


@pytest.mark.parametrize("left", [(), (task() | DETACHED,)], ids=["empty", "detached"])
def test_exposure_names_an_admitted_group_without_hosts(left):
    exposure = data_of(without_tasks(*left), "exposure", "eni-c")
    assert exposure["verdict"] == "closed"
    assert exposure["says"] == "no unregistered host can reach the HSMs now, but they admit sg-task"


@pytest.mark.parametrize(("tasks", "client"), [((), "sg-task"), ((task(),), "subnet-tasks")])
def test_exposure_does_not_name_a_group_that_is_registered_or_has_hosts(tasks, client):
    document = without_tasks(*tasks)
    admit_only(document, groups=["sg-task", "sg-hsm"])
    assert data_of(document, "exposure", client)["empty_groups"] == []


def test_exposure_says_how_to_accept_the_subnet_that_the_fix_for_a_group_admits(tmp_path):
    document = without_tasks(task(), name="transit")
    admit_only(document, cidrs=["10.1.12.0/24"])
    clients = (ClientEntry(name="tasks", source="sg-task"),)
    out = net(world_of(document), tmp_path, "exposure", clients=clients).out
    assert "subnet-tasks has hosts of the client sg-task" in out
    assert "clients.NAME.source subnet-tasks" in out
    assert data_of(document, "exposure", "sg-task", "subnet-tasks")["verdict"] == "closed"


@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "without a route"])
def test_a_range_whose_nat_gateway_no_longer_sends_is_not_called_allowed(is_deleted):
    document = private_nat_as_client()
    assert check(document, "10.1.9.0/24").verdict == "reachable"
    table = row(document, "RouteTables", "rtb-c")
    table["Routes"] = [route for route in table["Routes"] if "NatGatewayId" not in route]
    if is_deleted:
        document["snapshot"]["NatGateways"].clear()
        document["snapshot"]["NetworkInterfaces"].remove(row(document, "NetworkInterfaces", "eni-nat"))
    assert doubts(check(document, "10.1.9.0/24")) == {Invisible.NO_HOSTS}


def empty_beside_the_hsms():
    """An admitted subnet without hosts in the HSMs' VPC, whose default route leads to a NAT gateway elsewhere."""
    document = scenario("peering")
    document["snapshot"]["Subnets"].append(subnet("subnet-tasks", "vpc-h", "10.0.12.0/24"))
    row(document, "NetworkAcls", "acl-h")["Associations"].append({"SubnetId": "subnet-tasks"})
    row(document, "RouteTables", "rtb-h")["Routes"].append(NAT_ROUTE)
    admit_only(document, cidrs=["10.0.12.0/24"])
    return document


@pytest.mark.parametrize("source", ["subnet-tasks", "10.0.12.0/24"])
def test_an_admitted_empty_range_in_the_vpc_of_the_hsms_is_allowed(source):
    assert check(empty_beside_the_hsms(), source).verdict == "reachable"


def test_an_empty_range_in_the_vpc_of_the_hsms_is_not_checked_if_it_has_a_nat_gateway_without_a_route():
    document = empty_beside_the_hsms()
    gateway = interface("eni-nat", "subnet-tasks", "10.0.12.9", check=False) | {"InterfaceType": "nat_gateway"}
    document["snapshot"]["NetworkInterfaces"].append(gateway)
    assert doubts(check(document, "subnet-tasks")) == {Invisible.NO_HOSTS}


def test_an_empty_range_in_the_vpc_of_the_hsms_is_not_checked_if_a_route_to_them_has_lost_its_nat_gateway():
    document = empty_beside_the_hsms()
    dead_route = NAT_ROUTE | {"DestinationCidrBlock": "10.0.1.0/24", "State": "blackhole"}
    home = row(document, "Vpcs", "vpc-h")
    document["snapshot"]["RouteTables"].append(table("rtb-behind", home, ["sn-app"], dead_route, main=False))
    assert doubts(check(document, "subnet-tasks")) == {Invisible.NO_HOSTS}
