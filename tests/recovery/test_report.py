"""The report names what is missing in order, and calls no region ready that it has not seen."""

import re
from dataclasses import replace
from datetime import timedelta

import pytest
from botocore.exceptions import ClientError
from support.recovery.drill_world import BACKUP, DrillWorld
from support.world import CLUSTER, NOW, REGION, ZONES, FakeAws, FakePlane, aws_context, hsm, three_hsms

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import aws_source
from hsmctl.cluster.rules.creation_checks import Quota

WEST = "eu-west-1"
COPY = Backup(
    backup_id="backup-copy", state=BackupState.READY, created=NOW, source_backup=BACKUP, source_cluster=CLUSTER
)
CLONE = replace(
    three_hsms(),
    cluster_id="cluster-clone",
    source_backup_id=COPY.backup_id,
    hsms=tuple(hsm(f"hsm-{place}", zone, f"10.9.{place}.1") for place, zone in enumerate(ZONES)),
)


class Secrets(dict):
    """The secrets and parameters of a region, by name."""

    error = "ResourceNotFoundException"

    def describe_secret(self, **request):
        (name,) = request.values()
        if name not in self:
            raise ClientError({"Error": {"Code": self.error}}, "DescribeSecret")
        return self[name]

    get_parameter = describe_secret

    def list_tags_for_resource(self, **request):
        if self.error == "AccessDeniedException":
            raise ClientError({"Error": {"Code": self.error}}, "ListTagsForResource")
        if request["ResourceId"] not in self:
            raise ClientError({"Error": {"Code": "InvalidResourceId"}}, "ListTagsForResource")
        return {"TagList": []}


class TwoRegions(FakeAws):
    def __init__(self, plane):
        super().__init__(plane)
        self.west = FakePlane()
        self.west.backup_list = ()
        self.west_secrets = Secrets()

    def regions(self):
        return [REGION, WEST]

    def plane_in(self, region, tries):
        return self.west

    def client(self, service, region):
        assert region == WEST
        return self.west_secrets


@pytest.fixture
def world(tmp_path):
    made = DrillWorld(tmp_path)
    made.aws = TwoRegions(made.plane)
    return made


def missing(world, *words):
    data = world.run("recovery", "report", "-o", "json", *words).document["data"]
    return {each["topic"]: each["level"] for each in data["home"] + data["standby"] if each["level"] != "ok"}


def test_the_list_of_things_to_do_is_in_order_and_ends(world):
    assert list(missing(world, "--to", WEST)) == ["manifest", "proof", "backup copy", "clone", "client hosts"]
    world.sign()
    world.drill()
    assert missing(world) == {"backup copy": "bad"}
    world.aws.west.backup_list = (COPY,)
    assert missing(world) == {"clone": "warn", "client hosts": "warn"}
    world.aws.west.held[CLONE.cluster_id] = CLONE
    assert missing(world) == {"client hosts": "warn"}
    world.clients.ids, world.clients.hosts["app2"] = (CLONE.cluster_id,), ("10.9.0.1",)
    assert world.run("recovery", "report", "-o", "nagios").code == 0
    world.clock.sleep(timedelta(days=91).total_seconds())
    assert missing(world) == {"backup": "bad", "manifest": "warn", "proof": "bad"}


@pytest.mark.parametrize(
    ("hours", "source", "level"),
    [(23, BackupState.READY, "warn"), (27, BackupState.READY, "bad"), (1, BackupState.PENDING_DELETION, "bad")],
)
def test_a_restored_cluster_has_a_day_while_its_source_is_kept(world, hours, source, level):
    world.plane.backup_list = (replace(COPY, source_cluster="cluster-other", state=source),)
    created = NOW - timedelta(hours=hours)
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], source_backup_id=COPY.backup_id, created=created)
    assert missing(world) == {"backup": level, "manifest": "warn", "proof": level, "backup copy": level}


def test_a_restored_cluster_with_a_backup_needs_a_drill(world):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], source_backup_id=BACKUP, created=NOW)
    assert missing(world)["proof"] == "bad"


def test_a_failed_backup_and_its_copy_count_until_it_passes(world):
    older = Backup(backup_id="backup-older", state=BackupState.READY, cluster_id=CLUSTER, created=NOW - timedelta(1))
    world.plane.backup_list += (older,)
    world.aws.west.backup_list = (COPY,)
    world.sign()
    world.plane.full_zones = set(ZONES)
    assert "hsmctl backup drill --backup backup-older" in world.drill().out
    world.plane.full_zones = set()
    world.drill("--backup", "backup-older")
    assert list(missing(world))[:2] == ["failed drill", "backup copy"]
    world.drill()
    assert "bad" not in missing(world).values()


@pytest.mark.parametrize(("documented", "level"), [(False, "bad"), (True, "unknown")])
def test_a_quota_must_allow_as_many_hsms(world, documented, level):
    world.recovery.hsm_quota = Quota(2, documented)
    assert missing(world, "--to", WEST)["HSM quota"] == level


def test_a_region_that_does_not_answer_is_unknown(world):
    world.aws.west.error = Unreachable(WEST, "no answer")
    assert missing(world)["backup copy"] == "unknown"


def password_findings(world, source):
    context = replace(aws_context(), passwords={"admin": aws_source(source)})
    data = world.run("recovery", "report", "-o", "json", context=context).document["data"]
    return [finding for finding in data["standby"] if finding["topic"] == "passwords"]


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("secretsmanager:hsm/admin#password", "hsm/admin"),
        (f"secretsmanager:arn:aws:secretsmanager:{REGION}:111122223333:secret:hsm/admin-a1B2c3", "hsm/admin"),
        ("ssm:/hsm/admin", "/hsm/admin"),
    ],
)
def test_a_password_in_the_home_region_is_a_warning_until_the_standby_has_it(world, source, name):
    world.aws.west.backup_list = (COPY,)
    (finding,) = password_findings(world, source)
    assert finding["level"] == "warn"
    assert finding["says"] == f"the password of admin can be read only in {REGION}"
    world.aws.west_secrets[name] = {}
    (finding,) = password_findings(world, source)
    assert finding["level"] == "ok"


def test_a_password_is_named_before_there_is_a_standby_region(world):
    (finding,) = password_findings(world, "secretsmanager:hsm/admin")
    assert finding["names"] == ["admin"]


def test_a_password_in_another_region_is_no_finding(world):
    assert not password_findings(world, f"secretsmanager:arn:aws:secretsmanager:{WEST}:111122223333:secret:admin")


def test_a_deleted_copy_of_a_password_does_not_count(world):
    world.aws.west.backup_list = (COPY,)
    world.aws.west_secrets["hsm/admin"] = {"DeletedDate": NOW}
    (finding,) = password_findings(world, "secretsmanager:hsm/admin")
    assert finding["level"] == "warn"


def test_a_copy_that_iam_hides_is_only_a_warning(world):
    world.aws.west.backup_list = (COPY,)
    world.aws.west_secrets.error = "AccessDeniedException"
    (finding,) = password_findings(world, "secretsmanager:hsm/admin")
    assert finding["level"] == "warn"
    assert "secretsmanager:DescribeSecret denied" in finding["says"]
    assert re.search("hsmctl iam policy viewer(?! --s)", finding["fix"])


def test_a_role_that_may_only_read_a_parameter_finds_its_copy(world):
    world.aws.west.backup_list = (COPY,)
    world.aws.west_secrets.error = "AccessDeniedException"
    world.aws.west_secrets["/hsm/admin"] = {}
    (finding,) = password_findings(world, "ssm:/hsm/admin")
    assert finding["level"] == "ok"


def test_the_own_region_cannot_take_over(world):
    assert world.run("recovery", "report", "--to", REGION).code == 2


def test_the_loss_of_the_region_says_what_the_other_one_has(world):
    world.aws.west.backup_list = (COPY,)
    ran = world.run("cluster", "what-if", "--region", REGION)
    assert ran.code == 1
    assert f"backup-copy in {WEST}" in ran.out
    assert "none left" in ran.out
