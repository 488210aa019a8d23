"""Notifications are readable in full and cover neither the command line nor the buttons of a window."""

import pytest
from support.screens.stage import opened
from support.world import CLUSTER, World
from textual.widgets import Button
from textual.widgets._toast import Toast

from hsmctl.app import forms
from hsmctl.app.form_fields import FormAnswer
from hsmctl.cluster.hsms import Hsms
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.window import TextWindow

pytestmark = pytest.mark.extended


async def test_toasts_are_shown_whole_however_long_their_titles_are() -> None:
    async with opened() as stage:
        stage.app.notify("started; :operation shows the progress")
        stage.app.notify("done", title="remove 1 HSM from cluster-a2b3c4d5e6f and then something longer than a line")
        await stage.sees("started; :operation shows the progress", "longer than a line", "▌ done")


async def test_toasts_leave_the_answers_of_the_fullest_window_free() -> None:
    world = World()
    plan = world.hsmctl().use(Hsms).plan_remove(world.plane.held[CLUSTER], ["hsm-aaaaaaaaaaa"], {})
    async with opened() as stage:
        stage.app.notify("changes are allowed for 10 minutes; :disarm ends this")
        stage.app.push_screen(ConfirmWindow(plan))
        await stage.sees("What happens", "allowed for 10 minutes")
        window = stage.app.screen
        answers = [button.region for button in window.query(Button)]
        assert answers
        for toast in window.query(Toast):
            assert not any(toast.region.overlaps(answer) for answer in answers)


async def test_a_toast_leaves_the_name_of_the_file_to_save_in_sight() -> None:
    async with opened() as stage:
        stage.app.notify("copied a text that is longer than the beginning of the command line")
        await stage.press("ctrl+s")
        await stage.sees("copied a text", ":save ")


async def test_a_toast_is_shown_once_while_a_window_opens_and_closes() -> None:
    async with opened(size=(200, 60)) as stage:
        stage.app.notify("only once", timeout=60)
        await stage.sees("only once")
        stage.app.push_screen(TextWindow("A window", []))
        await stage.until(lambda: stage.messages and "A window" in stage.text, "the window with the toast")
        await stage.settle()  # the screen below is laid out a frame later
        assert stage.text.count("only once") == 1
        await stage.press("escape")
        await stage.misses("A window")
        await stage.sees("only once")


async def test_a_toast_that_is_made_just_after_its_notification_has_expired_gets_no_negative_timer() -> None:
    async with opened() as stage:
        stage.app.notify("nearly over", timeout=60)
        await stage.sees("nearly over")
        (notification,) = stage.app._notifications
        notification.raised_at -= 61
        assert notification.has_expired
        assert Toast(notification)._timeout > 0


@pytest.mark.parametrize(("verb", "field"), [("hsm add", "the emptiest zone"), ("key generate", "Generic (HMAC)")])
async def test_long_toasts_leave_the_fields_of_a_form_free_and_are_whole_again_afterwards(verb, field) -> None:
    async with opened(size=(80, 24)) as stage:
        for _ in range(2):
            stage.app.notify("a long failure " * 35 + "its end", title="Failed: unlock", timeout=600)
        await stage.sees("its end")
        await stage.app.push_screen(FormWindow(forms.form(tuple(verb.split())), {}, lambda _: FormAnswer()))
        await stage.until(lambda: stage.app.screen.query(Toast), "the toasts over the form")
        await stage.settle()
        await stage.sees("Failed: unlock")
        assert field in stage.text
        await stage.press("escape")
        await stage.sees("its end")
