"""`f` and one confirmed plan repair a cluster with a faulty HSM."""

from contextlib import asynccontextmanager

import pytest
from support.model.faulty_hsm import SETTINGS, FaultyScene, is_dead, lacks_key, with_fault
from support.model.judge import Change
from support.model.walk import walking
from support.screens.stage import NEVER, staged

from hsmctl.sync.repairing.waiting_repairs import WaitingRepairs

pytestmark = pytest.mark.extended


@asynccontextmanager
async def repairing(scene, *plan_says):
    """Yield the stage once the plan is confirmed."""
    scene.run("sync check orders")
    machine = scene.machine
    scene.judge.change = Change(machine, scene.repair_line, scene.cloud.timeline.now)
    connection = machine.hsmctl(machine.context, folder=machine.folder)
    async with staged(connection, (120, 40), start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await stage.settle()
        await stage.pilot.press("f")
        await stage.sees(f"Replace {scene.faulty} of orders because", *plan_says, "to confirm")
        await stage.pilot.press(*scene.cluster.cluster_id[-6:], "ctrl+j")
        yield stage
        await stage.settle()


async def test_one_plan_leads_to_green():
    with with_fault(lacks_key, "plain") as scene:
        async with repairing(scene) as stage:
            await stage.sees_line("✓ orders", "3/3", "✓")
        assert list(scene.cluster.former_hsms) == [scene.faulty]
        assert len(scene.cloud.purchases) == 1
        assert scene.lost_items == []
        assert scene.run("status orders").code == 0


@pytest.mark.parametrize("setting", ["key store", "plain"])
async def test_one_plan_restores_the_service_and_keeps_a_dead_hsm(setting):
    with with_fault(is_dead, setting) as scene:
        async with repairing(scene, f"Unless all keys can be listed, {scene.faulty} is kept") as stage:
            await stage.sees("is kept beside its replacement")
        assert scene.faulty in scene.cluster.hsms
        assert len(scene.cluster.reached) == 3
        assert len(scene.cloud.purchases) == 1
        assert not scene.cloud.open_operations
        assert "▲ 1 warning" in scene.run("status orders").out


async def test_a_repair_that_waits_in_another_process_is_not_offered_again():
    """Such a repair is not in the journal yet."""
    with with_fault(lacks_key, "plain") as scene:
        scene.run("sync check orders")
        machine = scene.machine
        connection = machine.hsmctl(machine.context, folder=machine.folder)
        async with staged(connection, (120, 40), start_on="overview", every=NEVER) as stage:
            await stage.sees(f"f Replace {scene.faulty}")
            with connection.use(WaitingRepairs).marked(scene.cluster.cluster_id):
                await stage.app.session.read_unfinished()
                await stage.sees("A repair is waiting for AWS to copy the key")
                assert "f Replace" not in stage.text
            await stage.app.session.read_unfinished()
            await stage.sees(f"f Replace {scene.faulty}")


def test_a_repair_is_marked_while_it_waits_for_the_copy():
    with walking(SETTINGS["plain"]) as walk:
        scene = FaultyScene(walk)
        lacks_key(scene)
        scene.run("sync check orders")
        machine = scene.machine
        repairs = machine.hsmctl(machine.context, folder=machine.folder).use(WaitingRepairs)
        seen = []
        scene.cloud.timeline.later(120, lambda: seen.append(repairs.is_waiting(scene.cluster.cluster_id)))
        scene.change(f"{scene.repair_line} --wait-for-copy 10m")
        assert seen == [True]
        assert not repairs.is_waiting(scene.cluster.cluster_id)
