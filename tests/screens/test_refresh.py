"""A view shows nothing that it read before a problem was found."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.screens.stage import NEVER, staged
from support.state.remembered import keep, said
from support.world_faults import FAULTS, Fault, healthy

from hsmctl.base.settings import ContextKind

pytestmark = pytest.mark.extended


def _old_address(world) -> None:
    keep(world, said("addresses", "app1", "app1 has an old address"))


@pytest.mark.parametrize(
    ("fault", "key", "noun"), [(FAULTS["user-locked"], "c", "user"), (_old_address, "r", "clients")]
)
async def test_a_view_drops_what_it_read_before_its_problem(fault: Fault, key: str, noun: str, tmp_path: Path) -> None:
    world = healthy()
    connection = world.hsmctl(replace(world.context, kind=ContextKind.AWS), folder=tmp_path)
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        cluster = stage.app.last_cluster
        stage.app.go(noun, cluster)
        view = stage.app.current_screen
        await stage.until(lambda: view.data_time, "the first reading")
        await stage.press("1")
        fault(world)
        await stage.press(key)
        await stage.settle()
        stage.app.go(noun, cluster)
        assert view.data_time is None
        await stage.until(lambda: view.data_time, "the second reading")
        assert view.table.current
