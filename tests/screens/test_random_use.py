"""Random keys, clicks, pastes and resizes neither crash nor hang the UI; and the cases in which they did."""

import asyncio
from contextlib import suppress

import pytest
from support.screens.contexts import configured
from support.screens.random_use import confine, use_at_random
from support.screens.stage import opened
from support.screens.standstill import waits_of
from support.world import World, aws_context
from textual.app import ScreenStackError
from textual.css.query import NoMatches
from textual.events import Click, Key, MouseDown, MouseUp, Paste
from textual.widgets import Static
from textual.worker import WorkerFailed

from hsmctl.screens.views.initialization.context_form import ContextCompleted
from hsmctl.screens.widgets.key_queue import _wait_until_handled
from hsmctl.screens.widgets.wait_window import WaitWindow
from hsmctl.screens.widgets.window import Window

pytestmark = pytest.mark.extended


@pytest.mark.usefixtures("every_frame")
async def test_a_short_random_session(tmp_path, monkeypatch, seed):
    confine(monkeypatch, tmp_path)
    user = await use_at_random(tmp_path, seed, 300)
    assert len(user.seen) > 3


async def test_a_standstill_names_the_innermost_wait():
    async def inner_wait():
        await asyncio.Event().wait()

    async def outer_wait():
        await inner_wait()

    task = asyncio.create_task(outer_wait())
    await asyncio.sleep(0)
    waits = waits_of(task)
    task.cancel()
    assert "in inner_wait" in waits


def _click(app, x, y):
    for kind in (MouseDown, MouseUp):
        app.post_message(kind(None, x, y, 0, 0, 1, shift=False, meta=False, ctrl=False))


async def test_a_double_click_closes_one_window_only():
    async with opened() as stage:
        await stage.press("2", "ctrl+p")
        _click(stage.app, 0, 22)
        _click(stage.app, 0, 22)
        await stage.settle()
        assert stage.noun == "cluster"


async def test_a_click_on_a_text_that_was_just_removed_does_nothing():
    async with opened() as stage:
        await stage.press("colon")
        screen = stage.app.screen
        with stage.app.batch_update():  # so that it is still drawn
            await screen.query("CommandLine").remove()
            await stage.app.on_event(MouseDown(None, 2, 21, 0, 0, 1, shift=False, meta=False, ctrl=False))
        assert stage.app.bug is None


async def test_keys_after_quit_are_dropped():
    async with opened() as stage:
        stage.app.exit()
        await stage.app.on_event(Key("colon", ":"))
        assert not stage.app.screen.query("CommandLine")


async def test_input_after_the_last_screen_has_closed_is_dropped():
    async with opened() as stage:
        app = stage.app
    await app.on_event(Key("escape", None))
    await app.on_event(MouseDown(None, 2, 2, 0, 0, 1, shift=False, meta=False, ctrl=False))
    assert (app.screen_stack, app.bug) == ([], None)


async def test_an_answer_that_looks_for_the_screen_while_the_app_closes_is_no_bug():
    async with opened() as stage:
        app = stage.app
    with pytest.raises(ScreenStackError) as raised:
        app.action_new()
    app._handle_exception(raised.value)
    assert app.bug is None


async def test_a_form_of_a_context_that_was_left_meanwhile_does_not_open():
    async with opened() as stage:
        await stage.press("2")
        screen = stage.app.current_screen
        cover = screen.runner.open_form(screen.menu.named("add"), "")
        stage.app.on_context_completed(ContextCompleted(World().hsmctl(aws_context())))
        await stage.until(cover.left.is_set, "the end of the form")
        assert stage.app.bug is None


def test_a_configuration_that_is_broken_meanwhile_offers_no_context(tmp_path):
    contexts = configured(tmp_path, World().hsmctl(aws_context()))
    assert contexts.contexts() == ["prod"]
    (tmp_path / "config.toml").write_text("[context.")
    assert (contexts.contexts(), contexts.regions()) == ([], [])


async def test_a_window_that_opens_while_the_app_closes_is_no_bug():
    class Late(Window):
        def compose(self):
            yield Static(id="text")

        def on_mount(self):
            self.query_one("#text")

    async with opened() as stage:
        stage.app.exit()
        await stage.app.push_screen(Late())
    assert stage.app.bug is None


async def test_a_window_that_is_removed_before_it_is_mounted_is_no_bug():
    class Early(Window):
        text = Static()

        def compose(self):
            yield self.text

        def on_mount(self):
            self.text.screen.set_focus(None)

    async with opened() as stage:
        window = Early()
        stage.app.push_screen(window)
        stage.app.pop_screen()
        await window.remove()
        await stage.press("2")
        await stage.shows("cluster")
        assert stage.app.bug is None


class _Searching(Window):
    """Like the palette after a letter and a quick escape: its worker goes on when its widgets are gone."""

    def __init__(self, error):
        super().__init__()
        self._error = error

    async def search(self):
        async def fail():
            raise self._error

        with suppress(WorkerFailed):
            await self.run_worker(fail).wait()

    async def on_unmount(self):
        await self.search()


async def test_a_worker_that_misses_a_widget_of_its_closing_window_is_no_bug():
    async with opened() as stage:
        await stage.app.push_screen(_Searching(NoMatches()))
        await stage.app.pop_screen()
        assert stage.app.bug is None


async def test_another_error_in_a_worker_of_a_closing_window_is_a_bug():
    with pytest.raises(WorkerFailed, match="KeyError"):  # noqa: PT012 - raised when the app ends
        async with opened() as stage:
            await stage.app.push_screen(_Searching(KeyError()))
            await stage.app.pop_screen()


async def test_a_worker_that_misses_a_widget_of_its_open_window_is_a_bug():
    with pytest.raises(WorkerFailed, match="NoMatches"):  # noqa: PT012 - raised when the app ends
        async with opened() as stage:
            window = _Searching(NoMatches())
            await stage.app.push_screen(window)
            await window.search()


async def test_a_change_opens_no_window_after_its_screen_was_left():
    async with opened() as stage:
        cover = WaitWindow()
        await stage.app.push_screen(cover)
        await stage.app.pop_screen()
        assert await asyncio.wait_for(cover.ask(Window()), 5) is None
        assert len(stage.app.screen_stack) == 1


async def test_a_window_closes_only_itself_and_once():
    async with opened() as stage:
        below, above = Window(), Window()
        results = []
        await stage.app.push_screen(below, results.append)
        await stage.app.push_screen(above)
        below.dismiss("late answer")
        assert stage.app.screen is above
        above.dismiss()
        above.dismiss()
        await stage.until(lambda: results, "the result")
        assert (results, len(stage.app.screen_stack)) == (["late answer"], 1)


async def test_a_pasted_null_byte_is_left_out():
    async with opened() as stage:
        await stage.press("slash")
        await stage.app.on_event(Paste("l\0ab"))
        await stage.until(lambda: stage.app.current_screen.table.rows.query == "lab", "the filter")


async def test_the_palette_takes_a_page_key_without_room_for_its_list():
    async with opened(size=(1, 1)) as stage:
        await stage.press("ctrl+p")
        await stage.until(lambda: stage.app.screen.query_one("CommandList").option_count, "the commands")
        await stage.press("pageup", "pagedown")
        assert stage.app.bug is None


async def test_the_palette_takes_a_click_from_before_the_terminal_became_smaller():
    async with opened(size=(40, 12)) as stage:
        await stage.press("ctrl+p")
        stage.app.screen.post_message(Click(None, 183, 17, 0, 0, button=1, shift=False, meta=False, ctrl=False))
        await stage.until(lambda: stage.app.bug or not stage.app.screen.query("CommandList"), "the closed palette")
        assert stage.app.bug is None


async def test_a_key_that_removes_its_widget_holds_up_no_other():
    async with opened() as stage:
        await stage.press("colon")
        line = stage.app.screen.query_one("CommandLine")
        await line.remove()
        await _wait_until_handled(Static())
        await _wait_until_handled(line)
        await stage.press("2")
        await stage.shows("cluster")
