"""A plan that asks for HSMs looks at the account's quota first."""

from dataclasses import replace

import pytest
from support.cluster.safety_check_data import FakeGrounds
from support.command_run import hsmctl
from support.world import CLUSTER, World, three_hsms

from hsmctl.base.errors import ExitCode
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.creation_checks import Quota, hsm_quota_check

OTHER_CLUSTER = "cluster-b2b3c4d5e6f"


class Region(World):
    """A cluster of three HSMs in an account whose quota is six."""

    is_quota_readable = True

    def stand_in(self, connection):
        super().stand_in(connection)
        connection.outside[AwsClusterPlacement] = FakeGrounds(documented=not self.is_quota_readable)

    def plan(self, line):
        return hsmctl(self, *line.split(), "--cluster", CLUSTER, "--dry-run")


@pytest.fixture
def full_region():
    region = Region()
    other_hsms = tuple(replace(hsm, hsm_id=hsm.hsm_id[:-1] + "z") for hsm in three_hsms().hsms)
    region.plane.held[OTHER_CLUSTER] = replace(three_hsms(), cluster_id=OTHER_CLUSTER, hsms=other_hsms)
    return region


@pytest.mark.parametrize("line", ["hsm add", "cluster scale --to 4", f"hsm replace {three_hsms().hsms[0].hsm_id}"])
def test_hsms_of_other_clusters_count_towards_the_quota(full_region, line):
    ran = full_region.plan(line)
    assert ran.code == ExitCode.CONFLICT
    assert "6 of 6 HSMs are used" in ran.out


def test_the_quota_can_be_used_up():
    assert Region().plan("hsm add --count 3").code == ExitCode.OK


def test_a_removal_needs_no_quota(full_region):
    assert "quota" not in full_region.plan("cluster scale --to 2 -o wide").out


def test_an_hsm_that_is_deleted_first_makes_room_for_its_successor():
    region = Region()
    hsms = three_hsms().hsms
    more_hsms = tuple(
        replace(hsm, hsm_id=hsm.hsm_id[:-1] + "z", address=hsm.address + "1", eni_id=hsm.eni_id + "1") for hsm in hsms
    )
    region.plane.held[CLUSTER] = replace(three_hsms(), hsms=hsms + more_hsms)
    region.consoles.cluster.further_hsms = lambda: [hsm.hsm_id for hsm in more_hsms]
    ran = region.plan(f"hsm replace {hsms[0].hsm_id} --keep-ip -o wide")
    assert hsms[0].address in ran.out
    assert "quota" not in ran.out


def test_the_documented_default_only_warns(full_region):
    full_region.is_quota_readable = False
    ran = full_region.plan("hsm add")
    assert ran.code == ExitCode.OK
    assert "AWS may refuse a new HSM" in ran.out + ran.err


def test_the_documented_default_is_not_mentioned_while_it_has_room():
    region = Region()
    region.is_quota_readable = False
    ran = region.plan("hsm add")
    assert "AWS may refuse" not in ran.out + ran.err


@pytest.mark.parametrize("line", ["cluster scale --to 330", "cluster scale --per-az 11", "hsm add --count 30"])
def test_a_size_that_no_cluster_can_have_is_refused_whatever_the_quota(line):
    region = Region()
    region.is_quota_readable = False
    ran = region.plan(line)
    assert ran.code == ExitCode.CONFLICT
    assert "at most 28" in ran.err


def test_an_hsm_that_is_named_by_id_and_address_counts_once():
    hsm = three_hsms().hsms[0]
    assert Region().plan(f"hsm remove {hsm.hsm_id} {hsm.address}").out == Region().plan(f"hsm remove {hsm.hsm_id}").out


def test_more_hsms_than_the_quota_are_no_share_of_it():
    why = hsm_quota_check(32, 1, Quota(value=6, documented=True), "").why
    assert why.startswith("the region has 32 HSMs, the quota is 6")
