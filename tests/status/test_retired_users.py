"""A user who is meant to stay locked is no problem once the settings say so."""

import re
import shlex
from dataclasses import replace

import pytest
from support.healthy.shaped_world import USER, ShapedWorld
from support.healthy.shapes import Shape

from hsmctl.base.errors import ExitCode

RETIRED = "payments"


def lock(world, name, hsm_count=3):
    for users in list(world.contents.users.values())[:hsm_count]:
        users[name] = replace(users[name], failures=5)


@pytest.fixture
def world(tmp_path):
    return ShapedWorld(Shape(has_other_team=True), tmp_path)


def retire(world):
    assert world.run("config", "set", "cluster.orders.retired_users", RETIRED).code == ExitCode.OK


@pytest.mark.parametrize("check", ["sync check", "status"])
def test_the_printed_setting_ends_the_problem_at_once(world, check):
    lock(world, RETIRED)
    assert world.run("sync", "check").code == ExitCode.NO
    command = re.search(r"hsmctl (config set \S+retired_users \w+ --add)", world.run(*check.split()).out)[1]
    assert world.run(*shlex.split(command)).code == ExitCode.OK
    assert world.run("status").code == ExitCode.OK


@pytest.mark.parametrize(
    "check", ["sync check --require-keys", "status --host", "user list", "posture check --rule US-05"]
)
def test_every_check_accepts_a_retired_user(world, check):
    lock(world, RETIRED)
    retire(world)
    ran = world.run(*check.split())
    assert ran.code == ExitCode.OK, ran.out
    assert "unlock" not in ran.out


def test_a_retired_user_who_can_log_in_on_some_hsm_is_still_reported(world):
    lock(world, RETIRED, hsm_count=1)
    retire(world)
    assert world.run("sync", "check").code == ExitCode.NO
    assert world.run("status").code == ExitCode.NO


def test_the_user_of_the_context_is_not_offered_retirement(world):
    lock(world, USER)
    ran = world.run("sync", "check")
    assert "user unlock" in ran.out
    assert "retired_users" not in ran.out


def test_a_retired_user_can_still_be_unlocked(world):
    lock(world, RETIRED)
    retire(world)
    assert "is not locked" not in world.run("user", "unlock", RETIRED, "--dry-run").err
