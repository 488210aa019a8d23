"""Interrupts the main thread at a time limit, wherever it waits."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from hsmctl.base.errors import Unreachable
from hsmctl.base.time_limit import current_limit, timed_out

_AGAIN_SECONDS = 3.0
"""If the work still runs so long after its time limit, for example to close a connection, it is interrupted again."""
_AT_ONCE = 0.001


class _TimeIsUp(KeyboardInterrupt):
    """Takes the way of Ctrl-C: no library and no retry holds it up, and an operation can be resumed."""


def time_limit_error() -> Unreachable:
    """The error of a command that reached its time limit."""
    return timed_out("no response")


@contextmanager
def stopped_after(seconds: float) -> Iterator[None]:
    """Stop everything that runs here after this time.

    Raises:
        Unreachable: the time is over.
    """
    try:
        with alarm(seconds, _TimeIsUp):
            yield
    except _TimeIsUp:
        raise time_limit_error() from None


@contextmanager
def alarm(seconds: float, error: Callable[[], BaseException], again: float = _AGAIN_SECONDS) -> Iterator[None]:
    """Raise the error after this time, unless an outer alarm comes first. Does nothing outside the main thread."""
    outer, began = signal.getitimer(signal.ITIMER_REAL)[0], time.monotonic()
    if threading.current_thread() is not threading.main_thread() or 0 < outer <= seconds:
        yield
        return

    def ring(*_: object) -> None:
        raise error()

    before = signal.signal(signal.SIGALRM, ring)
    try:
        signal.setitimer(signal.ITIMER_REAL, max(_AT_ONCE, seconds), again)
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
        if outer:
            signal.setitimer(signal.ITIMER_REAL, max(_AT_ONCE, began + outer - time.monotonic()), again)


@contextmanager
def alarm_paused() -> Iterator[None]:
    """Time that is spent here, such as at a prompt, does not count towards the time limit."""
    limit = current_limit()
    began = limit.age()
    timer = None
    if threading.current_thread() is threading.main_thread():
        timer = signal.setitimer(signal.ITIMER_REAL, 0)
    try:
        yield
    finally:
        limit.paused_seconds += limit.age() - began
        if timer:
            signal.setitimer(signal.ITIMER_REAL, *timer)
