"""Every healthy network is broken in each part of its path, and loses all its hosts."""

import json

import pytest
from support.net.collected_networks import answers, collect
from support.net.connectivity import NAMES, row, scenario
from support.net.healthy_paths import HEALTHY_PATHS
from support.net.inspected_networks import add_subnet
from support.net.network_rows import ANYWHERE, group, interface, route
from support.net.network_world import SnapshotNetwork, collected
from support.world import ACCOUNT

pytestmark = pytest.mark.extended

BREAKS = [
    pytest.param(name, damage, id=f"{name}: {how}")
    for name, path in HEALTHY_PATHS.items()
    for how, damage in path.breaks()
]
IN_A_VPC = [name for name, path in HEALTHY_PATHS.items() if path.make()["client"]["kind"] == "eni"]
LEFT_BEHIND = {
    "nothing": None,
    "a detached interface": {"Status": "available"},
    "a control plane": {
        "Description": "Amazon EKS shop",
        "OwnerId": ACCOUNT,
        "Attachment": {"InstanceOwnerId": "444444444444"},
    },
    "a database": {"Description": "RDSNetworkInterface", "RequesterManaged": True},
    "a proxy": {"Description": "Network interface for DBProxy shop", "RequesterManaged": True},
    "a NAT gateway": {"InterfaceType": "nat_gateway", "Groups": []},
    "a load balancer": {"InterfaceType": "network_load_balancer", "Groups": []},
}


def first_path(document):
    """The answer about the first HSM, from no more than the collector has read."""
    return answers(collected(document).document | {"platform": document["platform"]})[0]


def test_every_reachable_scenario_is_listed():
    assert {name for name in NAMES if scenario(name)["expect"]["verdict"] == "REACHABLE"} <= set(HEALTHY_PATHS)


@pytest.mark.parametrize("name", HEALTHY_PATHS)
def test_a_healthy_network_raises_no_alarm(name):
    assert first_path(HEALTHY_PATHS[name].make()).visible_verdict == "reachable"


@pytest.mark.parametrize(("name", "damage"), BREAKS)
def test_a_broken_part_is_found(name, damage):
    document = HEALTHY_PATHS[name].make()
    damage(document)
    assert first_path(document).visible_verdict in ("blocked", "degraded")


def without_hosts(name, left_behind):
    """Return the network without its client, and its sources. Something is left in a subnet that reaches nothing."""
    document = HEALTHY_PATHS[name].make()
    snapshot = document["snapshot"]
    host = row(document, "NetworkInterfaces", document["client"]["id"])
    own_subnet = row(document, "Subnets", host["SubnetId"])
    start = own_subnet["CidrBlock"].rsplit(".", 2)[0]
    interfaces = snapshot["NetworkInterfaces"]
    interfaces[:] = [kept for kept in interfaces if kept["NetworkInterfaceId"] not in ("eni-app", "eni-c", "eni-same")]
    snapshot["SecurityGroups"].append(group("sg-workers") | {"IpPermissionsEgress": []})
    add_subnet(document, "left", own_subnet["VpcId"], f"{start}.14.0/24", route(ANYWHERE, "igw-1"))
    row(document, "NetworkAcls", "acl-left")["Entries"] = []
    if left_behind:
        interfaces.append(interface("eni-left", "sn-left", f"{start}.14.5", "sg-workers") | left_behind)
    document["snapshot"] = json.loads(json.dumps(snapshot).replace('"sn-left"', '"subnet-left"'))
    return document, {"group": "sg-workers", "subnet": "subnet-left", "range": f"{start}.0.0/20"}


@pytest.mark.parametrize("kind", ["group", "subnet", "range"])
@pytest.mark.parametrize(
    ("name", "left"),
    [
        pytest.param(name, left, marks=() if name == "peering" or left == "a proxy" else pytest.mark.slow)
        for name in IN_A_VPC
        for left in LEFT_BEHIND
    ],
)
def test_a_client_without_hosts_raises_no_alarm_and_gets_no_fix(name, left, kind):
    document, sources = without_hosts(name, LEFT_BEHIND[left])
    pair = answers(collect(document, SnapshotNetwork(document["snapshot"]), sources[kind]).document)[0]
    alarms = [finding for finding in pair.findings if finding.decides and not finding.invisible]
    repairs = [finding for finding in pair.findings if finding.steps and not finding.only_shows_details]
    assert alarms + repairs == []
