"""Lets long work report what it is waiting for and how far it has come.

Work wraps a wait in `waiting_on` and a paged listing in `track_listing`. Both are recorded in the current `Activity`,
from which a timeout error says what was running, and from which a screen shows partial results while it loads. Messages
go to the logger `PROGRESS`; on a terminal, `cli.progress_line` shows the newest.
"""

import logging
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import timedelta

from hsmctl.base.clock import Clock
from hsmctl.base.errors import TimedOut
from hsmctl.base.text_format import count_of_total, elapsed_text

PROGRESS = logging.getLogger("hsmctl.progress")
"""Takes short messages at the level DEBUG, such as `3 of 5 answered`."""
PROGRESS.propagate = False
PROGRESS.setLevel(logging.DEBUG)
_SLOW_SECONDS = 3.0


class Tally:
    """The items that a paged listing has read so far, with an estimate of the remaining time."""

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
        """The progress as text: `read 4,000 of 10,000 keys`."""
        return f"read {count_of_total(len(self.items), self.total, self._noun)}"

    @property
    def with_estimate(self) -> str:
        """The progress as text, followed by the estimated remaining time if that is known."""
        if self.seconds_to_go is None or self.seconds_to_go < 1:
            return self.says
        return f"{self.says}, about {elapsed_text(timedelta(seconds=self.seconds_to_go))} left"


class Activity:
    """The unfinished waits and listings of a piece of work, including those of the threads it started.

    A wait or listing that has timed out or was interrupted stays recorded, so that the error can name it.
    """

    def __init__(self, outer: Activity | None = None) -> None:
        self._entries: list[str | Tally] = []
        self._self_and_outer: tuple[Activity, ...] = (self, *outer._self_and_outer) if outer else (self,)

    @property
    def waiting_for(self) -> str:
        """The description of the newest unfinished wait; empty if there is none."""
        return next((entry for entry in self._entries[::-1] if isinstance(entry, str)), "")

    @property
    def slowest(self) -> Tally | None:
        """The unfinished listing with the most time to go, among those that have read something."""
        tallies = [entry for entry in self._entries[::-1] if isinstance(entry, Tally) and entry.items]
        return max(tallies, key=lambda tally: tally.seconds_to_go or 0.0, default=None)

    def read_so_far[T](self, kind: type[T]) -> list[T]:
        """Return the items of class `kind` from the unfinished listing that has read the most of them."""
        tallies = [entry for entry in self._entries[:] if isinstance(entry, Tally)]
        listings = [[item for item in tally.items[:] if isinstance(item, kind)] for tally in tallies]
        return max(listings, key=len, default=[])

    @contextmanager
    def track(self, entry: str | Tally) -> Iterator[None]:
        """Record a wait or listing during the `with` block, in this activity and all enclosing ones."""
        for activity in self._self_and_outer:
            activity._entries.append(entry)
        stays_open = False
        try:
            yield
        except TimedOut, KeyboardInterrupt:
            stays_open = True
            raise
        finally:
            if not stays_open:
                for activity in self._self_and_outer:
                    activity._entries.remove(entry)


_CURRENT: ContextVar[Activity] = ContextVar("activity")


def current_activity() -> Activity:
    """Return the activity of the running work, or an empty one if no activity is being recorded."""
    return _CURRENT.get(None) or Activity()


@contextmanager
def record_activity(activity: Activity | None = None) -> Iterator[Activity]:
    """Record the waits and listings of the `with` block in an activity, and yield that activity.

    By default it is a new one, nested in the current activity.
    """
    activity = activity or Activity(current_activity())
    reset_token = _CURRENT.set(activity)
    try:
        yield activity
    finally:
        _CURRENT.reset(reset_token)


@contextmanager
def waiting_on(what: str) -> Iterator[None]:
    """Record what the `with` block waits for, such as `cloudhsm-cli on app1`, for a timeout error."""
    with current_activity().track(what):
        yield


@contextmanager
def track_listing(noun: str, clock: Clock) -> Iterator[Tally]:
    """Yield a `Tally` to which the `with` block adds the pages of a listing. `noun` names one item."""
    tally = Tally(noun, clock)
    with current_activity().track(tally):
        yield tally


@contextmanager
def report_if_slow(message: str) -> Iterator[None]:
    """Show the message as progress if the `with` block takes longer than `_SLOW_SECONDS`."""
    timer = threading.Timer(_SLOW_SECONDS, PROGRESS.debug, ("%s", message))
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
