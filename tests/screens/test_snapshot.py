"""Screens look like the saved pictures: healthy, degraded, empty and refused, in two sizes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
from support.screens.stage import NEVER
from support.world import HSMS, World
from textual.pilot import Pilot

from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.screens.app import HsmctlApp

pytestmark = pytest.mark.extended

SIZES = [pytest.param((80, 24), id="80x24"), pytest.param((120, 40), id="120x40")]
Compare = Callable[..., bool]


def degraded() -> World:
    """One HSM lacks a key, one has a different key value, and one does not answer."""
    world = World()
    key = world.tokens.held[HSMS[2]][1]
    assert key.material
    world.tokens.held[HSMS[2]][1] = replace(key, material=key.material._replace(digest=b"\xab\xcd\xef"))
    world.tokens.held[HSMS[1]].pop(3)
    world.tokens.errors[HSMS[0]] = Unreachable(HSMS[0], "no answer in 20 s", "hsmctl lab status")
    return world


def empty() -> World:
    """No cluster."""
    world = World()
    world.plane.held.clear()
    return world


def denied() -> World:
    """AWS refuses the request."""
    world = World()
    world.plane.error = Denied("DescribeClusters", "not allowed for user/ops", Command("doctor", cluster=None))
    return world


def after(*keys: str) -> Callable[[Pilot[None]], Awaitable[None]]:
    """Wait until all data has arrived, then press keys."""

    async def run(pilot: Pilot[None]) -> None:
        for key in ("", *keys):
            if key:
                await pilot.press(key)
            await settled(pilot)
        pilot.app.current_screen.reload()  # its first reading may have been before the check, or after it
        await settled(pilot)

    return run


async def settled(pilot: Pilot[None]) -> None:
    """Wait until nothing is read any more and the screen has stopped changing."""
    before = None
    while before != (before := pilot.app.export_screenshot()) or any(not it.is_finished for it in pilot.app.workers):
        await pilot.pause(0.1)
        await pilot.wait_for_scheduled_animations()


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("world", [World, empty, denied])
def test_first_screen(snap_compare: Compare, world: Callable[[], World], size: tuple[int, int]) -> None:
    assert snap_compare(HsmctlApp(world().hsmctl(), every=NEVER), terminal_size=size, run_before=after())


@pytest.mark.parametrize("key", ["0", "1", "2", "3", "4", "5", "6", "7"])
def test_tabs(snap_compare: Compare, key: str) -> None:
    keys = after(key, "home")  # the cursor stays on whichever row arrived first
    assert snap_compare(HsmctlApp(degraded().hsmctl(), every=NEVER), terminal_size=(120, 40), run_before=keys)
