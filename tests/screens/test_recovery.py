"""The recovery screen shows the report, capacity and the loss of each zone."""

import pytest
from support.screens.stage import opened
from support.world import CLUSTER, World

pytestmark = pytest.mark.extended


async def test_all_parts_are_shown_with_the_next_step():
    world = World()
    world.clients.hosts["app1"] = ("127.16.1.10",)
    async with opened(world, size=(140, 50)) as stage:
        await stage.press("R")
        await stage.sees("5 of 16,666", "× Backups and failover", "× Loss of an AZ")
        await stage.sees_line("1a fails", "Client app1", "new processes cannot connect")
        assert stage.app.current_screen.rows.rows.items[0].finding.level == "bad"
        await stage.press("slash", *"proof", "enter")
        await stage.sees(f"hsmctl backup drill {CLUSTER}")


async def test_the_menu_is_not_named_after_a_fix():
    async with opened(World(), size=(140, 50)) as stage:
        await stage.press("R")
        await stage.press("slash", *"proof", "enter")
        await stage.sees(f"hsmctl backup drill {CLUSTER}")
        await stage.press("full_stop")
        await stage.sees("Actions · Recovery")


async def test_the_menu_is_not_named_after_a_finding_without_a_fix():
    async with opened(World(), size=(140, 50)) as stage:
        await stage.press("R")
        await stage.sees("5 of 16,666")
        await stage.press("slash", *"16,666", "enter", "full_stop")
        await stage.sees("Actions · Recovery")
