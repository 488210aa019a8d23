"""Runs the terminal UI for tests, with data in memory, and reads its screen as text."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

import pytest
from support.world import World
from textual.events import Paste
from textual.pilot import Pilot
from textual.renderables.background_screen import BackgroundScreen
from textual.widgets._toast import Toast
from textual.worker import Worker, WorkerCancelled

from hsmctl.base.settings import Context
from hsmctl.connection import Connection
from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.state.background.asking import allow_asking
from hsmctl.screens.state.background.background_threads import start

NEVER = 3_600.0
"""A refresh interval longer than any test, in seconds."""
PATIENCE = 30.0
"""Seconds until a wait fails; enough for a busy machine."""
HELD_AFTER = 5.0
"""Seconds after which a request counts as held up by the test itself."""


@dataclass(frozen=True)
class Stage:
    """A running app, and the pilot that presses its keys."""

    app: HsmctlApp
    pilot: Pilot[None]

    @property
    def text(self) -> str:
        """The text of the screen. What is behind a window is not dimmed for this."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(BackgroundScreen, "process_segments", staticmethod(lambda segments, _: segments))
            drawn = self.app.screen._compositor.render_update(full=True, screen_stack=self.app._background_screens)
        return "\n".join("".join(strip.text for strip in line) for line in drawn.strips)

    @property
    def messages(self) -> str:
        """The messages on the screen, each in one line."""
        shown = self.app.screen._compositor.visible_widgets
        return "\n".join(str(each.render()) for each in shown if isinstance(each, Toast))

    @property
    def noun(self) -> str:
        """The name of the screen that is shown."""
        return self.app.current_screen.noun

    async def shows(self, noun: str) -> None:
        """Wait until the screen with this name is shown."""
        await self.until(lambda: self.noun == noun and self.app.current_screen.is_mounted, noun)

    def line(self, part: str) -> str:
        """The first line on the screen that has this text."""
        return next((line for line in self.text.splitlines() if part in line), "")

    async def sees(self, *parts: str) -> None:
        """Wait until all these texts are on the screen; in a message, wherever its lines are wrapped."""
        await self._until(lambda text: all(part in text or part in self.messages for part in parts), parts)

    async def sees_line(self, *parts: str) -> None:
        """Wait until one line on the screen has all these texts."""
        await self._until(lambda text: any(all(part in line for part in parts) for line in text.splitlines()), parts)

    async def misses(self, part: str) -> None:
        """Wait until a text is not on the screen."""
        await self._until(lambda text: part not in text, (f"the absence of {part}",))

    async def settle(self) -> None:
        """Wait until all requests are answered, and those that follow from the answers, and the screen is drawn."""
        await self.until(lambda: not self.app.key_queue.waits_for_list, "the list")
        await self._answered()
        await self.pilot.pause()
        deadline = time.monotonic() + HELD_AFTER
        while not all(worker.is_finished for worker in self.app.workers) and time.monotonic() < deadline:
            await self.pilot.pause()

    async def press(self, *keys: str) -> None:
        """Press keys and wait until they are delivered and their requests are answered."""
        await self.pilot.press(*keys)
        await self.until(lambda: not self.app.key_queue.waits_for_list, "the list")
        await self._answered()

    async def enter(self, line: str) -> None:
        """Enter a command after `:`."""
        await self.pilot.press("colon")
        self.app.post_message(Paste(line))
        await self.pilot.press("enter")

    async def start_requested(self, work: Callable[[], Any]) -> Future[Any]:
        """Start work on a thread that may ask for passwords, as a key press does."""

        async def begin() -> Future[Any]:
            allow_asking("run the test")
            return start(work)

        return await self.app.run_worker(begin).wait()

    async def until(self, reached: Callable[[], object], what: object) -> None:
        """Wait until a condition is true; `what` names it in the error."""
        began = time.monotonic()
        if reached():
            return
        await self.pilot.pause()
        while not reached():
            assert self.app.bug is None, f"the app has ended with {self.app.bug!r}"
            waited = time.monotonic() - began
            assert waited < PATIENCE, f"{what} is not on the screen:\n{self.text}"
            await self.pilot.pause(max(0.01, waited / 10))  # each look draws the screen

    async def _answered(self) -> None:
        """A request that waits for a window which stayed open fails the test, instead of holding up the suite."""
        if all(worker.is_finished for worker in self.app.workers):
            return
        waiting = asyncio.gather(*map(_ended, self.app.workers))
        await asyncio.wait([waiting], timeout=2 * PATIENCE)
        assert waiting.done(), f"a request is not answered:\n{self.text}"
        waiting.result()

    async def _until(self, shown: Callable[[str], bool], parts: Sequence[str]) -> None:
        await self.until(lambda: shown(self.text), parts)


async def _ended(worker: Worker) -> None:
    """Wait for a worker. One that a newer worker of its group has replaced is no failure."""
    with suppress(WorkerCancelled):
        await worker.wait()


@asynccontextmanager
async def opened(
    world: World | None = None,
    context: Context | None = None,
    size: tuple[int, int] = (80, 24),
    *,
    settled: bool = True,
    ascii_only: bool = False,
) -> AsyncIterator[Stage]:
    """Run the app with a world, by default a healthy lab; `settled` waits for the first complete screen."""
    connection = (world or World()).hsmctl(context)
    async with staged(connection, size, settled=settled, ascii_only=ascii_only, every=NEVER) as stage:
        yield stage


@asynccontextmanager
async def staged(
    connection: Connection,
    size: tuple[int, int] = (80, 24),
    *,
    settled: bool = True,
    **options: Any,
) -> AsyncIterator[Stage]:
    """Run the app with a connection and further options; without `start_on` it stays on the list of clusters."""
    app = HsmctlApp(connection, **{"start_on": "", **options})
    app.key_queue.reaction_seconds = 0.0  # a test reads a plan at once
    app.key_queue.list_seconds = HELD_AFTER
    async with app.run_test(size=size, notifications=True) as pilot:
        stage = Stage(app, pilot)
        if settled:
            await stage.settle()
        yield stage
        if app.is_running and app.screen_stack:
            _ = stage.text  # the last screen can be drawn
