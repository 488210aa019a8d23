"""A small terminal cuts no id in a table, and no description in the menu of a key's uses."""

import re
from dataclasses import replace

import pytest
from support.screens.operation_world import with_operation
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS
from support.world_faults import FAULTS, healthy

from hsmctl.screens.frame.registry import _SCREENS
from hsmctl.screens.state.commands.command import Offer
from hsmctl.screens.state.commands.key_actions import NEEDED_USES
from hsmctl.screens.views.key.screen import KEYS, WRAP
from hsmctl.screens.widgets.column import TableColumn, lay_out
from hsmctl.screens.widgets.table import Table

pytestmark = pytest.mark.extended

SIZES = [(80, 24), (120, 40)]
CUT_ID = re.compile(r"\b(?:hsm|cluster|backup|cks|clus?t?e?r?)-?\w*…")


def table_lines(stage):
    rows = stage.text.splitlines()
    areas = [table.region for table in stage.app.screen.query(Table) if table.id != "problems"]
    return [row[area.x : area.right] for area in areas for row in rows[area.y : area.bottom]]


@pytest.mark.parametrize("size", SIZES)
async def test_no_table_cuts_an_id(size, tmp_path):
    world = with_operation(healthy(), CLUSTER)
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={})
    for fault in ("key-missing", "net-zone-detached", "hsm-degraded"):
        FAULTS[fault](world)
    cut = []
    async with staged(world.hsmctl(world.context, folder=tmp_path), size, every=NEVER) as stage:
        await stage.press("c")
        for noun in sorted(_SCREENS.keys() - {"lab"}):
            stage.app.go(noun, stage.app.session.fleet.cluster(CLUSTER), HSMS[1] if noun == "hsm" else "")
            await stage.shows(noun)
            await stage.settle()
            cut += [f"{noun}: {line}" for line in table_lines(stage) if CUT_ID.search(line)]
    assert not cut, "\n".join(cut)


@pytest.mark.parametrize("name", [f"✓ {CLUSTER}", "  1234abcd-12ab-34cd-56ef-1234567890ab"])
def test_an_id_gets_its_room_before_a_sentence(name):
    columns = [
        TableColumn(heading=(), text=lambda _, text=text: text, width=5, grows=True) for text in (name, "a " * 40)
    ]
    (_, width), _ = lay_out(columns, [None], len(name) + 10).columns
    assert width == len(name)


@pytest.mark.parametrize("size", SIZES)
async def test_the_menu_of_uses_has_whole_descriptions(size):
    uses = [command for command in KEYS if command.name in (*NEEDED_USES, WRAP.name)]
    async with staged(healthy().hsmctl(), size, every=NEVER) as stage:
        stage.app.current_screen.menu.open("Use", [Offer(command, (), "") for command in uses])
        await stage.sees(*(command.help for command in uses))
