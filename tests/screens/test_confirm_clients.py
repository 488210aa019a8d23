"""The box in a plan that updates the client hosts."""

from pathlib import Path

import pytest
from support.screens.stage import staged
from support.world import CLUSTER, World

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("ticked", [True, False])
async def test_hosts_are_updated_unless_the_box_is_cleared(tmp_path: Path, ticked: bool) -> None:
    world = World()
    async with staged(world.hsmctl(folder=tmp_path), (100, 34)) as stage:
        await stage.press("2")
        await stage.enter("arm")
        await stage.enter("add")
        await stage.sees("[x] Update the client hosts", "addresses of all HSMs to app1, app2")
        if not ticked:
            await stage.pilot.press("up", "space")
            await stage.sees("[ ] Update the client hosts", "app2 will not be updated")
        await stage.pilot.press("ctrl+j")
        await stage.until(lambda: any(record["kind"] == "operation-finished" for record in world.journal.written), "")
    assert len(world.plane.held[CLUSTER].hsms) == 4
    assert len(world.clients.hosts["app2"]) == (4 if ticked else 3)
