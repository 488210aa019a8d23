"""`f` and one confirmed plan lead from a faulty HSM to a healthy cluster."""

import pytest
from support.model.faulty_hsm import is_dead, lacks_key, with_fault
from support.model.judge import Change
from support.model.timeline import MINUTE
from support.screens.stage import NEVER, staged

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    ("fault", "setting", "limit"),
    [
        (lacks_key, "key store", "The keys of KMS can only be counted"),
        (is_dead, "key store", "A key that only"),
        (is_dead, "plain", "A key that only"),
    ],
)
async def test_one_plan_leads_to_green(fault, setting, limit):
    with with_fault(fault, setting) as scene:
        scene.run("sync check orders")
        machine = scene.machine
        scene.judge.change = Change(machine, scene.repair_line, scene.cloud.timeline.now)
        connection = machine.hsmctl(machine.context, folder=machine.folder)
        async with staged(connection, (120, 40), start_on="overview", every=NEVER) as stage:
            await stage.enter("arm")
            await stage.settle()
            await stage.pilot.press("f")
            await stage.sees(f"Replace {scene.faulty} of orders because", limit, "to confirm")
            await stage.pilot.press(*scene.cluster.cluster_id[-6:], "ctrl+j")
            if fault is is_dead:  # its repair does not wait for the new HSM's first counts
                await stage.sees("3/3", "just joined", "f  Read again")
                await stage.settle()
                scene.cloud.timeline.sleep(5 * MINUTE)
                await stage.press("f")
            await stage.sees_line("✓ orders", "3/3", "✓ no differences")
            await stage.settle()
        assert list(scene.cluster.former_hsms) == [scene.faulty]
        assert len(scene.cloud.purchases) == 1
        assert scene.lost_items == []
        assert scene.run("status orders").code == 0
