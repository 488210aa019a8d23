"""Runs several reads in parallel under one shared time limit.

`recovery report`, `cluster what-if` and `cluster capacity` use it to query AWS and client hosts. Each read ends in an
`Outcome`, a value or an error, so that one slow or failing source does not hide the others.
"""

from collections.abc import Callable, Sequence

from hsmctl.base.clock import Clock
from hsmctl.base.evidence import Outcome
from hsmctl.base.fanout import FanOut, timeout_outcome


class TimedReads:
    """Starts reads in the background. Each start returns a function, to be called once, that waits for them."""

    def __init__(self, clock: Clock, seconds: float) -> None:
        """Set the shared deadline. `seconds` is the time from now within which all reads must end."""
        self._clock = clock
        self.deadline = clock.monotonic() + seconds

    def start[T](self, name: str, read: Callable[[], T]) -> Callable[[], Outcome[T]]:
        """Start one read; `name` is its source, such as "CloudWatch", for the error if it times out."""
        wait = self.start_each([name], lambda _: read())
        return lambda: wait()[name]

    def start_each[T](self, names: Sequence[str], read: Callable[[str], T]) -> Callable[[], dict[str, Outcome[T]]]:
        """Start `read(name)` for each name. A read that misses the deadline gets a timeout error as its outcome."""
        fan_out = FanOut(names, read, self._clock)

        def wait() -> dict[str, Outcome[T]]:
            arrived = dict(fan_out.outcomes(self.deadline))
            return {name: arrived.get(index) or timeout_outcome(name) for index, name in enumerate(names)}

        return wait
