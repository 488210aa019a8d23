"""Runs the same work on many targets at once; a slow or failed target neither hides nor delays the others."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from contextvars import copy_context
from typing import Generic, TypeVar

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.progress import PROGRESS, Activity, current_activity, followed
from hsmctl.base.time_limit import end_of_limit, timed_out

WORKERS = 32
"""Threads of one fan-out: enough for every HSM of the largest cluster."""

Target = TypeVar("Target")
Value = TypeVar("Value")


class FanOut(Generic[Target, Value]):
    """Work that runs on every target; the outcomes are fetched as they arrive.

    The work has the time limit of its caller. Worker threads are daemons: the program does not wait for one that hangs
    in a call.
    """

    def __init__(self, targets: Sequence[Target], work: Callable[[Target], Value], clock: Clock) -> None:
        self._targets = targets
        self._work = work
        self._clock = clock
        self._open: queue.SimpleQueue[int] = queue.SimpleQueue()
        self._answers: queue.SimpleQueue[tuple[int, Outcome[Value] | BaseException]] = queue.SimpleQueue()
        self.waiting = dict(enumerate(targets))
        """The targets whose outcome has not been fetched, by position."""
        self._activities = [Activity(current_activity()) for _ in targets]
        for place in self.waiting:
            self._open.put(place)
        for _ in range(min(WORKERS, len(targets))):
            threading.Thread(target=copy_context().run, args=(self._run,), daemon=True).start()

    def outcomes(self, until: float) -> Iterator[tuple[int, Outcome[Value]]]:
        """Outcomes by the position of the target, until all are there or the monotonic time `until` is reached.

        An error that is not an HsmctlError is a bug and is raised here.
        """
        while self.waiting:
            try:
                place, outcome = self._answers.get(timeout=max(0.0, until - self._clock.monotonic()))
            except queue.Empty:
                return
            if isinstance(outcome, BaseException):
                raise outcome
            del self.waiting[place]
            yield place, outcome

    def late(self, place: int) -> Failed:
        """The outcome of the target at this position if it did not answer in time, with how far it got."""
        return Failed(timed_out(str(self._targets[place]), activity=self._activities[place]))

    def _run(self) -> None:
        """Take one target after the other until none is left."""
        while True:
            try:
                place = self._open.get_nowait()
            except queue.Empty:
                return
            with followed(self._activities[place]):
                self._answers.put((place, _outcome(self._work, self._targets[place])))


def each(
    targets: Sequence[Target], work: Callable[[Target], Value], *, clock: Clock, deadline: float | None = None
) -> Iterator[tuple[Target, Outcome[Value]]]:
    """Each target once with its outcome, as they arrive; a target without an answer by `deadline` has failed.

    `deadline` is a monotonic time of the clock, by default the end of the time limit.
    """
    if deadline is None:
        deadline = end_of_limit(clock)
    fan = FanOut(targets, work, clock)
    for place, outcome in fan.outcomes(deadline):
        if len(targets) > 1:
            PROGRESS.debug("%d of %d answered", len(targets) - len(fan.waiting), len(targets))
        yield targets[place], outcome
    for place, target in fan.waiting.items():
        yield target, fan.late(place)


def within(work: Callable[[], Value], what: str, *, clock: Clock, deadline: float | None = None) -> Value:
    """The result of the work, if it is there by `deadline`, as in `each`.

    Raises:
        Unreachable: it is not; the thread of the work is abandoned.
    """
    ((_, outcome),) = each([what], lambda _: work(), clock=clock, deadline=deadline)
    if isinstance(outcome, Failed):
        raise outcome.error
    return outcome.value


def late(target: object) -> Failed:
    """The outcome of a target that did not answer in time."""
    return Failed(timed_out(str(target), activity=Activity()))


def _outcome(work: Callable[[Target], Value], target: Target) -> Outcome[Value] | BaseException:
    """The outcome of the work; a bug is returned too, because an exception would be lost in the thread."""
    try:
        return Ok(work(target))
    except HsmctlError as error:
        return Failed(error)
    except BaseException as bug:  # noqa: BLE001 - raised again by the thread that consumes the answers
        return bug
