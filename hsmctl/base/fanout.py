"""Runs the same work on many targets in parallel, such as on every cluster, host or token.

Each target gets an `Outcome`: `Ok` with its result, or `Failed` with its error. A slow or failed target neither hides
nor delays the others. Most callers use `fan_out`; `run_within` puts a deadline on a single call.
"""

import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from contextvars import copy_context

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.progress import PROGRESS, Activity, current_activity, record_activity
from hsmctl.base.time_limit import end_of_limit, timed_out

WORKERS = 32
"""The most threads of one fan-out, which is enough for every HSM of the largest cluster."""


class FanOut[Target, Value]:
    """Starts the work on every target at once, and hands out the outcomes as they arrive.

    The work inherits its caller's time limit. The worker threads are daemons, so the program can exit while one hangs
    in a call.
    """

    def __init__(self, targets: Sequence[Target], work: Callable[[Target], Value], clock: Clock) -> None:
        self._targets = targets
        self._work = work
        self._clock = clock
        self._unstarted: queue.SimpleQueue[int] = queue.SimpleQueue()
        self._answers: queue.SimpleQueue[tuple[int, Outcome[Value] | BaseException]] = queue.SimpleQueue()
        self.waiting = dict(enumerate(targets))
        """The targets whose outcome has not been fetched, by position."""
        self._activities = [Activity(current_activity()) for _ in targets]
        for index in self.waiting:
            self._unstarted.put(index)
        for _ in range(min(WORKERS, len(targets))):
            threading.Thread(target=copy_context().run, args=(self._run,), daemon=True).start()

    def outcomes(self, until: float) -> Iterator[tuple[int, Outcome[Value]]]:
        """Yield each target's index and outcome, until all have arrived or the monotonic time `until`.

        An exception of the work that is not an HsmctlError is a bug, and is raised here.
        """
        while self.waiting:
            try:
                index, outcome = self._answers.get(timeout=max(0.0, until - self._clock.monotonic()))
            except queue.Empty:
                return
            if isinstance(outcome, BaseException):
                raise outcome
            del self.waiting[index]
            yield index, outcome

    def timeout_at(self, index: int) -> Failed:
        """Return the timeout outcome for the target at this index. Its error says how far the work got."""
        return Failed(timed_out(str(self._targets[index]), activity=self._activities[index]))

    def _run(self) -> None:
        """Work on one unstarted target after another, until none is left. Each worker thread runs this."""
        while True:
            try:
                index = self._unstarted.get_nowait()
            except queue.Empty:
                return
            with record_activity(self._activities[index]):
                self._answers.put((index, _capture_outcome(self._work, self._targets[index])))


def fan_out[Target, Value](
    targets: Sequence[Target], work: Callable[[Target], Value], *, clock: Clock, deadline: float | None = None
) -> Iterator[tuple[Target, Outcome[Value]]]:
    """Run `work` on all targets in parallel, and yield each target with its outcome as it arrives.

    Args:
        deadline: The monotonic time after which a target without an answer counts as failed. By default it is the end
            of the command's time limit.
    """
    if deadline is None:
        deadline = end_of_limit(clock)
    running = FanOut(targets, work, clock)
    for index, outcome in running.outcomes(deadline):
        if len(targets) > 1:
            PROGRESS.debug("%d of %d answered", len(targets) - len(running.waiting), len(targets))
        yield targets[index], outcome
    for index, target in running.waiting.items():
        yield target, running.timeout_at(index)


def run_within[Value](work: Callable[[], Value], what: str, *, clock: Clock, deadline: float | None = None) -> Value:
    """Run `work` on another thread, and return its result if it arrives by `deadline` (see `fan_out`).

    Otherwise raises Unreachable, and abandons the thread.

    Args:
        what: Names the work in the timeout error.
    """
    ((_, outcome),) = fan_out([what], lambda _: work(), clock=clock, deadline=deadline)
    if isinstance(outcome, Failed):
        raise outcome.error
    return outcome.value


def timeout_outcome(target: object) -> Failed:
    """Return the outcome of a target that did not answer in time."""
    return Failed(timed_out(str(target), activity=Activity()))


def _capture_outcome[Target, Value](work: Callable[[Target], Value], target: Target) -> Outcome[Value] | BaseException:
    """Run the work and return its outcome. An unexpected exception is returned, or the thread would lose it."""
    try:
        return Ok(work(target))
    except HsmctlError as error:
        return Failed(error)
    except BaseException as bug:  # noqa: BLE001 - raised again by the thread that consumes the answers
        return bug
