"""Where long work says what it waits for and how far it has come.

On a terminal, `cli.progress_line` shows the newest message. The error of a time-out, and a screen that fills while it
loads, read the `Activity` of the work.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import timedelta
from typing import TypeVar

from hsmctl.base.clock import Clock
from hsmctl.base.errors import TimedOut
from hsmctl.base.text_format import counted_of, lasting

T = TypeVar("T")

PROGRESS = logging.getLogger("hsmctl.progress")
"""Takes short messages at the level DEBUG, such as `3 of 5 answered`."""
PROGRESS.propagate = False
PROGRESS.setLevel(logging.DEBUG)
_SLOW_SECONDS = 3.0


class Tally:
    """What a listing has read so far."""

    def __init__(self, noun: str, clock: Clock) -> None:
        self._noun = noun
        self._clock = clock
        self._began = clock.monotonic()
        self.items: list[object] = []
        self.total: int | None = None
        self.seconds_to_go: float | None = None
        """An estimate from the pace so far; None while the total is unknown."""

    def add(self, items: Iterable[object], total: int | None) -> None:
        """Add a page; `total` is the size of the whole listing, if that is known."""
        self.items += items
        self.total = total
        if total is not None and self.items:
            seconds_each = (self._clock.monotonic() - self._began) / len(self.items)
            self.seconds_to_go = seconds_each * max(0, total - len(self.items))
        PROGRESS.debug("%s", (current_activity().slowest or self).with_estimate)

    @property
    def says(self) -> str:
        """Return how far it got: `read 4,000 of 10,000 keys`."""
        return f"read {counted_of(len(self.items), self.total, self._noun)}"

    @property
    def with_estimate(self) -> str:
        """Return how far it got, and how long the rest will take."""
        if self.seconds_to_go is None or self.seconds_to_go < 1:
            return self.says
        return f"{self.says}, about {lasting(timedelta(seconds=self.seconds_to_go))} left"


class Activity:
    """The open waits and listings of a piece of work, with those of the threads that it started.

    One that has timed out or was interrupted stays open, so that the error can name it.
    """

    def __init__(self, outer: Activity | None = None) -> None:
        self._entries: list[str | Tally] = []
        self._with_outer: tuple[Activity, ...] = (self, *outer._with_outer) if outer else (self,)

    @property
    def waiting_for(self) -> str:
        """Return the newest open wait; empty if there is none."""
        return next((entry for entry in self._entries[::-1] if isinstance(entry, str)), "")

    @property
    def slowest(self) -> Tally | None:
        """Return the open listing that has the longest way to go, of those that have read something."""
        tallies = [entry for entry in self._entries[::-1] if isinstance(entry, Tally) and entry.items]
        return max(tallies, key=lambda tally: tally.seconds_to_go or 0.0, default=None)

    def read_so_far(self, kind: type[T]) -> list[T]:
        """Return the items of this class that the longest open listing of them has read."""
        tallies = [entry for entry in self._entries[:] if isinstance(entry, Tally)]
        listings = [[item for item in tally.items[:] if isinstance(item, kind)] for tally in tallies]
        return max(listings, key=len, default=[])

    @contextmanager
    def opened(self, entry: str | Tally) -> Iterator[None]:
        """Keep a wait or a listing open, here and in the work that this is a part of."""
        for activity in self._with_outer:
            activity._entries.append(entry)
        stays_open = False
        try:
            yield
        except (TimedOut, KeyboardInterrupt):
            stays_open = True
            raise
        finally:
            if not stays_open:
                for activity in self._with_outer:
                    activity._entries.remove(entry)


_CURRENT: ContextVar[Activity] = ContextVar("activity")


def current_activity() -> Activity:
    """Return the activity of the running work; an empty one if nobody follows the work."""
    return _CURRENT.get(None) or Activity()


@contextmanager
def followed(activity: Activity | None = None) -> Iterator[Activity]:
    """Record the work in this context in an activity; by default in a new one, as a part of the current one."""
    activity = activity or Activity(current_activity())
    before = _CURRENT.set(activity)
    try:
        yield activity
    finally:
        _CURRENT.reset(before)


@contextmanager
def awaited(what: str) -> Iterator[None]:
    """Say what the work in this context waits for, such as `cloudhsm-cli on app1`."""
    with current_activity().opened(what):
        yield


@contextmanager
def tallied(noun: str, clock: Clock) -> Iterator[Tally]:
    """Count the things that the listing in this context reads; `noun` names one of them."""
    tally = Tally(noun, clock)
    with current_activity().opened(tally):
        yield tally


@contextmanager
def reported_if_slow(message: str) -> Iterator[None]:
    """Report the message if the work in this context takes unusually long."""
    timer = threading.Timer(_SLOW_SECONDS, PROGRESS.debug, ("%s", message))
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
