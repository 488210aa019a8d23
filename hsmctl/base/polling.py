"""Polls until an AWS resource reaches a state, because botocore has no waiters for CloudHSMv2.

A wait is a generator. It yields a progress message after each poll, for the caller to show, and returns the final
value; callers write `cluster = yield from poll_until(...)`. A wait only reads, so it goes on through an outage.
"""

import math
from collections.abc import Callable, Generator
from datetime import timedelta

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.text_format import elapsed_text
from hsmctl.base.time_limit import answer_timeout, seconds_left

_FIRST_PAUSE = 0.2
_BACKOFF = 1.5
LONGEST_OUTAGE = timedelta(minutes=10)
_FIRST_OUTAGE_PAUSE = 0.5
_LONGEST_OUTAGE_PAUSE = 15.0
_LAST_TRY_SECONDS = 2.0
"""How long before the command's time limit a wait gives up. At the limit an alarm would end it, and name no cause."""

type Wait[T] = Generator[str, None, T]
"""Yields a description of each state that was seen; returns the final value."""


class DuringOutage(str):
    """The progress text of a wait that AWS does not answer."""


def outlast_outage[T](read: Callable[[], T], clock: Clock, deadline: float = math.inf) -> Wait[T]:
    """Return the value of `read`, which is repeated while it fails with an outage. It must change nothing.

    Raises Unreachable after `LONGEST_OUTAGE`, just before the command's time limit, or at the monotonic time
    `deadline`. That error is no outage, so that no outer wait begins again.
    """
    began: float | None = None
    pause = _FIRST_OUTAGE_PAUSE
    while True:
        try:
            return read()
        except HsmctlError as error:
            if not error.is_outage:
                raise
            now = clock.monotonic()
            began = now if began is None else began
            left = min(began + LONGEST_OUTAGE.total_seconds() - now, deadline - now, seconds_left() - _LAST_TRY_SECONDS)
            if left <= 0:
                what = f"no answer from AWS for {elapsed_text(timedelta(seconds=now - began))}"
                raise Unreachable(what, str(error), error.hint) from error
            yield DuringOutage(f"no answer from AWS, trying again ({error})")
        clock.sleep(min(pause, left))
        pause = min(pause * _BACKOFF, _LONGEST_OUTAGE_PAUSE)


def poll_until[T](
    look: Callable[[], T],
    done: Callable[[T], bool],
    says: Callable[[T], str],
    *,
    clock: Clock,
    every: float,
    limit: timedelta,
) -> Wait[T]:
    """Call `look` until `done` accepts its value, and return that value.

    Raises Unreachable after `limit`, after a longer --timeout, or after a long outage. The wanted state can still be
    reached later.

    Args:
        look: Reads the current state. It must raise an error for a state from which the wanted one cannot be reached.
        says: Describes a state, for the progress messages and the timeout error.
        every: The longest pause in seconds. Pauses start short and grow, so that a quick change is seen at once.
    """
    seconds = answer_timeout(limit.total_seconds())
    deadline = clock.monotonic() + seconds
    pause = min(_FIRST_PAUSE, every)
    while not done(value := (yield from outlast_outage(look, clock, deadline))):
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
