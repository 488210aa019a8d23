"""`sync check --require-keys` fails when it is blind, and passes what settles by itself."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemorySession
from support.status.scheduled_world import KEYS, ScheduledWorld
from support.world import CLUSTER, HSMS, World, lab_context

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Unreachable

CHECK = ("sync", "check")
STRICT = (*CHECK, "--require-keys")


@pytest.fixture
def world(tmp_path):
    return ScheduledWorld.at(tmp_path)


@pytest.mark.parametrize("fault", ScheduledWorld.FAULTS)
def test_every_fault_fails(world, fault):
    assert world.run(*STRICT).code == 0
    getattr(world, fault)()
    assert world.run(*STRICT).code != 0


@pytest.mark.parametrize(
    ("change", "options"),
    [({"user": ""}, ()), ({"password": None}, ()), ({"clients": ()}, ()), ({}, ("--via", "host"))],
)
def test_a_check_that_lists_no_key_fails_only_with_the_option(world, change, options):
    world.context = replace(world.context, **change)
    assert world.run(*CHECK, *options).code == 0
    ran = world.run(*STRICT, *options)
    assert ran.code == 6
    assert "✓" not in ran.out
    assert world.run(*STRICT, *options, "-o", "nagios").code == 1


def test_one_user_does_not_stand_in_for_another(world):
    passwords = {"crypto_user": world.context.password}
    world.context = replace(
        world.context, user="ops", password=None, crypto_users=("crypto_user",), passwords=passwords
    )
    ran = world.run(*STRICT)
    assert ran.code == 6
    assert "ops were not listed" in ran.out


def test_a_new_key_passes_until_it_is_overdue_also_on_fresh_runners(world):
    world.share_state()
    assert world.run(*STRICT).code == 0
    world.clock.sleep(60)
    world.consoles.cluster.keys += (replace(KEYS[0], reference="0x99", label="new", coverage="inconsistent"),)
    assert world.run(*CHECK).code == 6
    assert world.run(*STRICT).code == 0
    assert world.run(*STRICT, "-o", "nagios").code == 0
    world.clock.sleep(900)
    assert world.run(*STRICT).code == 1


def test_counts_that_cannot_be_compared_pass(world):
    world.estate.keys = {HSMS[0]: [5.0], HSMS[1]: [6.0], HSMS[2]: [5.0]}
    assert world.run(*CHECK).code == 6
    assert world.run(*STRICT).code == 0


def test_a_host_that_misses_an_hsm_fails(world):
    world.consoles.cluster.connected.remove(HSMS[0])
    assert world.run(*STRICT).code == 6


def test_a_comparison_passes_a_joining_hsm_but_no_silent_one_and_no_unlisted_user():
    world = World()
    cluster = world.plane.held[CLUSTER]
    joining = replace(cluster.hsms[2], state=HsmState.CREATE_IN_PROGRESS)
    world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms[:2], joining))
    via = ("--via", "lab-node")
    assert hsmctl(world, *CHECK, *via).code == 6
    assert hsmctl(world, *STRICT, *via).code == 0
    assert hsmctl(world, *STRICT, *via, context=replace(lab_context(), crypto_users=("app_cu",))).code == 6
    world.tokens.errors[HSMS[0]] = Unreachable(HSMS[0], "timed out")
    assert hsmctl(world, *STRICT, *via).code == 6


@pytest.mark.parametrize(("second_listing", "code"), [(KEYS, 0), (KEYS[1:], 6)])
def test_a_listing_that_skipped_a_key_is_repeated_once(world, monkeypatch, second_listing, code):
    listings = iter([KEYS[1:], second_listing])
    monkeypatch.setattr(MemorySession, "keys", lambda _: (next(listings), len(KEYS)))
    assert world.run(*STRICT).code == code
