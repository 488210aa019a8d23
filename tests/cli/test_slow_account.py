"""A slow, healthy account with 10,000 keys needs no --timeout; with one, a command says how far it got."""

import re

import pytest
from support.slow_world import KEY_COUNT, SlowWorld
from support.world import HSMS

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

CRON = "sync check --all-clusters --require-keys"


@pytest.fixture
def world(tmp_path, monkeypatch):
    return SlowWorld.on_clock(tmp_path, monkeypatch)


@pytest.mark.parametrize("factor", [1, 3])
@pytest.mark.parametrize(
    ("line", "shown"),
    [
        (CRON, "10,000 keys"),
        ("status -o nagios", "OK"),
        ("key list --all-users --limit 1", "10,000 objects"),
        ("key generate aes --label fresh --for kek", "fresh"),
        (f"hsm replace {HSMS[0]} --dry-run", HSMS[0]),
    ],
)
def test_a_command_needs_no_timeout(world, factor, line, shown):
    world.factor = factor
    ran = world.run(*line.split())
    assert ran.code == ExitCode.OK, ran.out + ran.err
    assert shown in ran.out


@pytest.mark.parametrize("line", ["key lint", "posture check", "metrics write {}/hsmctl.prom --sync-every 5m"])
def test_a_check_reads_every_key_with_tripled_delays(world, line):
    world.factor = 3
    ran = world.run(*line.format(world.folder).split(), "-o", "json")
    assert ran.out
    assert "timed out" not in ran.out + ran.err
    assert world.clock.monotonic() > 3 * 0.015 * KEY_COUNT


def test_an_hsm_is_replaced_although_listing_the_keys_takes_longer_than_a_check_is_valid(world):
    world.factor = 6
    world.let_new_hsms_join()
    ran = world.run("hsm", "replace", HSMS[0], "--confirm", HSMS[0][-6:])
    assert ran.code == ExitCode.OK, ran.out + ran.err


def test_timeout_outlasts_any_silence(world):
    world.factor = 11  # 167 s for each page of cloudhsm-cli
    line = f"hsm replace {HSMS[0]} --dry-run".split()
    assert world.run(*line).code == ExitCode.CONFLICT
    assert world.run(*line, "--timeout", "2h").code == ExitCode.OK


def test_a_check_ends_at_its_timeout_and_suggests_a_larger_one(world):
    ran = world.run(*CRON.split(), "--timeout", "2m")
    assert ran.code == ExitCode.PARTIAL
    assert world.clock.monotonic() <= 120
    assert re.search(r"--timeout [4-9]m", ran.out + ran.err)


def test_a_check_that_falls_silent_judges_the_keys_that_it_has_read(world):
    world.pages_until_silence = 4
    ran = world.run("sync", "check", "--require-keys")
    assert ran.code == ExitCode.PARTIAL
    assert "4,000 of 10,000 keys" in ran.out + ran.err
    world.lose_key()
    assert world.run("sync", "check", "--require-keys").code == ExitCode.NO


def test_a_key_that_an_unfinished_check_did_not_reach_is_not_taken_for_new(world):
    world.pages_until_silence = 4
    world.run("sync", "check")
    world.pages_until_silence = None
    world.lose_key(KEY_COUNT - 1)
    assert world.run("sync", "check", "--require-keys").code == ExitCode.NO


def test_a_list_that_falls_silent_shows_the_keys_that_it_has_read(world):
    world.pages_until_silence = 2
    ran = world.run("key", "list", "-o", "name")
    assert ran.code == ExitCode.UNKNOWN
    assert len(ran.out.splitlines()) == 800
    assert "read 800 of 10,000 objects" in ran.err
    assert "--timeout 2h" in ran.err
