"""No window changes anything on an Enter that is held down or was typed ahead."""

from time import monotonic

import pytest
from support.screens.stage import opened
from textual.events import Key

from hsmctl.app.form_fields import Form, FormAnswer
from hsmctl.app.plan_secrets import SecretQuestion
from hsmctl.base.secret import Prompt, PromptKind
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.widgets.allow_window import AllowWindow
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.new_password_window import NewPasswordWindow
from hsmctl.screens.widgets.password_window import PasswordWindow
from hsmctl.screens.widgets.quit_window import QuitWindow
from hsmctl.screens.widgets.reason_window import ReasonWindow
from hsmctl.screens.widgets.stop_window import StopWindow
from hsmctl.screens.widgets.window import ReadingWindow, Window

pytestmark = pytest.mark.extended

FORM = Form(path=("key", "generate"), title="Generate key", help="", fields=(), changes=True, plans=False)
WINDOWS = {
    "AllowWindow": lambda app: AllowWindow(app.session.arming, "lab"),
    "FormWindow": lambda _: FormWindow(FORM, {}, lambda _: FormAnswer()),
    "NewPasswordWindow": lambda _: new_password_window(),
    "PasswordWindow": lambda _: PasswordWindow(Prompt(PromptKind.PASSWORD, "admin"), "check the plan"),
    "QuitWindow": lambda _: QuitWindow((), ("key generate",)),
    "ReasonWindow": lambda _: ReasonWindow("Release the hold", (), "Release", "it is replaced"),
    "StopWindow": lambda app: stop_window(app.session),
}


def new_password_window():
    question = SecretQuestion(prompt=Prompt(PromptKind.NEW_PASSWORD, "bob"), is_new=True)
    window = NewPasswordWindow([question], where="lab", verb="Apply")
    for field in window._passwords.blank:
        field.value = "correct horse"
    return window


def stop_window(session):
    now = session.connection.clock.now()
    plan = Plan(
        title="add an HSM",
        region="",
        account="",
        made_at=now,
        cluster_id=None,
        steps=(Step(action="wait", says="wait"),),
    )
    run = RunningChange(plan=plan, began=now)
    session.fleet = session.fleet._replace(runs=(run,))
    return StopWindow(session, run)


async def press_at(stage, key, *times):
    for time in times:
        event = Key(key, None)
        event.time = time
        stage.app.post_message(event)
    await stage.settle()


def test_every_window_that_returns_a_decision_is_covered():
    shipped = [window for window in Window.__subclasses__() if window.__module__.startswith("hsmctl.")]
    names = {window.__name__ for window in shipped if window is not ReadingWindow}
    assert names - {"ConfirmWindow"} == WINDOWS.keys()  # test_target.py has the plan


@pytest.mark.parametrize("name", WINDOWS)
async def test_only_a_new_key_press_answers_a_window(name):
    key = "ctrl+j" if name in ("QuitWindow", "StopWindow") else "enter"
    async with opened() as stage:
        stage.app.key_queue.reaction_seconds = 0.4
        typed_ahead = monotonic()
        window = WINDOWS[name](stage.app)
        await stage.app.push_screen(window)
        await stage.misses("Reading what it leaves behind")
        await press_at(stage, key, typed_ahead)
        assert stage.app.screen is window
        # The key goes down in a window above, and begins to repeat after the reaction time.
        await stage.app.push_screen(WINDOWS["ReasonWindow"](stage.app))
        later = monotonic() + 1000
        await press_at(stage, key, later)
        await press_at(stage, key, later + 0.66, later + 0.70, later + 0.74)
        assert stage.app.screen is window
        await press_at(stage, "ctrl+j", later + 5)
        await stage.until(lambda: stage.app.screen is not window, "the screen below")
