"""Polls until an AWS resource reaches a state, because botocore has no waiters for CloudHSMv2.

A wait is a generator. It yields a progress message after each poll, for the caller to show, and returns the final
value; callers write `cluster = yield from poll_until(...)`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from datetime import timedelta
from typing import TypeVar

from hsmctl.base.clock import Clock
from hsmctl.base.errors import Unreachable
from hsmctl.base.time_limit import answer_timeout

T = TypeVar("T")

_FIRST_PAUSE = 0.2
_BACKOFF = 1.5

Wait = Generator[str, None, T]
"""Yields a description of each state that was seen; returns the final value."""


def poll_until(
    look: Callable[[], T],
    done: Callable[[T], bool],
    says: Callable[[T], str],
    *,
    clock: Clock,
    every: float,
    limit: timedelta,
) -> Wait[T]:
    """Call `look` until `done` accepts its value, and return that value.

    Raises Unreachable after `limit`, or after a longer --timeout. The wanted state can still be reached later.

    Args:
        look: Reads the current state. It must raise an error for a state from which the wanted one cannot be reached.
        says: Describes a state, for the progress messages and the timeout error.
        every: The longest pause in seconds. Pauses start short and grow, so that a quick change is seen at once.
    """
    seconds = answer_timeout(limit.total_seconds())
    deadline = clock.monotonic() + seconds
    pause = min(_FIRST_PAUSE, every)
    while not done(value := look()):
        if clock.monotonic() >= deadline:
            waited = timedelta(seconds=max(0, round(seconds)))
            raise Unreachable(
                says(value),
                f"timed out after {waited}",
                "AWS continues in the background; check again later, or ask AWS Support",
            )
        yield says(value)
        clock.sleep(max(0.0, min(pause, deadline - clock.monotonic())))
        pause = min(pause * _BACKOFF, every)
    return value
