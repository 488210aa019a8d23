"""Only the lab's own commands are refused outside the lab."""

from dataclasses import replace

import pytest
from support.screens.stage import NEVER, staged
from support.world_faults import healthy

from hsmctl.base.settings import ContextKind
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.frame.unavailable_command import screen_of

pytestmark = pytest.mark.extended


def test_no_command_of_another_screen_leads_to_the_lab():
    names = {command.name for noun, command in commands_by_screen() if noun != "lab"}
    assert [name for name in names if screen_of(name) == "lab"] == []


async def test_a_second_cluster_is_begun_from_the_overview_of_the_first():
    world = healthy()
    connection = world.hsmctl(replace(world.context, kind=ContextKind.AWS))
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        await stage.enter("new")
        await stage.shows("ceremony")
