"""Only the operator changes what an action is about."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from support.screens.stage import opened, staged
from support.world import CLUSTER, HSMS, World, aes, aws_context

from hsmctl.app import forms
from hsmctl.aws.cluster import ClusterState
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry, TokenEntry
from hsmctl.screens import named_screen
from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.picture import draw_screen
from hsmctl.screens.widgets.confirm_window import ConfirmWindow

pytestmark = pytest.mark.extended

WITH_HOST = replace(aws_context(), clients=(ClientEntry(name="app10", host="app10"),))


@asynccontextmanager
async def on_keys(folder):
    world = World()
    world.tokens.held = {"dev": [aes("a-one"), aes("b-two")]}
    context = Context(name="soft", tokens=(TokenEntry(name="dev", module="libsofthsm2.so"),))
    async with staged(world.hsmctl(context, folder=folder), first_screen=named_screen(("keys",))) as stage:
        stage.app.session.arming.arm()
        await stage.sees("b-two")
        yield stage, world.tokens.held


@pytest.mark.parametrize(
    ("line", "selected"),
    [
        ("rotate --rename-old old", "old"),
        ("rename a-one new", "new"),
        ("generate aes --label new", "new"),
        ("disable", "a-one"),
    ],
)
async def test_the_result_is_selected_and_not_a_key_of_an_application(tmp_path, line, selected):
    async with on_keys(tmp_path) as (stage, held):
        screen = stage.app.current_screen
        held["dev"].append(aes("0-in-use"))
        await stage.enter(line)
        if line.startswith("generate"):
            await stage.settle()
            await stage.press("escape")
        else:
            await stage.sees("What happens", "on dev")
            await stage.press("ctrl+j")
        await stage.sees("0-in-use")
        await stage.until(lambda: screen.selected_id == selected, selected)


async def test_no_key_takes_the_place_of_one_that_went_while_the_list_was_read_anew(tmp_path):
    async with on_keys(tmp_path) as (stage, held):
        del held["dev"][0]
        stage.app.current_screen.forget()
        await stage.press("r")
        await stage.sees("b-two")
        assert stage.app.current_screen.selected_id is None


async def test_hidden_marks_are_not_acted_on(tmp_path):
    async with on_keys(tmp_path) as (stage, _):
        await stage.press("space", "slash", *"two", "enter", "D")
        await stage.sees("the filter hides 1 marked key")


async def test_a_menu_is_about_the_marked_key_and_never_about_the_next(tmp_path):
    async with on_keys(tmp_path) as (stage, held):
        await stage.press("space", "U")
        await stage.sees("Use a-one")
        del held["dev"][0]
        stage.app.current_screen.reload()
        await stage.settle()
        await stage.pilot.press("enter")
        await stage.sees("the list has changed")
        assert stage.app.current_screen.chosen == ()


@pytest.mark.parametrize("keys", [("ctrl+j",), ("tab", "enter")])
async def test_a_plan_that_has_only_just_appeared_is_not_applied(tmp_path, keys):
    async with on_keys(tmp_path) as (stage, _):
        stage.app.key_queue.reaction_seconds = 60.0
        await stage.pilot.press("D", *keys)
        await stage.sees("Not applied")
        assert isinstance(stage.app.screen, ConfirmWindow)


@pytest.mark.parametrize("key", ["enter", "tab"])
@pytest.mark.usefixtures("form_commands")
async def test_a_new_name_is_not_replaced_by_a_similar_one(key):
    async with opened(World(), WITH_HOST) as stage:
        stage.app.session.arming.arm()
        await stage.press("2")
        await stage.enter("add_client")
        await stage.sees("client add")
        await stage.pilot.press("ctrl+u", *"app1", key)
        assert stage.app.screen.controls["host"].value == "app1"


async def test_clients_keeps_the_cluster_and_a_form_names_it():
    world = World()
    world.clients.hosts["app10"] = (world.plane.held[CLUSTER].hsms[0].address,)
    second = replace(world.plane.held[CLUSTER], cluster_id="cluster-c2c3c4c5c6c", hsms=(), tags={"Name": "second"})
    world.plane.held[second.cluster_id] = second
    async with opened(world, WITH_HOST) as stage:
        stage.app.session.arming.arm()
        await stage.enter("overview second")
        await stage.press("at")
        await stage.until(lambda: stage.app.current_screen.cluster.cluster_id == CLUSTER, "the host's cluster")
        await stage.enter("add_trust_anchor")
        await stage.sees("· second ─")
        await stage.press("escape")
        await stage.press("2")
        assert stage.app.current_screen.cluster.name == "second"


async def test_the_selected_hsm_is_no_number_of_hsms():
    async with opened() as stage:
        await stage.press("2")
        assert "hsms" not in stage.app.current_screen.cluster_values(forms.form(("cluster", "up")))
        assert stage.app.current_screen.cluster_values(forms.form(("hsm", "remove")))["hsms"] == (HSMS[0],)


async def test_no_form_opens_on_a_key_that_was_selected_after_it_was_asked_for(tmp_path):
    async with on_keys(tmp_path) as (stage, _):
        stage.app.current_screen.action_form("delete")
        stage.app.current_screen.table.action_move(1)
        await stage.sees("the list has changed")


@pytest.mark.parametrize(("presses", "is_applied"), [(1, False), (2, True)])
async def test_a_script_applies_a_plan_with_as_many_keys_as_it_took_with_the_form(tmp_path, presses, is_applied):
    world = World()
    key = aes("a-one")
    world.tokens.held = {"dev": [key]}
    context = Context(name="soft", tokens=(TokenEntry(name="dev", module="libsofthsm2.so"),))
    app = HsmctlApp(world.hsmctl(context, folder=tmp_path))
    app.session.arming.arm()
    await draw_screen(app, "keys", (120, 40), ["D", *["ctrl+j"] * presses])
    assert (world.tokens.held["dev"] != [key]) is is_applied


def test_the_id_from_an_alarm_opens_that_cluster():
    assert named_screen([CLUSTER]) == ("overview", CLUSTER)


async def test_a_cluster_with_the_name_of_a_screen_can_be_opened():
    async with staged(World().hsmctl(), first_screen=named_screen(("overview", "lab"))) as stage:
        await stage.sees("Overview", "lab")
        assert stage.app.current_screen.cluster.cluster_id == CLUSTER


async def test_f_fixes_no_key_while_another_is_marked():
    async with opened(World([aes("a-loose", extractable=True), aes("b-loose", extractable=True)])) as stage:
        await stage.press("K")
        await stage.sees("b-loose", "extractable")
        await stage.press("space", "f")
        await stage.sees("f fixes only b-loose")


@pytest.mark.parametrize("is_new", [False, True])
async def test_plus_adds_an_hsm_and_the_cursor_stays(tmp_path, is_new):
    world = World()
    if is_new:
        world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.UNINITIALIZED, hsms=())
    async with staged(world.hsmctl(folder=tmp_path)) as stage:
        stage.app.session.arming.arm()
        await stage.press("2")
        await stage.pilot.press("plus")
        await stage.sees("Review plan")
        await stage.pilot.press("ctrl+j")
        await stage.sees("What happens")
        await stage.press("ctrl+j")
        table = stage.app.current_screen.table
        await stage.until(lambda: any(hsm.hsm_id not in HSMS for hsm in table.rows.items), "the new HSM")
        assert (table.current_identity in HSMS) is not is_new


async def test_the_list_of_clusters_explains_the_problem_that_f_is_about():
    world = World()
    for name in ("b", "c"):
        empty = replace(world.plane.held[CLUSTER], cluster_id=f"cluster-{name * 11}", hsms=(), tags={"Name": name})
        world.plane.held[empty.cluster_id] = empty
    async with opened(world, aws_context()) as stage:
        screen = stage.app.current_screen
        problems = screen.query_one("#attention")
        screen.clusters.select(empty.cluster_id)
        await stage.until(lambda: problems.current.cluster.name == "c", "the problem of the selected cluster")
        screen.clusters.select(CLUSTER)
        await stage.until(lambda: problems.current.cluster.name == "b", "the worst problem")
        await stage.pilot.press("f")
        await stage.sees("Allow changes")
        assert screen.cluster.name == "b"
