"""A restore test fails only for what the cluster had when the backup was taken."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.recovery.drill_world import DrillWorld, reported
from support.sync.applications import hold_keys, owned_key
from support.world import HSMS, NOW

from hsmctl.base.errors import Denied

MINUTE = timedelta(minutes=1)
TAKEN = NOW + 60 * MINUTE
DELETE = "CN_TOMBSTONE_OBJECT"
PASSED, FAILED, UNKNOWN = 0, 1, 3


def sign_before_backup(world):
    world.sign()
    world.plane.backup_list = (replace(world.plane.backup_list[0], created=TAKEN),)
    world.log(TAKEN, "CN_BACKUP_BEGIN")
    world.clock.sleep(7200)
    return world


@pytest.fixture
def world(tmp_path):
    return sign_before_backup(DrillWorld(tmp_path))


def lose_first_key(world):
    world.backup.keys = world.consoles.cluster.keys = world.backup.keys[1:]


@pytest.mark.parametrize(
    ("minutes", "handle", "code"), [(-5, 1, PASSED), (5, 1, UNKNOWN), (30, 1, FAILED), (-5, 77, UNKNOWN)]
)
def test_a_deletion_excuses_only_its_key_and_only_before_the_backup(world, minutes, handle, code):
    lose_first_key(world)
    world.log(TAKEN + minutes * MINUTE, DELETE, handles=(handle,))
    ran = world.drill()
    assert ran.code == code
    assert "kek-1" in ran.out


def test_the_deletion_of_an_earlier_key_with_the_same_handle_excuses_nothing(world):
    lose_first_key(world)
    world.log(NOW - 2 * MINUTE, DELETE, handles=(1,))
    world.log(NOW - MINUTE, "CN_GENERATE_KEY", handles=(1,))
    assert world.drill().code == FAILED


@pytest.mark.parametrize("trouble", ["denied", "expired", "gap"])
def test_without_whole_logs_it_cannot_tell(world, trouble):
    lose_first_key(world)
    log = world.audit.logs[HSMS[0]]
    if trouble == "denied":
        world.audit.errors[HSMS[0]] = Denied("logs:FilterLogEvents", "not authorized")
    elif trouble == "expired":
        del log[:-1]
    else:
        log[-1] = replace(log[-1], sequence=9)
    ran = world.drill()
    assert ran.code == UNKNOWN
    assert "cannot tell" in ran.out


def test_a_key_that_the_cluster_still_has_fails_without_logs(world):
    world.backup.keys = world.backup.keys[1:]
    world.audit.logs.clear()
    assert world.drill().code == FAILED


def test_an_attribute_that_is_restored_as_it_is_today_passes(world):
    world.backup.keys = world.consoles.cluster.keys = (reported(1, label="renamed"), *world.backup.keys[1:])
    assert world.drill().code == PASSED


def test_a_user_that_was_deleted_before_the_backup_passes(world):
    for users in (*world.backup.users.values(), *world.consoles.cluster.users.values()):
        del users["crypto_user"]
    world.log(TAKEN - 5 * MINUTE, "CN_DELETE_USER", user="crypto_user")
    assert world.drill().code == PASSED


@pytest.mark.parametrize(("new_keys", "code"), [(1, PASSED), (5, UNKNOWN)])
def test_keys_that_are_newer_than_the_backup_are_not_tested(tmp_path, new_keys, code):
    world = DrillWorld(tmp_path)
    world.sign()
    world.backup.keys = world.backup.keys[new_keys:]
    for handle in range(1, new_keys + 1):
        world.log(NOW - 30 * MINUTE, "CN_GENERATE_KEY", handles=(handle,))
    assert world.drill().code == code


@pytest.mark.parametrize(("deleted", "code"), [((8,), FAILED), ((8, 9), PASSED)])
def test_deletions_explain_a_lower_count_of_other_users_keys(tmp_path, deleted, code):
    world = DrillWorld(tmp_path)
    hold_keys(world, owned_key(1, "kek", "crypto_user"), owned_key(8, "a", "payments"), owned_key(9, "b", "payments"))
    world.backup = replace(world.consoles.cluster)
    sign_before_backup(world)
    world.estate.keys["hsm-new00000000"] = (1,)
    world.log(TAKEN - 5 * MINUTE, DELETE, handles=deleted)
    assert world.drill().code == code
