"""Reads that run at the same time and share one time limit."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from hsmctl.base.clock import Clock
from hsmctl.base.evidence import Outcome
from hsmctl.base.fanout import FanOut, late

T = TypeVar("T")


class TimedReads:
    """Starts reads. Each start returns a function that waits for the outcome; it is called once."""

    def __init__(self, clock: Clock, seconds: float) -> None:
        self._clock = clock
        self.deadline = clock.monotonic() + seconds

    def start(self, name: str, read: Callable[[], T]) -> Callable[[], Outcome[T]]:
        """Start one read; `name` is what answers."""
        wait = self.start_each([name], lambda _: read())
        return lambda: wait()[name]

    def start_each(self, names: Sequence[str], read: Callable[[str], T]) -> Callable[[], dict[str, Outcome[T]]]:
        """Start a read for each name."""
        fan = FanOut(names, read, self._clock)

        def wait() -> dict[str, Outcome[T]]:
            arrived = dict(fan.outcomes(self.deadline))
            return {name: arrived.get(index) or late(name) for index, name in enumerate(names)}

        return wait
