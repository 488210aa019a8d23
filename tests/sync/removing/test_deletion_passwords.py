"""Which passwords the deletion of an HSM asks for, and what it does with and without them."""

from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.model.faulty_hsm import is_dead, is_degraded
from support.model.keyboard import Keyboard
from support.model.last_copies import alone_has, lacks, playing, waits
from support.model.timeline import HOUR, MINUTE
from support.model.true_cluster import CRYPTO_USER, OWNERS, USERS

from hsmctl.base.errors import ExitCode

OPS, PAY = OWNERS
CONFIRMED = "--confirm 4d5e6f"
UNEQUAL = "--allow-unequal test"


@contextmanager
def typing(*events, setting="plain", **settings):
    """The settings name `cu_ops` as the user, and `cu_pay` in `crypto_users`."""
    with playing(setting, *events) as scene:
        names = {"crypto_users": (PAY,), "passwords": {}} | settings
        yield scene, Keyboard(scene.machine).store_nothing(**names)


def is_known_to_lack_a_key(scene):
    """The check still has the stored passwords of all users."""
    scene.cluster.lose("kek-1", [scene.faulty])
    waits(HOUR)(scene)
    assert scene.run("sync check orders --via each-hsm").code == ExitCode.NO


def remove(scene, options=""):
    return f"hsm remove {scene.faulty} {options}"


def change_user(scene, name, **changes):
    for hsm in scene.cluster.hsms.values():
        hsm.users[name] = replace(CRYPTO_USER, **changes)


@pytest.mark.parametrize("settings", [{}, {"password": None}])
def test_the_removal_of_a_healthy_hsm_asks_once_for_the_users_in_the_settings(settings):
    with typing(**settings) as (scene, keyboard):
        assert keyboard.run(remove(scene)).code == ExitCode.OK
        assert keyboard.asked == [OPS, PAY]


@pytest.mark.parametrize(
    ("options", "terminals"),
    [(CONFIRMED, {}), ("--dry-run", {}), (CONFIRMED, {"stdin": False, "stderr": False}), ("", {"stderr": False})],
)
def test_a_script_removes_a_healthy_hsm_without_a_prompt(options, terminals):
    with typing() as (scene, keyboard):
        assert keyboard.run(remove(scene, options), **terminals).code == ExitCode.OK
        assert keyboard.asked == []


@pytest.mark.parametrize("line", ["hsm replace {faulty}", "cluster scale orders --to 2", "cluster scale orders --to 3"])
def test_no_other_confirmed_change_of_a_healthy_cluster_asks(line):
    with typing() as (scene, keyboard):
        assert keyboard.run(f"{line.format(faulty=scene.faulty)} {CONFIRMED}").code == ExitCode.OK
        assert keyboard.asked == []


@pytest.mark.parametrize(
    ("events", "code", "says"),
    [((), ExitCode.OK, "only counted"), ((is_dead, waits(12 * MINUTE)), ExitCode.CONFLICT, "were not listed")],
)
def test_only_a_healthy_hsm_goes_although_the_passwords_are_declined(events, code, says):
    with typing(*events) as (scene, keyboard):
        keyboard.answers = {OPS: "", PAY: ""}
        removed = keyboard.run(remove(scene, UNEQUAL))
        assert removed.code == code
        assert says in removed.err
        assert keyboard.asked == [OPS, PAY]


@pytest.mark.parametrize("options", ["", CONFIRMED, "--dry-run"])
def test_for_an_hsm_that_has_missed_a_key_every_owner_is_asked(options):
    with typing(is_known_to_lack_a_key, count_only_users=("cu_report",)) as (scene, keyboard):
        assert keyboard.run(remove(scene, f"{UNEQUAL} {options}")).code == ExitCode.OK
        assert sorted(keyboard.asked) == sorted(USERS)


def test_every_owner_is_asked_if_only_the_search_finds_the_missed_key():
    with typing(lacks("kek-1"), waits(HOUR)) as (scene, keyboard):
        assert keyboard.run(remove(scene, f"{UNEQUAL} {CONFIRMED}")).code == ExitCode.OK
        assert sorted(keyboard.asked) == sorted(USERS)


def test_kmsuser_and_a_user_with_mfa_are_never_asked():
    with typing(is_known_to_lack_a_key, setting="key store", crypto_users=(PAY, "kmsuser")) as (scene, keyboard):
        change_user(scene, PAY, mfa=True)
        assert keyboard.run(remove(scene, UNEQUAL)).code == ExitCode.CONFLICT
        assert sorted(keyboard.asked) == sorted({*USERS} - {PAY})


@pytest.mark.parametrize("terminals", [{"stdin": False}, {"stderr": False}])
def test_an_earlier_listing_does_not_vouch_for_an_hsm_that_has_missed_a_key(terminals):
    with typing(is_known_to_lack_a_key) as (scene, keyboard):
        refused = keyboard.run(remove(scene, f"{UNEQUAL} {CONFIRMED}"), **terminals)
        assert refused.code == ExitCode.CONFLICT
        assert "type the passwords at a terminal" in refused.err
        assert keyboard.asked == []


def test_one_declined_password_keeps_an_hsm_that_has_missed_a_key():
    with typing(is_known_to_lack_a_key) as (scene, keyboard):
        keyboard.answers = {"cu_batch": ""}
        refused = keyboard.run(remove(scene, UNEQUAL))
        assert "cannot list the keys of cu_batch" in " ".join(refused.err.split())
        assert keyboard.asked.count("cu_batch") == 1
        assert scene.faulty in scene.cluster.hsms


@pytest.mark.parametrize("verb", ["hsm remove {faulty} --allow-unequal test", "hsm replace {faulty} --repair"])
def test_a_last_copy_that_is_newer_than_the_check_is_kept(verb):
    events = (is_known_to_lack_a_key, alone_has("kek-2"), lacks("kek-3"), waits(12 * MINUTE))
    with typing(*events) as (scene, keyboard):
        assert keyboard.run(f"{verb.format(faulty=scene.faulty)} {CONFIRMED}").code == ExitCode.CONFLICT
        assert scene.lost_items == []


def test_stored_passwords_of_other_owners_are_used_without_a_terminal():
    with playing("plain", is_known_to_lack_a_key) as scene:
        context = scene.machine.context
        passwords = dict.fromkeys(USERS, context.password)
        scene.machine.context = replace(context, user="", password=None, crypto_users=(), passwords=passwords)
        assert scene.run(remove(scene, f"{UNEQUAL} {CONFIRMED}")).code == ExitCode.OK


def test_a_mistyped_password_stops_the_removal_and_is_sent_once():
    with typing() as (scene, keyboard):
        keyboard.answers = {PAY: "not the password"}
        assert keyboard.run(remove(scene)).code == ExitCode.CONFLICT
        assert keyboard.asked == [OPS, PAY]


def test_a_whole_pin_is_not_taken_for_declining():
    with typing() as (scene, keyboard):
        keyboard.answers = {OPS: f"{OPS}:password"}
        assert keyboard.run(remove(scene)).code == ExitCode.USAGE


def after_joining(scene, event):
    join = scene.cluster.join

    def join_and_act(hsm_id):
        join(hsm_id)
        event()

    scene.cluster.join = join_and_act


def test_a_password_that_is_refused_later_stops_the_change_before_the_deletion():
    with typing() as (scene, keyboard):
        after_joining(scene, lambda: change_user(scene, PAY, password="rotated since"))
        assert keyboard.run(f"hsm replace {scene.faulty}").code != ExitCode.OK
        assert keyboard.asked == [OPS, PAY]
        assert scene.faulty in scene.cluster.hsms


def test_a_resume_asks_again():
    def interrupt():
        raise KeyboardInterrupt

    with typing(is_known_to_lack_a_key) as (scene, keyboard):
        after_joining(scene, interrupt)
        assert keyboard.run(f"{scene.repair_line} --wait-for-copy 0s").code == ExitCode.INTERRUPTED
        (operation,) = scene.cloud.open_operations
        resumed = keyboard.run(f"operation resume {operation} {CONFIRMED}")
        assert resumed.code == ExitCode.OK, resumed.err
        assert sorted(keyboard.asked) == sorted(USERS)
        assert scene.faulty not in scene.cluster.hsms


def confirmed_repair(scene, keyboard):
    return keyboard.run(f"{scene.repair_line} --update-clients {CONFIRMED}")


def test_equal_counts_do_not_clear_a_failed_hsm_whose_keys_can_still_be_listed():
    with typing(lacks("kek-1"), alone_has("kek-2"), is_degraded, waits(HOUR)) as (scene, keyboard):
        assert "kek-2" in confirmed_repair(scene, keyboard).err
        assert confirmed_repair(scene, keyboard).code != ExitCode.OK
        assert scene.lost_items == []


def test_the_repair_of_a_failed_hsm_that_answers_asks_every_owner_once():
    with typing(is_degraded, waits(HOUR)) as (scene, keyboard):
        repaired = confirmed_repair(scene, keyboard)
        assert repaired.code == ExitCode.OK, repaired.err
        assert len(keyboard.asked) == len({*keyboard.asked}) == 4


def test_an_earlier_listing_is_no_proof():
    with typing(is_degraded, waits(HOUR)) as (scene, keyboard):
        keyboard.run("sync check orders --via login")
        kept = scene.run(f"{scene.repair_line} --confirm 4d5e6f")
        assert kept.code == ExitCode.PARTIAL
        assert "type the passwords at a terminal" in kept.err


def test_the_repair_of_a_dead_hsm_asks_for_no_password_that_cannot_give_proof():
    with typing(is_dead, waits(HOUR)) as (scene, keyboard):
        assert confirmed_repair(scene, keyboard).code == ExitCode.PARTIAL
        assert keyboard.asked == []


def test_the_refusal_names_a_host_that_could_not_list_the_keys():
    with typing(is_known_to_lack_a_key) as (scene, keyboard):
        for hsm in scene.cluster.hsms.values():
            hsm.is_cut_off = True
        assert "cloudhsm-cli on orders-host: no answer" in confirmed_repair(scene, keyboard).err


def test_the_refusal_names_a_password_that_was_refused():
    with typing(is_known_to_lack_a_key) as (scene, keyboard):
        keyboard.answers = {PAY: "mistyped password"}
        assert "the cluster rejected the password" in confirmed_repair(scene, keyboard).err


def test_the_refusal_advises_no_password_for_a_user_with_mfa():
    with typing(is_known_to_lack_a_key) as (scene, keyboard):
        change_user(scene, USERS[-1], mfa=True)
        refused = confirmed_repair(scene, keyboard)
        assert f"cannot list the keys of {USERS[-1]}" in refused.err
        assert "config set" not in refused.err
