"""Without a manifest, a restore test compares the backup with the cluster itself, and says what that leaves out."""

from dataclasses import replace

import pytest
from support.recovery.drill_world import BACKUP, DrillWorld, reported
from support.sync.applications import hold_keys, owned_key, stored_password
from support.world import CLUSTER, lab_context

from hsmctl.base.errors import ExitCode
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.rules.past_drills import unresolved_failure
from hsmctl.recovery.manifests import Manifests
from hsmctl.screens.state.facts.change_notice import notice_of_run
from hsmctl.screens.state.facts.running_change import RunningChange

WEAKER = "the backup is compared with the cluster as it is now"


def failure(world):
    return unresolved_failure(CLUSTER, world.hsmctl(folder=world.folder).use(Backups).drills())


def test_the_first_test_takes_one_command_and_says_what_it_leaves_out(tmp_path):
    world = DrillWorld(tmp_path)
    ran = world.drill("-o", "json")
    result = ran.document["data"]
    assert (ran.code, result["verdict"], world.left()) == (0, "passed", set())
    assert WEAKER in result["notes"][0]
    assert WEAKER in ran.err


def test_a_refused_password_ends_it_before_anything_is_billed(tmp_path):
    world = DrillWorld(tmp_path)
    hold_keys(world, owned_key(1, "cards", "payments"))
    passwords = {"payments": stored_password(tmp_path, "payments", "not the password")}
    ran = world.drill(context=replace(lab_context(), passwords=passwords))
    assert ran.code == ExitCode.CONFLICT
    assert "cannot list the keys of payments" in ran.err
    assert "CreateCluster" not in ran.err


def test_the_result_in_the_ui_says_what_was_left_out(tmp_path):
    world = DrillWorld(tmp_path)
    world.drill()
    (operation,) = world.hsmctl(folder=tmp_path).operations.all()
    at = operation.started_at
    notice = notice_of_run(RunningChange(plan=operation.plan, began=at, ended=at, results=operation.found))
    assert WEAKER in " ".join(notice.lines)


def test_a_test_with_a_signed_manifest_takes_none(tmp_path):
    world = DrillWorld(tmp_path)
    signed = world.sign("-o", "name").out.strip()
    ran = world.drill("-o", "json")
    assert ran.document["data"]["manifest"] == signed
    assert WEAKER not in ran.out + ran.err


def test_no_later_test_relies_on_the_manifest_that_a_test_took(tmp_path):
    world = DrillWorld(tmp_path)
    world.drill()
    assert not world.hsmctl(folder=tmp_path).use(Manifests).stored_files(CLUSTER)
    world.consoles.cluster.keys = world.backup.keys = (*world.backup.keys, reported(6))
    assert "all 6 keys" in world.drill().out


def test_a_dry_run_takes_no_manifest(tmp_path):
    world = DrillWorld(tmp_path)
    ran = world.run("backup", "drill", "--dry-run")
    assert (ran.code, world.journal.written) == (0, [])
    assert WEAKER in ran.out
    assert not (tmp_path / "manifests").exists()


def test_a_key_that_the_backup_lacks_fails_it_until_the_test_is_repeated_with_that_manifest(tmp_path):
    world = DrillWorld(tmp_path)
    complete, world.backup.keys = world.backup.keys, world.backup.keys[1:]
    ran = world.drill("-o", "json")
    assert ran.code == ExitCode.NO
    world.backup.keys = complete
    assert world.drill("--manifest", ran.document["data"]["manifest"]).code == 0
    assert failure(world) is None


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_failure_ends_if_the_key_is_restored_and_not_because_the_cluster_lost_it_too(tmp_path, is_restored):
    world = DrillWorld(tmp_path)
    complete, world.backup.keys = world.backup.keys, world.backup.keys[1:]
    assert world.drill().code == ExitCode.NO
    world.clock.sleep(60)
    world.consoles.cluster.keys = world.backup.keys = complete if is_restored else complete[1:]
    assert world.drill().code == 0
    assert (failure(world) is None) is is_restored


def delete_cluster(world):
    del world.plane.held[CLUSTER]


def delete_hsms(world):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsms=())


@pytest.mark.parametrize(
    ("spoil", "options"), [(delete_cluster, ()), (delete_hsms, ()), (lambda _: None, ("--signer", "signer.pem"))]
)
def test_a_manifest_is_needed_if_the_cluster_cannot_be_listed_or_a_signer_is_demanded(tmp_path, spoil, options):
    world = DrillWorld(tmp_path)
    spoil(world)
    ran = world.drill("--backup", BACKUP, *options)
    assert (ran.code, world.plane.bought) == (ExitCode.CONFLICT, 0)
    assert f"no manifest of {CLUSTER}" in ran.err
