"""Waits that are short where answers come quickly, and ask rarely where they do not."""

import time
from collections.abc import Iterator

MINUTE = 60.0
_SHORTEST_PAUSE = 0.5
_LONGEST_PAUSE = 10.0


def pauses(seconds: float) -> Iterator[float]:
    """Yield growing pauses until this time has passed."""
    began = time.monotonic()
    while (waited := time.monotonic() - began) < seconds:
        yield min(_LONGEST_PAUSE, _SHORTEST_PAUSE + waited / 5)


def attempts(seconds: float) -> Iterator[None]:
    """Yield at once, and then after each pause."""
    yield
    for pause in pauses(seconds):
        time.sleep(pause)
        yield
