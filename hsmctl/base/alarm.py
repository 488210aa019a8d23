"""Enforces a command's time limit by interrupting the main thread with SIGALRM, wherever it waits.

`time_limit.py` says how much time is left, and most code stops by itself. The alarm ends calls that do not, such as one
that is blocked in a library. It is paused while the operator answers a prompt.
"""

import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from hsmctl.base.errors import Unreachable
from hsmctl.base.time_limit import current_limit, timed_out

_REPEAT_SECONDS = 3.0
"""If the work still runs so long after its time limit, for example to close a connection, it is interrupted again."""
_SHORTEST_DELAY = 0.001
"""The delay in seconds of an alarm that is already due. A delay of 0 would turn the timer off."""


class _TimeIsUp(KeyboardInterrupt):
    """Raised when the time limit is reached.

    It is a KeyboardInterrupt so that it is handled like Ctrl-C: no library or retry loop catches it, and an interrupted
    operation can be resumed.
    """


def time_limit_error() -> Unreachable:
    """Return the error for a command that has reached its time limit."""
    return timed_out("no response")


@contextmanager
def stop_after(seconds: float) -> Iterator[None]:
    """Interrupt the `with` block after `seconds`, and raise Unreachable in that case."""
    try:
        with alarm(seconds, _TimeIsUp):
            yield
    except _TimeIsUp:
        raise time_limit_error() from None


@contextmanager
def alarm(seconds: float, error: Callable[[], BaseException], again: float = _REPEAT_SECONDS) -> Iterator[None]:
    """Raise `error()` inside the `with` block after `seconds`, unless an enclosing alarm is due first.

    Does nothing outside the main thread, which alone receives signals.

    Args:
        again: The seconds after which the error is raised again, for as long as the block keeps running.
    """
    outer_left, began = signal.getitimer(signal.ITIMER_REAL)[0], time.monotonic()
    if threading.current_thread() is not threading.main_thread() or 0 < outer_left <= seconds:
        yield
        return

    def ring(*_: object) -> None:
        raise error()

    previous_handler = signal.signal(signal.SIGALRM, ring)
    try:
        signal.setitimer(signal.ITIMER_REAL, max(_SHORTEST_DELAY, seconds), again)
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous_handler)
        if outer_left:
            signal.setitimer(signal.ITIMER_REAL, max(_SHORTEST_DELAY, began + outer_left - time.monotonic()), again)


@contextmanager
def alarm_paused() -> Iterator[None]:
    """Pause the alarm, so that the time in the `with` block, such as at a prompt, does not count."""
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
