"""Which passwords a sync check asks for, and how it offers typing."""

import re
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.model.keyboard import PROMPT, Keyboard
from support.model.last_copies import playing
from support.model.true_cluster import OWNERS, USERS

from hsmctl.base.errors import ExitCode

OPS, PAY = OWNERS


@contextmanager
def without_passwords(**settings):
    with playing("plain") as scene:
        yield Keyboard(scene.machine).store_nothing(
            **{"password": None, "crypto_users": (), "passwords": {}} | settings
        )


@pytest.mark.parametrize("line", ["sync check orders", "sync check --all-clusters", "status orders --all"])
def test_a_plain_check_asks_neither_a_user_without_a_password_nor_other_owners(line):
    with without_passwords(passwords={PAY: PROMPT}) as keyboard:
        keyboard.run(line)
        assert keyboard.asked == []


def test_a_simulation_can_list_the_keys_with_typed_passwords():
    with without_passwords(passwords=dict.fromkeys((PAY, "cu_batch"), PROMPT)) as keyboard:
        assert keyboard.run("cluster what-if orders").code == ExitCode.PARTIAL
        assert keyboard.asked == []
        assert keyboard.run("cluster what-if orders --via login").code == ExitCode.OK
        assert keyboard.asked == [OPS, PAY, "cu_batch"]


@pytest.mark.parametrize("via", ["login", "each-hsm"])
def test_asking_for_keys_asks_the_user_and_the_owners_with_prompt(via):
    passwords = dict.fromkeys(("admin", PAY, "cu_batch"), PROMPT)
    with without_passwords(passwords=passwords, count_only_users=("cu_batch",)) as keyboard:
        assert keyboard.run(f"sync check orders --via {via}").code == ExitCode.OK
        assert keyboard.asked == [OPS, PAY, "cu_batch"]


@pytest.mark.parametrize(
    ("excused", "asked"), [({"count_only_users": (PAY,)}, []), ({"retired_users": (PAY,)}, []), ({}, [PAY])]
)
def test_a_prompt_that_only_hides_a_stored_password_asks_nothing(excused, asked):
    with playing("plain") as scene:
        context = scene.machine.context
        cluster_id = scene.cluster.cluster_id
        entry = replace(context.cluster[cluster_id], passwords={PAY: PROMPT}, **excused)
        stored = {PAY: context.password}
        scene.machine.context = replace(context, crypto_users=(), passwords=stored, cluster={cluster_id: entry})
        keyboard = Keyboard(scene.machine)
        keyboard.run("sync check orders --via login")
        assert keyboard.asked == asked


def test_a_check_of_keys_without_the_password_is_incomplete():
    with without_passwords() as keyboard:
        keyboard.answers = {OPS: ""}
        assert keyboard.run("sync check orders --via login").code == ExitCode.PARTIAL


def test_the_step_of_typing_is_the_check_that_asks():
    with without_passwords(count_only_users=USERS[1:]) as keyboard:
        ran = keyboard.run("sync check orders")
        assert ran.code == ExitCode.PARTIAL
        (step,) = re.findall("next: hsmctl (sync check .*)", ran.out)
        assert keyboard.run(step).code == ExitCode.OK


def test_another_owner_is_offered_prompt_but_not_by_a_scheduled_check():
    with without_passwords(password=PROMPT) as keyboard:
        assert f"passwords.{PAY} prompt" in keyboard.run("sync check orders").out
        assert "prompt" not in keyboard.run("sync check orders --require-keys").out


@pytest.mark.parametrize(("password", "is_required"), [(None, False), (PROMPT, True)])
def test_a_count_only_user_is_required_only_with_a_password(password, is_required):
    with without_passwords(password=password, count_only_users=USERS) as keyboard:
        keyboard.answers = {OPS: ""}
        assert (keyboard.run("sync check orders --require-keys").code != ExitCode.OK) == is_required
