"""`sync check` fails when it is blind, and with `--require-keys` passes what settles by itself."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemorySession
from support.status.scheduled_world import KEYS, ScheduledWorld
from support.world import CLUSTER, HSMS, World, lab_context

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.sync.rules.checking.required_keys import RequiredUsers, listing_gap
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason, UnlistedUser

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


@pytest.mark.parametrize("check", [CHECK, STRICT, (*CHECK, "--all-clusters")])
@pytest.mark.parametrize("change", [{"user": ""}, {"password": None}, {"clients": ()}])
def test_a_check_that_lists_no_key_fails(world, change, check):
    world.context = replace(world.context, **change)
    ran = world.run(*check)
    assert ran.code == 6
    assert "✓" not in ran.out
    assert "next: " in ran.out
    assert world.run(*check, "-o", "nagios").code == 1


@pytest.mark.parametrize("via", ["control", "host"])
def test_a_check_that_is_to_list_no_key_fails_only_with_the_option(world, via):
    assert world.run(*CHECK, "--via", via).code == 0
    assert world.run(*STRICT, "--via", via).code == 6


@pytest.mark.parametrize("setting", ["count_only_users", "retired_users"])
def test_a_setting_excuses_the_only_user(world, setting):
    section = ClusterEntry(**{setting: ("crypto_user",)})
    world.context = replace(world.context, user="", password=None, cluster={CLUSTER: section})
    for users in world.consoles.cluster.users.values():
        users["crypto_user"] = replace(users["crypto_user"], failures=5 * (setting == "retired_users"))
    assert world.run(*CHECK).code == 0


def test_a_cluster_without_crypto_users_passes(world):
    world.context = replace(world.context, password=None)
    world.consoles.cluster.keys = ()
    for users in world.consoles.cluster.users.values():
        del users["crypto_user"]
    assert world.run(*CHECK).code == 0


def test_a_watch_without_a_password_passes_and_says_so(world):
    world.context = replace(world.context, password=None)
    ran = world.run("sync", "watch", "--count", "1")
    assert ran.code == 0
    assert "Keys were not listed" in ran.out


def test_mfa_is_not_offered_typing(world):
    world.context = replace(world.context, password=None)
    for users in world.consoles.cluster.users.values():
        users["crypto_user"] = replace(users["crypto_user"], mfa=True)
    ran = world.run(*CHECK)
    assert ran.code == 6
    assert "type the password" not in ran.out


def test_one_user_does_not_stand_in_for_another(world):
    passwords = {"crypto_user": world.context.password}
    world.context = replace(
        world.context, user="ops", password=None, crypto_users=("crypto_user",), passwords=passwords
    )
    ran = world.run(*STRICT)
    assert ran.code == 6
    assert "ops were not listed" in ran.out
    assert "next: add a crypto user" in ran.out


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


def test_the_next_step_after_a_declined_password_is_about_that_password():
    unlisted = [
        UnlistedUser(user=user, reason=UnlistedReason.NO_PASSWORD, why="", fix=f"type the password of {user}")
        for user in ("billing", "ops")
    ]
    gap = listing_gap(KeyScope.of(0, (), unlisted, None), RequiredUsers.of(["ops"], ()))
    assert (gap.says, gap.steps[0].says) == ("The keys of ops were not listed", "type the password of ops")
