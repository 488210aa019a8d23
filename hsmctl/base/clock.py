"""The clock through which services read the time and sleep, so that tests can replace it.

Ctrl-C reaches only the main thread. `stoppable` lets an event do the same to work on another thread.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Protocol


class _ThreadStop(threading.local):
    request: threading.Event | None = None


_STOP = _ThreadStop()


@contextmanager
def stoppable(request: threading.Event) -> Iterator[None]:
    """Make this thread's next sleep or `raise_if_stopped` raise KeyboardInterrupt, once `request` is set."""
    _STOP.request = request
    try:
        yield
    finally:
        _STOP.request = None


def raise_if_stopped() -> None:
    """Raise KeyboardInterrupt if this thread was asked to stop; only once, so that it can clean up."""
    if _STOP.request and _STOP.request.is_set():
        _STOP.request = None
        raise KeyboardInterrupt


class SystemClock:
    """The machine's clock."""

    def now(self) -> datetime:
        """Return the current time in UTC."""
        return datetime.now(UTC)

    def monotonic(self) -> float:
        """Return the seconds on a clock that never goes back."""
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        """Wait for `seconds`; Ctrl-C or a request to stop raises KeyboardInterrupt."""
        if _STOP.request:
            _STOP.request.wait(seconds)
            raise_if_stopped()
        else:
            time.sleep(seconds)


class Clock(Protocol):
    """A source of time: `SystemClock`, or a replacement that controls how time passes."""

    def now(self) -> datetime:
        """Return the current time, timezone-aware and in UTC."""
        ...

    def monotonic(self) -> float:
        """Return the seconds on a clock that never goes back."""
        ...

    def sleep(self, seconds: float) -> None:
        """Return after `seconds`; a cancelled wait raises instead."""
        ...
