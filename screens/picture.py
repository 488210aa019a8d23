"""Draws a screen of the UI as SVG without a terminal, for documents and tickets.

`screenshot` in `__init__.py` calls `draw_screen`, which runs the app headless with Textual's test pilot, opens the
screen, presses keys, and waits for the data after each step.
"""

import asyncio
import logging
import re
from collections.abc import Sequence

from textual.keys import REPLACED_KEYS, Keys, key_to_character
from textual.pilot import Pilot

from hsmctl.base.errors import UsageError
from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.export import svg
from hsmctl.screens.frame.unavailable_command import find_command
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.window import busy_workers

_log = logging.getLogger(__name__)

WAIT_SECONDS = 60.0
"""Seconds to wait for the screen's data after each step, before going on without it."""
_POLL_SECONDS = 0.02
_MODIFIERS = re.compile(r"^(?:(?:ctrl|shift|alt|super)\+)+")
_PAUSE = re.compile(r"wait:[0-9]+(?:\.[0-9]+)?")
"""Matches `wait:N`, which Textual's pilot takes as a pause of N milliseconds instead of a key."""


async def draw_screen(app: HsmctlApp, line: str, size: tuple[int, int], keys: Sequence[str]) -> str:
    """Open the screen that `line` names, press `keys`, and return the picture as SVG.

    A form that has nothing to ask is skipped, and Enter in its last field submits a form. Key lists for earlier
    releases still press the button, so the next Enter or ctrl+j is dropped if it would apply the plan.

    Raises UsageError if there is no such screen or key.

    Args:
        line: The screen's name and its optional argument, as typed after `:`, such as `key prod`.
        size: The columns and rows of the terminal.
        keys: Textual's names of the keys to press, in order.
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
        await _open_screen(app, line)
        await _wait_for_data(app, pilot)
        for key in keys:
            if app.key_queue.skipped_form and key in ("ctrl+j", "enter"):
                app.key_queue.skipped_form = False
                if not (isinstance(app.screen, ConfirmWindow) and app.screen.unfilled_fields()):
                    continue
            await _lead_text_to_waiver(app, key)
            await pilot.press(key)
            await _wait_for_data(app, pilot)
        return svg(app, f"hsmctl {line}")


async def _lead_text_to_waiver(app: HsmctlApp, key: str) -> None:
    """Let a key list type a waiver's reason at once, as in releases whose plans began with the cursor there."""
    window = app.screen
    is_text = len(key) == 1 and key != "w"
    if is_text and isinstance(window, ConfirmWindow) and window.focused is None and window.plan.unmet:
        await window.action_waive()


def _is_key(key: str) -> bool:
    """Return whether Textual knows this key name. It would silently ignore an unknown one.

    After any modifiers, a key is a single character, a name in Textual's `Keys` such as `enter`, or the lower-case name
    of a printable character, such as `comma`. A pause is accepted too.
    """
    name = _MODIFIERS.sub("", key)
    if len(name) == 1 or {key, name} & {known.value for known in Keys} or _PAUSE.fullmatch(key):
        return True
    character = key_to_character(REPLACED_KEYS.get(name, name))
    return name.islower() and character is not None and character.isprintable()


async def _open_screen(app: HsmctlApp, line: str) -> None:
    """Run `line` as if it had been typed after `:`."""
    screen = app.screen
    name, _, argument = line.partition(" ")
    command = None
    if isinstance(screen, BaseScreen):
        command = find_command(name, screen.menu.available_commands())
    if command is None or not isinstance(screen, BaseScreen):
        raise UsageError(f"screen {name}", "it does not exist", "in the terminal UI, ? lists the screens")
    await screen.perform(command, argument.strip())


async def _wait_for_data(app: HsmctlApp, pilot: Pilot[None]) -> None:
    """Wait until the screen's background reads have finished, up to the time limit."""
    await pilot.pause()
    try:
        async with asyncio.timeout(WAIT_SECONDS):
            while busy_workers(app):
                await _wait_for_workers(app)
                await pilot.pause()  # their results may start others
    except TimeoutError:
        _log.warning("some data did not arrive within %.0f s and is missing in the picture", WAIT_SECONDS)
    await pilot.pause()


async def _wait_for_workers(app: HsmctlApp) -> None:
    """Wait until no worker runs.

    Textual's own wait raises if a worker is cancelled, which happens whenever a newer read replaces an older one.
    """
    while busy_workers(app):  # noqa: ASYNC110 - Textual has no event for this
        await asyncio.sleep(_POLL_SECONDS)
