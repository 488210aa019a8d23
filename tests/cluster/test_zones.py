"""A zone without CloudHSM is left out where AWS lists the zones, and after a refusal where it does not."""

from dataclasses import replace

import pytest
from botocore.exceptions import ClientError
from support.cluster.safety_check_data import FakeGrounds
from support.command_run import hsmctl
from support.initialization.empty_region import UP, EmptyRegion
from support.world import CLUSTER, ZONES, FakePlane, World, three_hsms

from hsmctl.aws.errors import CloudHsmRefusal, aws_errors
from hsmctl.base.errors import ExitCode
from hsmctl.cluster.io.subnets import AwsClusterPlacement

FIRST, LACKING, THIRD = ZONES


class RefusingPlane(FakePlane):
    refused_zones = (LACKING,)
    code = "CloudHsmInvalidRequestException"

    def create_hsm(self, cluster_id, zone, address=None):
        if zone in self.refused_zones:
            with aws_errors("cloudhsm:CreateHsm"):
                raise ClientError({"Error": {"Code": self.code}, "ResponseMetadata": {"HTTPStatusCode": 400}}, "")
        return super().create_hsm(cluster_id, zone, address)


class Region(World):
    """The cluster has three subnets, and an HSM in the first."""

    def __init__(self, folder):
        super().__init__(plane=RefusingPlane(replace(three_hsms(), hsms=three_hsms().hsms[:1])))
        self.folder = folder
        self.listed = frozenset()
        self.full_zone = ""

    def stand_in(self, connection):
        super().stand_in(connection)
        subnets = tuple(replace(net, free=0) if net.zone == self.full_zone else net for net in FakeGrounds().known)
        connection.outside[AwsClusterPlacement] = FakeGrounds(zones=frozenset(self.listed), known=subnets)

    def run(self, line):
        return hsmctl(self, *line.split(), folder=self.folder)

    @property
    def zones(self):
        return sorted(hsm.zone for hsm in self.plane.held[CLUSTER].hsms)


@pytest.fixture
def region(tmp_path):
    return Region(tmp_path)


GROWING = ["hsm add --count 2", "cluster scale --to 3"]


@pytest.mark.parametrize("line", GROWING)
def test_an_unlisted_zone_is_left_out(region, line):
    region.listed = {FIRST, THIRD}
    assert f"does not list CloudHSM in {LACKING}" in region.run(line).err
    assert region.zones == [FIRST, FIRST, THIRD]


@pytest.mark.parametrize("line", GROWING)
def test_a_full_subnet_is_left_out(region, line):
    region.full_zone = LACKING
    assert f"no free address in the subnet of {LACKING}" in region.run(line).err
    assert region.zones == [FIRST, FIRST, THIRD]


def test_the_list_is_only_an_indication(region):
    region.listed = {THIRD}
    region.plane.refused_zones = ()
    ran = region.run(f"hsm add --zone {LACKING}")
    assert "may refuse" in ran.err
    assert f"CloudHSM in {FIRST}" not in ran.err
    assert region.zones == [FIRST, LACKING]


@pytest.mark.parametrize(("letters", "code"), [("abc", ExitCode.OK), ("ab", ExitCode.CONFLICT)])
def test_a_new_cluster_needs_two_zones_with_cloudhsm(region, letters, code):
    region.listed = {FIRST, THIRD}
    ran = region.run("cluster create --dry-run" + "".join(f" --subnet subnet-{letter}" for letter in letters))
    assert f"does not list CloudHSM in {LACKING}" in ran.out
    assert ran.code == code


@pytest.mark.parametrize("code", ["CloudHsmInvalidRequestException", "CloudHsmServiceException"])
@pytest.mark.parametrize("line", GROWING)
def test_a_refusal_names_another_zone_which_the_next_run_uses(region, line, code):
    region.plane.code = code
    assert f"--zone {THIRD}" in region.run(line).err
    assert region.run(line).code == ExitCode.OK
    assert region.zones == [FIRST, FIRST, THIRD]


@pytest.mark.parametrize(
    "code", ["CloudHsmResourceLimitExceededException", "AccessDenied", "CloudHsmInternalFailureException"]
)
def test_other_errors_are_not_held_against_the_zone(region, code):
    region.plane.code = code
    assert "--zone" not in region.run("hsm add").err
    assert f"create an HSM in {LACKING}" in region.run("hsm add --dry-run -o wide").out


def test_a_zone_with_an_hsm_is_not_said_to_lack_cloudhsm(region):
    region.plane.refused_zones = ZONES
    assert "no CloudHSM" not in region.run(f"hsm add --zone {FIRST}").err


def test_a_refusal_is_forgotten_after_a_day(region):
    region.run("hsm add")
    region.clock.sleep(25 * 3600)
    assert f"create an HSM in {LACKING}" in region.run("hsm add --dry-run").out


def test_a_later_success_clears_a_refusal(region):
    region.run("hsm add")
    region.plane.refused_zones = ()
    region.run(f"hsm add --zone {LACKING}")
    assert "refused" not in region.run("hsm add --dry-run").out


def test_a_zone_whose_hsm_failed_is_not_chosen_again(region):
    region.plane.refused_zones = ()
    region.plane.full_zones = {LACKING}
    region.run("hsm add")
    assert f"create an HSM in {THIRD}" in region.run("cluster scale --to 2 --dry-run").out


def test_if_every_zone_refuses_they_take_turns(region):
    region.plane.held[CLUSTER] = replace(three_hsms(), hsms=())
    region.plane.refused_zones = ZONES
    for zone in (*ZONES, FIRST, LACKING):
        assert f"refused in {zone}" in region.run("hsm add").err


@pytest.mark.parametrize("lacking", ZONES)
def test_cluster_up_is_finished_in_the_other_zones(tmp_path, lacking):
    region = EmptyRegion(tmp_path)
    create_hsm = region.plane.create_hsm

    def refusing(cluster_id, zone, address=None):
        if zone == lacking:
            raise CloudHsmRefusal("cloudhsm:CreateHsm refused", "invalid request")
        return create_hsm(cluster_id, zone, address)

    region.plane.create_hsm = refusing
    assert f"refused in {lacking}" in region.run(*UP).err
    assert region.run(*UP).code == ExitCode.OK
    (cluster,) = region.plane.held.values()
    assert len(cluster.active_hsms) == 3


def test_adding_to_a_named_zone_says_nothing_of_another(region):
    region.listed = {FIRST, THIRD}
    assert f"CloudHSM in {LACKING}" not in region.run(f"hsm add --zone {FIRST}").err
