"""Draw a screen without a terminal, for documents and tickets: open it, wait for its data, export it as SVG."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Sequence

from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.export import svg
from hsmctl.screens.frame.unavailable_command import find_command
from hsmctl.screens.widgets.theme import COVER
from textual.keys import REPLACED_KEYS, Keys, key_to_character
from textual.pilot import Pilot

from hsmctl.base.errors import UsageError

_log = logging.getLogger(__name__)

WAIT_SECONDS = 60.0
"""Seconds before the picture is taken although some answers are missing."""
_POLL_SECONDS = 0.02
_MODIFIERS = re.compile(r"^(?:(?:ctrl|shift|alt|super)\+)+")
_PAUSE = re.compile(r"wait:[0-9]+(?:\.[0-9]+)?")
"""Textual takes this as a pause in milliseconds."""


async def draw_screen(app: HsmctlApp, line: str, size: tuple[int, int], keys: Sequence[str]) -> str:
    """Open the screen, press these keys, and return the picture.

    Raises:
        UsageError: there is no such screen or key.
    """
    for key in keys:
        if not _is_key(key):
            hint = "give single characters, or names such as enter, escape, down, tab, space, comma and ctrl+j"
            raise UsageError(f"--press {key}", "there is no such key", hint)
    app.key_queue.reaction_seconds = 0.0  # each key waits for the result of the one before it
    for session in app.sessions.members:
        session.has_focus = False  # a picture that takes long starts no login by itself
    async with app.run_test(size=size) as pilot:
        await _wait_for_data(app, pilot)
        await _open(app, line)
        await _wait_for_data(app, pilot)
        for key in keys:
            if app.key_queue.skipped_form and key in ("ctrl+j", "enter"):
                # In a script for 0.1.0 this key sends the empty form; it must not apply the plan.
                app.key_queue.skipped_form = False
                continue
            await pilot.press(key)
            await _wait_for_data(app, pilot)
        return svg(app, f"hsmctl {line}")


def _is_key(key: str) -> bool:
    """Return whether Textual knows the name; it would press any other without an effect."""
    name = _MODIFIERS.sub("", key)
    if len(name) == 1 or {key, name} & {known.value for known in Keys} or _PAUSE.fullmatch(key):
        return True
    character = key_to_character(REPLACED_KEYS.get(name, name))
    return name.islower() and character is not None and character.isprintable()


async def _open(app: HsmctlApp, line: str) -> None:
    screen = app.screen
    name, _, argument = line.partition(" ")
    command = None
    if isinstance(screen, BaseScreen):
        command = find_command(name, screen.menu.available_commands())
    if command is None or not isinstance(screen, BaseScreen):
        raise UsageError(f"screen {name}", "it does not exist", "in the terminal UI, ? lists the screens")
    await screen.perform(command, argument.strip())


async def _wait_for_data(app: HsmctlApp, pilot: Pilot[None]) -> None:
    """Wait for all answers, up to the time limit."""
    await pilot.pause()
    try:
        async with asyncio.timeout(WAIT_SECONDS):
            while _is_busy(app):
                await _wait_for_workers(app)
                await pilot.pause()  # their results may start others
    except TimeoutError:
        _log.warning("some data did not arrive within %.0f s and is missing in the picture", WAIT_SECONDS)
    await pilot.pause()


async def _wait_for_workers(app: HsmctlApp) -> None:
    """Wait until no worker runs. Textual's own wait raises if one is cancelled, as a read is by a newer one."""
    while _is_busy(app):  # noqa: ASYNC110 - Textual has no event for this
        await asyncio.sleep(_POLL_SECONDS)


def _is_busy(app: HsmctlApp) -> bool:
    """Return whether work is under way. A form or a plan whose window is open only waits for the user."""
    is_asking = app.screen.is_modal and not app.screen.has_class(COVER)
    return any(not (worker.is_finished or (is_asking and worker.group == "plan")) for worker in app.workers)
