"""The user screen shows users and quorum with their problems, and changes them with plans."""

from pathlib import Path

import pytest
from support.access.approval_files import write_bundle, write_key
from support.routine.jobs import Job
from support.screens.stage import opened, staged
from support.world import HSMS, World
from textual.widgets import Input

from hsmctl.access.proof_result import LOGIN_WORKS, PASSWORD_TEST
from hsmctl.base.errors import Unreachable
from hsmctl.screens.widgets.form_window import FormWindow

pytestmark = pytest.mark.extended


async def test_users_are_shown_the_wrong_ones_first_with_what_is_wrong() -> None:
    world = World()
    cluster = world.consoles.cluster
    del cluster.users[HSMS[1]]["crypto_user"]
    async with opened(world, size=(120, 34)) as stage:
        await stage.press("u")
        await stage.settle()
        await stage.sees_line("1 user with problems", "Reported by", "for 3 of 3 ACTIVE HSMs")
        rows = [line for line in stage.text.splitlines() if "crypto_user" in line or " admin " in line]
        assert "not on every HSM" in rows[0]
        await stage.sees("Quorum", "Approvals needed", "none: one admin can")
        await stage.enter("arm")
        await stage.pilot.press("f")
        await stage.sees("Repair user crypto_user")


async def test_a_host_that_misses_an_hsm_speaks_of_the_others_only() -> None:
    world = World()
    world.consoles.cluster.connected.discard(HSMS[0])
    async with opened(world, size=(120, 34)) as stage:
        await stage.press("u")
        await stage.settle()
        await stage.sees_line("▲ INCOMPLETE", "for 2 of 3 ACTIVE HSMs")


@pytest.mark.usefixtures("form_commands")
async def test_a_user_is_made_through_the_form_of_the_command_line(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.enter("arm")
        await stage.press("u")
        await stage.enter("create_user")
        await stage.sees("Name *", "$ hsmctl --lab user create")
        await stage.pilot.press(*"bob", "down", "right", "right")
        await stage.sees("bob --role crypto-user")
        await stage.pilot.press("ctrl+j")
        await stage.sees("bob", "Cancel", "Continue", "Password of admin")
        await _type_passwords(stage)
        await stage.sees("New password of bob", "Apply")
        await _type_passwords(stage)
        await stage.sees_line("bob", "crypto-user", "full")


@pytest.mark.usefixtures("form_commands")
async def test_the_user_under_the_cursor_is_the_one_that_is_changed(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.enter("arm")
        await stage.press("u")
        await stage.settle()
        name = stage.app.screen.selected_id  # type: ignore[attr-defined]
        await stage.enter("password")
        await stage.sees(f"user change-password {name} --cluster cluster-a2b3c4d5e6f")


@pytest.mark.usefixtures("form_commands")
async def test_a_file_that_asks_for_approval_counts_down_and_is_completed(tmp_path: Path) -> None:
    path, key = write_bundle(tmp_path / "approve.json"), write_key(tmp_path / "alice.pem")
    world = World()
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("u")
        await stage.enter(f"bundle {path}")
        await stage.sees("Signed", "admin: create bob as admin", "○○ 0 of 2", "10:00 left at most")
        world.clock.sleep(500)
        await stage.sees("1:40 left at most")
        await stage.enter("approve")
        await stage.sees("quorum sign", "admin asks: create bob as admin")
        window = stage.app.screen
        assert isinstance(window, FormWindow)
        for name, value in (("user", "alice"), ("key", str(key))):
            control = window.controls[name]
            assert isinstance(control, Input)
            control.value = value
        await stage.pilot.press("ctrl+j")
        await stage.sees("esc closes")
        await stage.pilot.press("escape")
        await stage.sees("alice", "●○ 1 of 2", "type :approve, or send the file to")
        world.clock.sleep(100)
        await stage.sees("expired: request it again")
        await stage.enter("bundle /nowhere.json")
        await stage.sees("/nowhere.json")
        await stage.misses("Signed")


async def test_without_a_client_host_it_says_what_is_missing() -> None:
    world = World()
    connection = world.hsmctl()
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer", "ssh app1")
    async with staged(connection, (120, 30)) as stage:
        await stage.press("u")
        await stage.settle()
        await stage.sees("?")


async def test_a_typed_password_is_tested_although_the_step_before_saves_settings(tmp_path, monkeypatch) -> None:
    world = Job("nothing", ()).prepare(tmp_path)
    monkeypatch.setenv("HSMCTL_CONFIG", str(world.folder / "config.toml"))
    async with staged(world.hsmctl(), (120, 40), start_on="overview") as stage:
        await stage.enter("arm")
        await stage.enter("user create bea --role crypto-user")
        await stage.sees("Next you type 1 new password", "as a crypto user")
        await _type_passwords(stage)
        await stage.sees("New password of bea")
        await _type_passwords(stage)
        await stage.until(lambda: any(run.ended for run in stage.app.session.fleet.runs), "the end of the plan")
        assert stage.app.session.fleet.runs[0].results[PASSWORD_TEST] == LOGIN_WORKS


async def _type_passwords(stage) -> None:
    for field in stage.app.screen.query(Input):
        field.value = "correct horse"
    await stage.pilot.press("ctrl+j")


@pytest.mark.parametrize("size", [(80, 24), (120, 40)])
async def test_a_changed_password_can_be_stored_by_a_choice(size, tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path), size) as stage:
        stage.app.session.arming.arm()
        await stage.press("u")
        await stage.settle()
        await stage.enter("password")
        await stage.sees("Change password", "Store it in Secrets Manager")
        await stage.pilot.press("right")
        await stage.sees_line("Save it as", "hsm/lab/")
