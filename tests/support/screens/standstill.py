"""Ends the process when a UI stands still, and shows where. A frozen event loop lets no timeout run."""

import asyncio
import faulthandler
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

_SECONDS = 300.0
"""Many times what opening the UI, a burst of events or closing it takes on a busy machine."""


@contextmanager
def standstill_watched() -> Iterator[Standstill]:
    """Watch the running event loop within this block."""
    standstill = Standstill()
    standstill.note_progress()
    try:
        yield standstill
    finally:
        standstill.stop()


class Standstill:
    """Counts the time since the last progress, so that a session which is merely slow goes on."""

    def __init__(self) -> None:
        self._showing: asyncio.TimerHandle | None = None

    def note_progress(self) -> None:
        self.stop()
        self._showing = asyncio.get_running_loop().call_later(_SECONDS / 2, _show_waits)
        faulthandler.dump_traceback_later(_SECONDS, exit=True, file=sys.__stderr__)

    def stop(self) -> None:
        faulthandler.cancel_dump_traceback_later()
        if self._showing:
            self._showing.cancel()


def waits_of(task: asyncio.Task[object]) -> str:
    """Return the calls in which a task waits. The stacks of threads show none of them, and asyncio only the first."""
    frames = ((frame, frame.f_lineno) for frame in _awaiting_frames(task.get_coro()))
    return "".join((f"{task.get_name()}:\n", *traceback.StackSummary.extract(frames).format()))


def _awaiting_frames(coroutine: object) -> Iterator[FrameType]:
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame
        coroutine = coroutine.cr_await


def _show_waits() -> None:
    sys.__stderr__.writelines(map(waits_of, asyncio.all_tasks()))
    sys.__stderr__.flush()
