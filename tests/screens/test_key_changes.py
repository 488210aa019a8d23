"""A change of keys from its plan to its result."""

from dataclasses import replace
from threading import Event

import pytest
from support.screens.stage import staged
from support.token.token_fake import FakeObjects
from support.world import CLUSTER, HSMS, World, aes

from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.integration.rules.deletion_warnings import APPLIED
from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.picture import draw_screen
from hsmctl.screens.widgets.result_window import ResultWindow

pytestmark = pytest.mark.extended


async def test_a_deletion_ends_without_a_window_and_its_failed_check_offers_to_disable_the_keys(tmp_path):
    world = World([aes("a-one"), aes("b-two"), aes("c-three")])
    async with staged(world.hsmctl(folder=tmp_path), (100, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.press("K", "space", "space")
        await stage.pilot.press("ctrl+d")
        await stage.sees("Delete 2 keys", "a-one", "Failed check 1 of 2")
        await stage.sees("or first: disable the keys", " f  Disable key")
        await stage.pilot.press("f")
        await stage.sees("Disable 2 keys")
        await stage.pilot.press("escape", "w", "x", "enter", *CLUSTER[-6:], "enter")
        await stage.sees("Done: Delete 2 keys")
        assert [str(key.identity) for key in world.tokens.held[HSMS[0]]] == ["c-three"]
        assert not isinstance(stage.app.screen, ResultWindow)
        await stage.shows("key")


async def test_the_key_of_an_integration_whose_host_is_gone_is_deleted_with_a_reason(tmp_path):
    key = aes("tls")
    world = World([key, aes("zone")])
    connection = world.hsmctl(folder=tmp_path)
    keys = [[key.identity.label.hex(), key.identity.key_id.hex()]]
    connection.journal.append(APPLIED, {"integration": "web on gone", "cluster_id": CLUSTER, "keys": keys})
    async with staged(connection, (100, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.press("K")
        await stage.pilot.press("ctrl+d")
        await stage.sees("w waive")
        await stage.pilot.press("w")
        await stage.sees("Reason to skip the wait", "Reason to accept the harm")
        await stage.pilot.press(*"now", "enter", *"retired", "enter", *"tls", "enter")
        await stage.sees("Done: Delete")
    assert [str(key.identity) for key in world.tokens.held[HSMS[0]]] == ["zone"]
    (started,) = (record for record in connection.journal.records() if record["kind"] == "operation-started")
    assert "retired" in str(started["plan"])


async def test_a_script_that_typed_the_reason_into_a_form_still_deletes_its_key(tmp_path):
    world = World()
    world.tokens.held = {"dev": [aes("a")]}
    context = Context(name="soft", tokens=(TokenEntry(name="dev", module="libsofthsm2.so"),))
    app = HsmctlApp(world.hsmctl(context, folder=tmp_path))
    app.session.arming.arm()
    await draw_screen(app, "keys", (120, 40), ["ctrl+d", "x", "ctrl+j", "a", "ctrl+j"])
    assert not world.tokens.held["dev"]


async def test_after_a_rotation_the_old_key_is_still_selected(tmp_path):
    world = World()
    world.tokens.held = {"dev": [aes("data-1")]}
    context = Context(name="soft", tokens=(TokenEntry(name="dev", module="/usr/lib/softhsm/libsofthsm2.so"),))
    async with staged(world.hsmctl(context, folder=tmp_path), (100, 40), first_screen=("key", "")) as stage:
        stage.app.session.arming.arm()
        await stage.sees("data-1")
        await stage.enter("rotate --label data-2")
        await stage.sees("What happens")
        await stage.pilot.press("ctrl+j")
        await stage.sees("Done: Rotate")
        assert not isinstance(stage.app.screen, ResultWindow)
        await stage.until(lambda: len(stage.app.current_screen.table.rows.items) == 2, "the new key")
        assert stage.app.current_screen.selected_id == "data-1"


async def test_escape_leaves_a_change_running(tmp_path, monkeypatch):
    go = Event()
    destroy = FakeObjects.destroy
    monkeypatch.setattr(FakeObjects, "destroy", lambda *arguments: (go.wait(10), destroy(*arguments)))
    world = World([aes("a-one")])
    async with staged(world.hsmctl(folder=tmp_path), (100, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.press("K")
        await stage.pilot.press(":", *"delete --now x", "enter")
        await stage.sees("Type a-one to confirm")
        await stage.pilot.press(*"a-one", "enter")
        await stage.sees("esc leaves it running")
        await stage.pilot.press("escape")
        await stage.misses("Applying the plan")
        go.set()
        await stage.sees("Done: ", "x details")
        assert not isinstance(stage.app.screen, ResultWindow)
        assert not world.tokens.held[HSMS[0]]


@pytest.mark.usefixtures("form_commands")
async def test_the_export_of_a_secret_key_leads_to_wrap_if_it_is_extractable(tmp_path):
    world = World([replace(aes("a-leaves"), attributes=frozenset({"extractable"})), aes("b-stays")])
    async with staged(world.hsmctl(folder=tmp_path), (100, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.press("K", "G", "E")
        await stage.sees("b-stays is not extractable")
        await stage.pilot.press("g", "E")
        await stage.sees_line("key wrap", "object=a-leaves")
