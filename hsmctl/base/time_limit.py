"""Decides how long hsmctl waits, so that no service needs a timeout of its own.

There are two kinds of limit. Code that talks to AWS, a host or an HSM gives up when that peer has been silent for a
while (`answer_timeout`). All code above it waits only for the command's overall limit (`seconds_left`, `end_of_limit`),
so work goes on while answers arrive. With --timeout, that value is the limit of both.

The limit in force belongs to the running command, and `FanOut` hands it on to its threads.
"""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from hsmctl.base.clock import Clock
from hsmctl.base.errors import TimedOut
from hsmctl.base.progress import Activity, current_activity

SILENCE_SECONDS = 30.0
"""An endpoint or a host that says nothing for so long counts as dead."""
LONG_SILENCE_SECONDS = 150.0
"""The silence allowed to a program that has started and is working. Client SDK 5's key availability check alone is
silent for 87 s."""
DEAD_FOR_SECONDS = 10.0
"""For this long after a peer has timed out, further calls get the same error at once instead of waiting again."""
OVERALL_SECONDS = 3600.0
"""The default overall limit. It ends work that never stops answering, so that scheduled jobs cannot pile up."""
_SHORTEST_SUGGESTION = 120.0
"""The smallest --timeout that a hint suggests. It is long enough for the key availability check."""
_MARGIN = 1.5
"""A suggested limit is so many times the estimated duration."""


@dataclass(kw_only=True)
class TimeLimit:
    """The time limit of one command, or of each round of a command that repeats."""

    typed: float | None = None
    """The seconds of --timeout; None without the option."""
    overall: float = OVERALL_SECONDS
    """The limit in seconds if --timeout was not given. Commands that wait for changes in AWS raise it to 48 hours."""
    age: Callable[[], float] = lambda: 0.0
    """Returns the seconds since the command started. If it stays 0, each piece of work has the whole limit."""
    paused_seconds: float = 0.0
    """Time at prompts, which does not count."""

    @property
    def seconds(self) -> float:
        """The whole limit: that of --timeout, or else the default."""
        if self.typed is None:
            return self.overall
        return self.typed

    @property
    def used(self) -> float:
        """The seconds spent so far, without those at prompts."""
        return self.age() - self.paused_seconds

    @property
    def left(self) -> float:
        """The seconds until the limit is reached."""
        return max(0.0, self.seconds - self.used)


_IN_FORCE: ContextVar[TimeLimit] = ContextVar("time_limit")


def current_limit() -> TimeLimit:
    """Return the limit in force; outside a command, as in the terminal UI, that of a command without --timeout."""
    return _IN_FORCE.get(None) or TimeLimit()


@contextmanager
def apply_limit(limit: TimeLimit) -> Iterator[None]:
    """Put a time limit in force for the `with` block."""
    reset_token = _IN_FORCE.set(limit)
    try:
        yield
    finally:
        _IN_FORCE.reset(reset_token)


def seconds_left() -> float:
    """Return how long a piece of work may take. Without --timeout that is an hour at most, even in a long change."""
    limit = current_limit()
    if limit.typed is None:
        return min(limit.left, OVERALL_SECONDS)
    return limit.left


def end_of_limit(clock: Clock) -> float:
    """Return the monotonic time at which `seconds_left` are over."""
    return clock.monotonic() + seconds_left()


def answer_timeout(silence: float = SILENCE_SECONDS) -> float:
    """Return how many seconds to wait for one answer or state: `silence`, or the rest of a longer --timeout.

    A --timeout never shortens it, so that there is time to clean up after the limit.
    """
    limit = current_limit()
    if limit.typed is None:
        return silence
    return max(silence, limit.left)


def deadline_for_answer(deadline: float = math.inf, silence: float = SILENCE_SECONDS) -> float:
    """Return the `time.monotonic` at which `answer_timeout` ends, or `deadline` if that is earlier."""
    return min(deadline, time.monotonic() + answer_timeout(silence))


def deadline_for_extras(clock: Clock, deadline: float | None = None) -> float:
    """Return the monotonic time until which to wait for optional data, such as audit logs.

    At least half of the remaining time is kept for the rest of the work.

    Args:
        deadline: The monotonic time at which the whole result is due; by default the end of the limit.
    """
    now = clock.monotonic()
    seconds = seconds_left() if deadline is None else deadline - now
    return now + min(answer_timeout(), max(0.0, seconds) / 2)


def timed_out(what: str, *, silence: float | None = None, fix: str = "", activity: Activity | None = None) -> TimedOut:
    """Return a timeout error that says what was awaited and how far the work got, and suggests --timeout.

    The message blames the peer's silence only if the wait was for one answer, --timeout was not given, and the overall
    limit is not over. It names the newest unfinished wait (`activity.waiting_for`), unless `what` already says what was
    awaited.

    If a paged listing had read something (`activity.slowest`), the message adds its progress, such as `read 4,000 of
    10,000 keys`, and the suggested limit allows for the rest. Unless silence is blamed, the peer is then only slow, so
    `fix` is left out.

    Args:
        what: The start of the message, such as `no answer from app1`.
        silence: The seconds that were given to `answer_timeout`, if the wait was for one answer.
        fix: What to do if the peer is dead rather than slow. With it, `what` must name that peer.
        activity: The progress record of the awaited work, if that ran on another thread.
    """
    activity = activity or current_activity()
    why = "timed out"
    is_silence = silence is not None and current_limit().typed is None and seconds_left() > 0
    if is_silence:
        why += f" after {silence:.0f} s of silence"
    if activity.waiting_for and not fix and activity.waiting_for not in what:
        why += f" while waiting for {activity.waiting_for}"
    if tally := activity.slowest:
        why += f"; {tally.says}"
        if not is_silence:  # it was answering, so it is only slow
            fix = ""
    hint = more_time(tally.seconds_to_go if tally else None)
    if fix:
        hint = fix + f"; or {hint}"
    return TimedOut(what, why, hint, fix=fix)


def more_time(seconds_to_go: float | None = None) -> str:
    """Return the advice to use a larger limit; `seconds_to_go` is what the work is estimated to need still."""
    return f"allow more time with --timeout {larger_limit(seconds_to_go)}"


def larger_limit(seconds_to_go: float | None = None) -> str:
    """Return a value for --timeout that is at least twice the limit in force, and enough for the estimate."""
    limit = current_limit()
    in_force = min(limit.overall, OVERALL_SECONDS) if limit.typed is None else limit.typed
    estimate = _MARGIN * (limit.used + (seconds_to_go or 0.0))
    minutes = math.ceil(max(2 * in_force, estimate, _SHORTEST_SUGGESTION) / 60)
    if minutes < 60:
        return f"{minutes}m"
    return f"{math.ceil(minutes / 60)}h"
