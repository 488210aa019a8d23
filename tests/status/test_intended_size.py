"""The intended size of a cluster, parked clusters and restore tests, and the advice about them."""

import re
import shlex
from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.healthy.shaped_world import USER, ShapedWorld
from support.healthy.shapes import PASSWORD, Shape
from support.schema_check import validate
from support.world import CLUSTER, World

from hsmctl.aws.cluster import BackupState, HsmState
from hsmctl.base.errors import Denied, ExitCode
from hsmctl.screens.state.session.context_session import ContextSession


@pytest.fixture
def shaped(tmp_path):
    def make(settings="", **changes):
        world = ShapedWorld(Shape(**changes), tmp_path)
        for setting in settings.split():
            assert world.run("config", "set", f"cluster.orders.{setting}").code == ExitCode.OK
        return world

    return make


def next_commands(world):
    return re.findall(r"next: hsmctl (.*) --context prod", world.run("status").out)


def change_last_backup(world, **changes):
    *older, last = world.plane.backup_list
    world.plane.backup_list = (*older, replace(last, **changes))


@pytest.mark.parametrize(
    ("hsms", "settings", "addition", "intent"),
    [
        ((1, 0, 0), "", "", f"cluster.{CLUSTER}.min_hsms 1"),
        ((0, 0, 0), "min_hsms=1", "", "cluster.orders.min_hsms 0"),
        ((1, 1, 1), "min_hsms=4", "", "cluster.orders.min_hsms 3"),
        ((1, 0, 0), "min_azs=2", "", "cluster.orders.min_hsms 1 cluster.orders.min_azs 1"),
        ((5, 0, 0), "", " --zone us-east-1b", f"cluster.{CLUSTER}.min_azs 1"),
        ((2, 2, 0), "min_azs=3", " --zone us-east-1c", "cluster.orders.min_azs 2"),
    ],
)
def test_a_cluster_below_its_size_can_grow_or_state_it(shaped, hsms, settings, addition, intent):
    world = shaped(settings, hsms_by_zone=hsms)
    assert next_commands(world) == [f"hsm add {CLUSTER}{addition} --update-clients", f"config set {intent}"]


def test_stating_the_size_is_offered_with_one_or(shaped):
    assert "Or state that this size is intended" in shaped(hsms_by_zone=(1, 0, 0)).run("status").out


def test_scripts_are_never_told_to_lower_the_size(shaped):
    (cluster,) = shaped(has_one_subnet=True).run("status", "-o", "json").document["data"]["clusters"]
    assert cluster["findings"][0]["way_out"] is None


def test_with_one_subnet_only_a_restore_helps(shaped):
    assert "only a restore" in shaped(has_one_subnet=True).run("status").out


def test_creating_a_cluster_with_one_subnet_warns():
    ran = hsmctl(World(), "cluster", "create", "--subnet", "subnet-a", "--allow-single-az", "dev", "--dry-run")
    assert "only a restore" in " ".join((ran.out + ran.err).split())


@pytest.mark.parametrize("value", ["-1", "29", "two"])
def test_a_size_is_a_possible_number_of_hsms(shaped, value):
    assert shaped().run("config", "set", f"cluster.orders.min_hsms={value}").code == ExitCode.USAGE


def test_a_key_store_needs_two_azs_whatever_is_intended(shaped):
    assert shaped("min_hsms=1", hsms_by_zone=(1, 0, 0), has_key_store=True).run("status").code == ExitCode.NO


def test_the_size_loosens_no_guard(shaped):
    assert shaped("min_hsms=0").run("cluster", "scale", "--to", "1", "--dry-run").code == ExitCode.CONFLICT


@pytest.mark.parametrize(("setting", "code"), [("min_hsms=0", ExitCode.OK), ("min_hsms=1", ExitCode.CONFLICT)])
def test_parking_needs_no_override_if_the_cluster_may_have_no_hsms(shaped, setting, code):
    assert shaped(setting).run("cluster", "scale", "--to", "0", "--dry-run").code == code


@pytest.mark.parametrize(("settings", "code"), [("", ExitCode.NO), ("min_hsms=1", ExitCode.OK)])
@pytest.mark.parametrize("rule", ["AV-01", "AV-02", "AV-08"])
def test_the_audit_judges_by_the_size(shaped, rule, settings, code):
    assert shaped(settings, hsms_by_zone=(1, 0, 0)).run("posture", "check", "--rule", rule).code == code


async def test_the_ui_knows_the_size_before_the_status(shaped):
    world = shaped("min_hsms=1", hsms_by_zone=(1, 0, 0))
    session = ContextSession(world.hsmctl(world.context), lambda _: None)
    await session.look()
    assert session.fleet.problems[CLUSTER] == ()


@pytest.mark.parametrize("check", ["status", "sync check", "client check", "net explain", "key lint"])
@pytest.mark.parametrize(("parked_by", "settings"), [("aws", ""), ("hsmctl", "min_hsms=1")])
def test_a_cluster_that_should_have_hsms_is_not_parked(shaped, parked_by, settings, check):
    assert shaped(settings, parked_by=parked_by).run(*check.split()).code != ExitCode.OK


def test_a_failed_hsm_is_not_parking(shaped):
    world = shaped("min_hsms=0", hsms_by_zone=(1, 0, 0))
    world.plane.held[CLUSTER] = replace(world.cluster, hsms=(replace(world.cluster.hsms[0], state=HsmState.DEGRADED),))
    assert "no HSM is active" in world.run("status").out


@pytest.mark.parametrize("check", ["sync check", "client check"])
def test_a_check_before_the_size_was_stated_leaves_no_problem(shaped, check):
    world = shaped(parked_by="aws")
    world.run(*check.split())
    world.run("config", "set", "cluster.orders.min_hsms=0")
    assert world.run("status").code == ExitCode.OK


@pytest.mark.parametrize("check", ["net explain", "net probe", "key lint", "cluster capacity", "cluster what-if"])
def test_a_check_that_needs_hsms_says_that_the_cluster_is_parked(shaped, check):
    validate(shaped("min_hsms=0", parked_by="aws").run(*check.split(), "-o", "json").document, "cluster.parked@1")


@pytest.mark.parametrize("words", ["sync check --via each-hsm", "sync watch --count 1", "sync check -o prometheus"])
def test_every_way_to_check_a_parked_cluster_passes(shaped, words):
    assert shaped("min_hsms=0", parked_by="aws").run(*words.split()).code == ExitCode.OK


@pytest.mark.parametrize(("retention", "days", "code"), [(90, 82, 0), (90, 84, 1), (7, 3, 0), (7, 4, 1)])
def test_the_last_backup_is_reported_before_its_retention_ends(shaped, retention, days, code):
    world = shaped("min_hsms=0", parked_by="aws")
    world.plane.held[CLUSTER] = replace(world.cluster, backup_retention_days=retention)
    world.clock.sleep(timedelta(days=days).total_seconds())
    assert world.run("status").code == code


def test_the_advice_saves_a_last_backup_that_was_purged(shaped):
    world = shaped("min_hsms=0", parked_by="aws")
    world.clock.sleep(timedelta(days=91).total_seconds())
    change_last_backup(world, state=BackupState.PENDING_DELETION)
    for verb in ("backup restore", "backup retain"):
        command = next_commands(world)[0]
        assert command.startswith(verb)
        world.run(*command.split())
    assert world.run("status").code == ExitCode.OK


@pytest.mark.parametrize("check", ["status", "backup check", "recovery report", "sync check"])
def test_a_parked_cluster_needs_a_backup(shaped, check):
    world = shaped("min_hsms=0", parked_by="aws")
    world.plane.backup_list = ()
    ran = world.run(*check.split())
    assert "parked cluster has no READY backup" in ran.out + ran.err


@pytest.mark.parametrize(("check", "code"), [("status", ExitCode.PARTIAL), ("sync check", ExitCode.UNKNOWN)])
def test_unread_backups_of_a_parked_cluster_are_unknown(shaped, check, code):
    def deny(*_):
        raise Denied("cloudhsm:DescribeBackups", "not authorized")

    world = shaped("min_hsms=0", parked_by="aws")
    world.plane.backups = deny
    assert world.run(*check.split()).code == code


def test_a_temporary_cluster_is_judged_once_no_restore_test_can_be_using_it(shaped):
    world = shaped(has_restore_test=True)
    world.clock.sleep(timedelta(hours=3).total_seconds())
    assert "if it fails, the cluster is down" in world.run("status").out


def test_counts_alone_do_not_pass_once_there_is_a_client_host(shaped):
    world = shaped("count_only=true", has_other_team=True)
    assert world.run("sync", "check", "--require-keys").code == ExitCode.PARTIAL


def test_after_the_advised_setting_the_next_step_is_the_check(shaped, tmp_path):
    world = shaped()
    world.run("config", "set", "passwords.admin", f"file:{tmp_path}/password")
    settings = world.config.read_text()
    changed = world.run("user", "change-password", USER, "--sink", f"file:{tmp_path}/rotated")
    assert changed.code == ExitCode.OK, changed.err
    world.config.write_text(settings)
    world.run("sync", "check")
    (advice,) = next_commands(world)
    assert advice.startswith("config set")
    world.run(*shlex.split(advice))
    assert next_commands(world) == ["sync check orders"]


def test_a_password_that_is_stored_by_hand_leads_to_the_check(shaped, tmp_path):
    world = shaped()
    (tmp_path / "password").write_text("replaced last week")
    world.run("sync", "check")
    (tmp_path / "password").write_text(PASSWORD)
    assert next_commands(world) == ["sync check orders"]


@pytest.mark.parametrize("hosts", [(), ("app1",)])
def test_the_metrics_say_where_counts_are_enough(shaped, tmp_path, hosts):
    shaped("count_only=true", hosts=hosts).run("metrics", "write", str(tmp_path / "hsmctl.prom"))
    assert ("hsmctl_count_only{" in (tmp_path / "hsmctl.prom").read_text()) is (not hosts)
