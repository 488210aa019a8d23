"""A running UI shows what a shell has found, at its next refresh."""

import pytest
from support.screens.stage import opened
from support.state.remembered import keep
from support.world import NOW, World, three_hsms

from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe

pytestmark = pytest.mark.extended


async def test_a_failed_probe_of_a_shell_is_shown_at_the_next_refresh():
    world = World()
    hsm = three_hsms().hsms[0]
    probe = PastProbe(
        client="app1", hsm_id=hsm.hsm_id, address=hsm.address, at=NOW, verdict=NetVerdict.BLOCKED, answer="", why="lost"
    )
    async with opened(world) as stage:
        await stage.sees("no problems")
        keep(world, probe.to_observation())
        stage.app.look()
        await stage.sees("connection test from app1")
