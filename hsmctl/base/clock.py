"""The clock through which services read the time and sleep, so that tests can replace it."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import Protocol


class SystemClock:
    """The machine's clock."""

    def now(self) -> datetime:
        """Return the current time in UTC."""
        return datetime.now(UTC)

    def monotonic(self) -> float:
        """Return the seconds on a clock that never goes back."""
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        """Wait for `seconds`; Ctrl-C raises KeyboardInterrupt."""
        time.sleep(seconds)


class Clock(Protocol):
    """A source of time: `SystemClock`, or a replacement that controls how time passes."""

    def now(self) -> datetime:
        """Return the current time, timezone-aware and in UTC."""
        ...

    def monotonic(self) -> float:
        """Return the seconds on a clock that never goes back."""
        ...

    def sleep(self, seconds: float) -> None:
        """Return after `seconds`; a cancelled wait raises instead."""
        ...
