"""A service on a thread receives the typed password or a refusal, and the password is never shown."""

import asyncio

import pytest
from support.screens.stage import Stage, opened

from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.screens.widgets import password_window
from hsmctl.screens.widgets.password_window import password_asker
from hsmctl.screens.widgets.result_window import ResultWindow

pytestmark = pytest.mark.extended


async def test_what_is_typed_reaches_the_service_and_not_the_screen() -> None:
    async with opened() as stage:
        asking = await _asked(stage)
        await stage.sees("Password of ops_cu")
        await stage.pilot.press(*"s3cret")
        await stage.misses("s3cret")
        assert "s3cret" not in stage.app.export_screenshot()
        await stage.pilot.press("enter")
        assert (await asking).reveal() == "s3cret"
        await stage.misses("Password of ops_cu")


async def test_escape_refuses() -> None:
    async with opened() as stage:
        asking = await _asked(stage)
        await stage.pilot.press("escape")
        with pytest.raises(UsageError, match="no password was entered"):
            await asking


async def test_the_window_closes_when_its_time_is_over_and_takes_no_other_with_it(monkeypatch) -> None:
    monkeypatch.setattr(password_window, "OPEN_SECONDS", 0.05)
    answers = []
    async with opened() as stage:
        lower = password_window.PasswordWindow(Prompt(PromptKind.PASSWORD, "ops_cu"), "check the plan")
        stage.app.push_screen(lower, answers.append)
        await stage.app.push_screen(upper := ResultWindow("Result", []))
        await stage.pilot.pause(0.1)
        assert stage.app.screen is upper
        await stage.pilot.press("escape")
        await stage.until(lambda: answers == [None], "the refusal")


async def _asked(stage: Stage) -> asyncio.Future[Secret]:
    """Ask for a password as a service does, and wait until the window is open."""
    ask = password_asker(stage.app)
    asking = await stage.start_requested(lambda: ask(Prompt(PromptKind.PASSWORD, "ops_cu")))
    while len(stage.app.screen_stack) == 1:
        await stage.pilot.pause()
    await stage.pilot.pause()
    return asyncio.wrap_future(asking)
