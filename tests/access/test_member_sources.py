"""A security group or a subnet as the source of a client: in the file, and in the rules that admit it."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.world import World, connected, lab_context, three_hsms

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.cluster.admission import Admissions
from hsmctl.cluster.io.security_groups import AwsClusterGroups

GROUP = "sg-0a1b2c3d"
SUBNET = "subnet-0a1b2c3d"
PREFIX = "10.1.12.0/24"
CLUSTER = replace(three_hsms(), vpc_id="vpc-1", security_group="")


class TaskGroups(AwsClusterGroups):
    """Two tasks with one group in one subnet."""

    def __init__(self, vpc_id, group_name="tasks"):
        super().__init__(SimpleNamespace())
        self.member = {"VpcId": vpc_id, "SubnetId": SUBNET, "Groups": [{"GroupId": GROUP, "GroupName": group_name}]}

    def _interfaces(self, *_):
        return [
            self.member | {"NetworkInterfaceId": f"eni-{host}", "PrivateIpAddress": f"10.1.12.{host}"}
            for host in (5, 6)
        ]

    def _subnet_prefixes(self, _, subnet_ids):
        return dict.fromkeys(subnet_ids, PREFIX)


@pytest.mark.parametrize(
    ("source", "is_valid"), [(GROUP, True), (SUBNET, True), ("sg-tasks", False), ("subnet-", False)]
)
def test_the_file_takes_their_ids(tmp_path, source, is_valid):
    (tmp_path / "config.toml").write_text(
        f"[context.prod]\nregion = 'eu-central-1'\n[[context.prod.clients]]\nname = 'tasks'\nsource = '{source}'\n"
    )
    ran = hsmctl(World(), "config", "check", folder=tmp_path)
    assert (ran.code == ExitCode.OK) == is_valid, ran
    assert ("is not an instance" in ran.out + ran.err) != is_valid


@pytest.mark.parametrize(
    ("source", "groups", "peer"),
    [
        (GROUP, TaskGroups("vpc-1"), GROUP),
        (GROUP, TaskGroups("vpc-2"), PREFIX),
        (GROUP, TaskGroups("vpc-1", "default"), PREFIX),
        (SUBNET, TaskGroups("vpc-1"), PREFIX),
    ],
)
def test_client_add_chooses_one_rule_for_all_members(source, groups, peer):
    context = replace(lab_context(), clients=(ClientEntry(name="tasks", source=source),))
    assert connected({AwsClusterGroups: groups}, context).use(Admissions).missing_peers(CLUSTER, "tasks") == (peer,)


@pytest.mark.parametrize(("source", "peer"), [(GROUP, GROUP), (SUBNET, PREFIX)])
def test_a_new_cluster_admits_the_group_or_the_prefix_of_the_subnet(source, peer):
    groups = TaskGroups("vpc-1")
    assert groups.peers_without_rule(CLUSTER, groups.prefixes(source, CLUSTER.region)) == (peer,)
