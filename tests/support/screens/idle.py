"""The pilot waits until the app has nothing to do.

Textual's own pilot sleeps at least 40 ms for each key and sends a message to every widget, and on a busy machine it
takes an app that got no processor for one that has finished.
"""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import Future

import pytest
import textual.app
import textual.pilot
from textual.app import App
from textual.message_pump import MessagePump, active_app
from textual.pilot import Pilot

from hsmctl.screens.state.background.background_threads import Pool

_LONGEST = 2.0
"""Seconds after which the pilot goes on although the app is busy."""
_HELD = 0.04
"""Seconds after which threads that use no processor count as held up by the test."""
_BUSY = 0.002
"""Processor seconds that threads use in that time if they are working."""
_submit = Pool.submit
_wait_for_screen = Pilot._wait_for_screen
_calls: set[Future] = set()
"""What runs on the threads of the UI."""


def wait_only_for_work(monkeypatch: pytest.MonkeyPatch) -> None:
    _calls.clear()
    monkeypatch.setattr(Pool, "submit", _submit_and_note)
    monkeypatch.setattr(Pilot, "_wait_for_screen", _wait_for_busy_widgets)
    monkeypatch.setattr(textual.app, "wait_for_idle", _wait_for_idle)
    monkeypatch.setattr(textual.pilot, "wait_for_idle", _wait_for_idle)


def _submit_and_note(pool: Pool, work: Callable[[], object]) -> Future:
    future = _submit(pool, work)
    _calls.add(future)
    return future


async def _wait_for_busy_widgets(pilot: Pilot) -> bool:
    app = pilot.app
    await _run_what_is_ready(time.monotonic() + _LONGEST)
    if app.screen_stack and all(map(_awaits_message, (app, *app.screen.walk_children(with_self=True)))):
        return True
    return await _wait_for_screen(pilot)


def _awaits_message(node: MessagePump) -> bool:
    arrival = node._message_queue.ready_event
    return bool(arrival._waiters) and not arrival.is_set()


async def _wait_for_idle(*_: float) -> None:
    """Wait until messages are handled, threads have answered, and what has changed is laid out."""
    app = active_app.get()
    deadline = time.monotonic() + _LONGEST
    while time.monotonic() < deadline:
        await _run_what_is_ready(deadline)
        if not (await _threads_went_on() or _skip_timers(app)):
            return


async def _run_what_is_ready(deadline: float) -> None:
    ready = asyncio.get_running_loop()._ready
    await asyncio.sleep(0)
    while ready and time.monotonic() < deadline:  # noqa: ASYNC110 - the loop has no event for this
        await asyncio.sleep(0)


async def _threads_went_on() -> bool:
    """Wait a moment for the threads; False if there are none, or if they do nothing."""
    used = _time_of_threads()
    held_at = time.monotonic() + _HELD
    while _calls and time.monotonic() < held_at:
        ended = [call for call in list(_calls) if call.done()]
        await asyncio.sleep(0.003)  # also for the result of a call that has just ended
        if ended:
            _calls.difference_update(ended)
            return True
    return _time_of_threads() - used > _BUSY


def _time_of_threads() -> float:
    """Processor seconds of the other threads; this one uses some by waiting."""
    return time.process_time() - time.thread_time()


def _skip_timers(app: App) -> bool:
    """Do now what Textual has put off until its next frame; False if there is nothing."""
    if app._resize_timer:
        app._check_resize()
        return True
    due = [screen for screen in app.screen_stack if screen.is_running and screen._update_timer._active.is_set()]
    for screen in due:
        with screen._context():
            screen._on_timer_update()
    return bool(due)
