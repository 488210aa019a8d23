"""Small terminals, missing colours, unusual text and many resizes do not crash a screen."""

import os
import signal
from dataclasses import replace

import pytest
from support.screens.stage import opened, staged
from support.world import CLUSTER, World, aes, three_hsms

from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.state.commands.command_list import NOUNS

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    "sizes",
    [
        pytest.param([(1, 1), (60, 20)], id="smallest"),
        pytest.param([(60, 20), (200, 60), (20, 5), (1, 1), (80, 24), (60, 20)], id="all", marks=pytest.mark.slow),
    ],
)
async def test_every_screen_is_drawn_in_60_by_20_and_through_a_storm_of_resizes(sizes, every_frame) -> None:
    world = World(keys=(aes("鍵🔑-wide"), aes("[/bold]"), aes("\x1b[2J"), aes("plain")))
    async with opened(world, size=(60, 20)) as stage:
        for noun in NOUNS:
            stage.app.go(noun.name, stage.app.session.fleet.cluster(CLUSTER))
            for size in sizes:
                await stage.pilot.resize_terminal(*size)
            await stage.settle()
            assert isinstance(stage.app.screen, BaseScreen)
            assert "\x1b" not in stage.text
            assert all(len(line) <= 60 for line in stage.text.splitlines())


@pytest.mark.parametrize("no_color", ["", "1"])
async def test_signs_say_it_without_colour(monkeypatch: pytest.MonkeyPatch, no_color: str) -> None:
    if no_color:
        monkeypatch.setenv("NO_COLOR", no_color)
    world = World()
    world.plane.held = {CLUSTER: replace(three_hsms(), tags={"Name": "鍵"})}
    async with staged(world.hsmctl(), theme="ansi-dark") as stage:
        await stage.sees_line("✓ 鍵", "ACTIVE", "no differences")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
async def test_a_signal_ends_the_session_in_good_order(number: signal.Signals) -> None:
    handlers = {each: signal.getsignal(each) for each in (signal.SIGTERM, signal.SIGHUP)}
    try:
        async with staged(World().hsmctl(), handles_signals=True) as stage:
            os.kill(os.getpid(), number)
            await stage.until(lambda: stage.app.return_code, "the end")
            assert stage.app.return_code == 128 + number
            assert signal.alarm(0) > 0  # the kernel would have ended a process that hangs
    finally:
        signal.alarm(0)
        for each, handler in handlers.items():
            signal.signal(each, handler)


@pytest.mark.parametrize("size", [(80, 24), (120, 40)])
async def test_no_color_leaves_the_terminal_its_own_colours(monkeypatch: pytest.MonkeyPatch, size) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    async with staged(World().hsmctl(), size, theme="hsmctl") as stage:
        stage.app.session.arming.arm()
        for key, shown in (("1", "Capacity"), ("3", "db-kek"), ("plus", "Generate key")):
            await stage.pilot.press(key)
            await stage.sees(shown)
            drawn = stage.app.screen._compositor.render_update(full=True, screen_stack=stage.app._background_screens)
            styles = {segment.style for line in drawn.strips for strip in line for segment in strip if segment.style}
            assert all(colour.is_default for style in styles for colour in (style.color, style.bgcolor) if colour)
            assert any(style.reverse for style in styles)  # a verdict, or the cursor
