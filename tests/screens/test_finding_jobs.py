"""A job is found by its usual name, and its form says what it needs first."""

import pytest
from support.routine.jobs import Job
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, NOW, World

from hsmctl.recovery.manifests import _FILE_NAME_FORMAT, Manifests

pytestmark = pytest.mark.extended

NEEDS = {
    "restore test": "First sign a manifest",
    "manifest": "You need an RSA-2048 key",
    "renew": "To renew, first get the new certificate",
}


@pytest.mark.parametrize(("words", "need"), NEEDS.items())
async def test_the_menu_and_the_line_find_it_from_the_overview(words, need, tmp_path):
    async with staged(World().hsmctl(folder=tmp_path), start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await stage.pilot.press("a", "slash", *words)
        await stage.sees("From other screens")
        if words == "restore test":  # the screens that show them come first
            stage.app.screen.query_one("#actions").select("drill")
        await stage.pilot.press("enter")
        await stage.sees(need)
        await stage.press("escape")
        await stage.misses(need)
        await stage.enter(words)
        await stage.sees(need)


@pytest.mark.usefixtures("form_commands")
async def test_a_restore_test_asks_for_no_second_manifest(tmp_path):
    connection = World().hsmctl(folder=tmp_path)
    folder = connection.use(Manifests).folder / CLUSTER
    folder.mkdir(parents=True)
    (folder / NOW.strftime(_FILE_NAME_FORMAT)).touch()
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await stage.enter("restore test")
        await stage.sees("backup drill")
        assert "First sign" not in stage.text


async def test_the_plan_of_disable_names_its_undo(tmp_path):
    world = Job("nothing", ()).prepare(tmp_path)
    async with staged(world.hsmctl(), start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await stage.enter("disable kek")
        await stage.sees_line("Undo", ":enable")
