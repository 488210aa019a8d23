"""`f` leads on where the UI cannot do the step itself, and a change asks for its approval and its MFA key."""

import asyncio
import threading
from dataclasses import replace

import pytest
from support.access.approval_files import write_key
from support.model.faulty_hsm import is_dead, is_degraded, with_fault
from support.screens.stage import NEVER, staged
from support.world import FakeClock, World, aws_context
from support.world_faults import healthy
from textual.widgets import Input

from hsmctl.base.fix import Fix
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.screens.frame.fix import problem_action
from hsmctl.screens.widgets.approval_window import ApprovalWindow
from hsmctl.status.rules.problem import Problem, Remedy, StatusSeverity, StatusTopic

pytestmark = pytest.mark.extended


async def test_a_step_outside_the_ui_is_shown_and_copied(tmp_path):
    world = healthy()
    world.estate.keys = dict.fromkeys(world.estate.keys, (1e6,) * 20)
    async with staged(world.hsmctl(world.context, folder=tmp_path), start_on="overview", every=NEVER) as stage:
        await stage.sees("Show the step")
        await stage.press("f")
        await stage.sees("Next step", "This limit cannot be raised")
        assert stage.app.clipboard.startswith("this limit cannot be raised")


@pytest.mark.parametrize(("fault", "size"), [(is_dead, (80, 24)), (is_degraded, (120, 40))])
async def test_a_dead_hsm_leads_to_one_plan_for_its_repair(fault, size):
    with with_fault(fault, "key store") as scene:
        machine = scene.machine
        connection = machine.hsmctl(machine.context, folder=machine.folder)
        async with staged(connection, size, start_on="overview", every=NEVER) as stage:
            await stage.enter("arm")
            await stage.settle()
            await stage.pilot.press("f")
            await stage.sees(f"Replace {scene.faulty} of orders because it has failed", "Create an HSM", "to confirm")
            assert f"Unless all keys can be listed, {scene.faulty} is kept" in stage.text
            assert not scene.cloud.purchases


def test_waiting_is_no_step():
    remedy = Remedy(fix=Fix(says="wait"))
    problem = Problem(topic=StatusTopic.HSM, severity=StatusSeverity.PENDING, brief="", says="", remedy=remedy)
    assert problem_action(problem) is None


@pytest.mark.usefixtures("form_commands")
async def test_keys_lead_to_adding_a_host(tmp_path):
    async with staged(World().hsmctl(aws_context(), folder=tmp_path), start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await stage.press("3")
        await stage.sees("Could not read the keys", "f  Add a client host")
        await stage.pilot.press("f")
        await stage.sees("client add")


class SteppedClock(FakeClock):
    """A change that waits goes on only when the test lets it."""

    def __init__(self):
        super().__init__()
        self.turns = threading.Semaphore(0)

    def sleep(self, seconds):
        self.turns.acquire(timeout=60)
        super().sleep(seconds)


async def test_a_change_asks_for_approval_and_mfa_and_shows_who_has_signed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = healthy()
    world.clock = SteppedClock()
    world.consoles.cluster.values.update(user=2, quorum=2)
    for users in world.consoles.cluster.users.values():
        users.update(dict.fromkeys(("admin", "alice", "bob"), replace(users["admin"], mfa=True, quorum=True)))
    key = write_key(tmp_path / "admin.pem")

    def sign_as(name):
        path = str(tmp_path / "user-create-1.json")
        FileBundles().write(path, FileBundles().read(path).with_signature(name, "admin", b"1"))
        world.clock.turns.release()

    async with staged(world.hsmctl(world.context, folder=tmp_path), start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await stage.enter("user create carol --role crypto-user")
        await stage.sees("Needs 2 approvals among admin, alice, bob", "admin logs in with MFA", "user-create-1.json")
        stage.app.screen.controls["admin_key"].value = str(key)
        await stage.pilot.press("ctrl+j")
        for prompt in ("Password of admin", "New password of carol"):
            await stage.sees(prompt)
            for field in stage.app.screen.query(Input):
                field.value = "correct horse"
            await stage.pilot.press("ctrl+j")
        await stage.sees("○○ 0 of 2", "hsmctl quorum sign")
        await asyncio.to_thread(sign_as, "alice")
        await stage.sees_line("Signed", "alice", "●○ 1 of 2")
        await stage.sees_line("Can still sign", "admin, bob")
        await asyncio.to_thread(sign_as, "bob")
        world.clock.turns.release(100)
        await stage.until(lambda: not isinstance(stage.app.screen, ApprovalWindow), "the end of the change")
        await stage.sees("Done")
