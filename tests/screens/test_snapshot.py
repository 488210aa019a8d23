"""Screens look like the saved pictures: healthy, degraded, empty and refused, in two sizes."""

import re
from collections.abc import Callable
from dataclasses import replace

import pytest
from support.screens.stage import NEVER
from support.world import HSMS, World
from syrupy.extensions.single_file import SingleFileSnapshotExtension, WriteMode
from textual.pilot import Pilot

from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.screens.app import HsmctlApp

pytestmark = pytest.mark.extended

SIZES = [pytest.param((80, 24), id="80x24"), pytest.param((120, 40), id="120x40")]


class SavedPicture(SingleFileSnapshotExtension):
    file_extension = "svg"
    _write_mode = WriteMode.TEXT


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


async def picture(world: World, size: tuple[int, int], *keys: str) -> str:
    """The screen as SVG, after all data has arrived and the keys were pressed. Its random id is left out."""
    app = HsmctlApp(world.hsmctl(), every=NEVER)
    async with app.run_test(size=size, notifications=True) as pilot:
        await settled(pilot)
        for key in keys:
            await pilot.press(key)
            await settled(pilot)
        app.current_screen.reload()  # its first reading may have been before the check, or after it
        await settled(pilot)
        return re.sub(r"\bterminal-\d+-", "terminal-", app.export_screenshot(simplify=True))


async def settled(pilot: Pilot[None]) -> None:
    """Wait until nothing is read any more and the screen has stopped changing."""
    before = None
    while before != (before := pilot.app.export_screenshot()) or any(not it.is_finished for it in pilot.app.workers):
        await pilot.pause(0.1)
        await pilot.wait_for_scheduled_animations()


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("world", [World, empty, denied])
async def test_first_screen(snapshot, world: Callable[[], World], size: tuple[int, int]) -> None:
    assert await picture(world(), size) == snapshot(extension_class=SavedPicture)


@pytest.mark.parametrize("key", ["0", "1", "2", "3", "4", "5", "6", "7"])
async def test_tabs(snapshot, key: str) -> None:
    keys = (key, "home")  # the cursor stays on whichever row arrived first
    assert await picture(degraded(), (120, 40), *keys) == snapshot(extension_class=SavedPicture)
