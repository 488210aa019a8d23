"""A problem that may be over shows its dismissal, and when that is right."""

from dataclasses import replace

import pytest
from support.screens.stage import NEVER, staged
from support.world_faults import healthy
from textual.geometry import Size

from hsmctl.base.secret import Secret
from hsmctl.base.settings import ContextKind
from hsmctl.screens.widgets.repair_text import repair_lines
from hsmctl.token.io.pin_breaker import FileBreaker

pytestmark = pytest.mark.extended

TWO_DAYS = 2 * 86_400
CONDITION = "Only if nothing uses the refused"


@pytest.mark.usefixtures("form_commands")
async def test_the_list_of_problems_and_the_checklist_show_it_with_its_condition(tmp_path):
    world = healthy()
    world.consoles.cluster.gate = FileBreaker(tmp_path, world.clock).gate
    context = replace(world.context, kind=ContextKind.AWS)
    connection = world.hsmctl(context, folder=tmp_path)
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        connection.ask = lambda _: Secret("wrong horse")
        await stage.press("c")
        await stage.sees("was refused")
    world.clock.sleep(TWO_DAYS)
    world.plane.backup_list = tuple(replace(backup, created=world.clock.now()) for backup in world.plane.backup_list)
    async with staged(world.hsmctl(context, folder=tmp_path), every=NEVER) as stage:
        await stage.press("exclamation_mark")
        await stage.sees(CONDITION, "sync dismiss password:crypto_user")
        (problem,) = stage.app.sessions.problems
    lines = repair_lines(problem.remedy.repair, Size(200, 0))
    assert CONDITION in "".join(text for line in lines for text, _ in line)
