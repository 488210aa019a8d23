"""Tells a session to a host that has ended or fallen silent from a program on that host that has.

Every stream of a session waits through its `SessionPulse`. So the end of a stream, or its silence until a deadline, is
always that of the program or the connection behind it, and no check has to ask.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from hsmctl.base.time_limit import seconds_left
from hsmctl.host.rules.skipped_hosts import ConnectionLost

QUIET_SECONDS = 2.0
"""After so long without output the session is pinged, if at least as long is left for its answer."""
_PATIENCE = 0.8
"""The part of the remaining time that a ping may take, so that the session is blamed before a caller gives up."""
SILENT = "it has stopped answering"


class SessionPulse:
    """Knows when a session last sent something. Several threads can use it."""

    def __init__(self, ping: Callable[[], None]) -> None:
        """`ping` sends something that a working session answers; it does not wait."""
        self._ping = ping
        self._heard_at = 0.0

    def note_answer(self) -> None:
        """Note that anything has arrived."""
        self._heard_at = time.monotonic()

    def receive(self, receive: Callable[[float], bytes | None], deadline: float, host: str) -> bytes | None:
        """Return the result of a stream's `receive`, or raise ConnectionLost if the session has fallen silent."""
        while (quiet_until := time.monotonic() + QUIET_SECONDS) + QUIET_SECONDS < deadline:
            if (data := receive(quiet_until)) is not None:
                return data
            pinged_at = time.monotonic()
            self._ping()
            patience = _PATIENCE * min(deadline - pinged_at, max(QUIET_SECONDS, seconds_left()))
            while self._heard_at < pinged_at:
                if time.monotonic() >= pinged_at + patience:
                    raise session_lost(host, SILENT)
                if (data := receive(min(pinged_at + patience, time.monotonic() + QUIET_SECONDS / 10))) is not None:
                    return data
        return receive(deadline)

    @contextmanager
    def watching(self, deadline: float) -> Iterator[Callable[[], bool]]:
        """Ping during a wait that cannot be split, and yield a function that tells whether the session was silent."""
        began = time.monotonic()
        if deadline - began <= 2 * QUIET_SECONDS:
            yield lambda: False
            return
        timer = threading.Timer(QUIET_SECONDS, self._ping)
        timer.start()
        try:
            yield lambda: self._heard_at < began + QUIET_SECONDS
        finally:
            timer.cancel()


def session_lost(host: str, why: str) -> ConnectionLost:
    """Return the error for a session that failed while a program ran in it."""
    fix = f"the command may have run; check the connection to {host}, and try again"
    return ConnectionLost(f"lost the connection to {host}", why or "the session ended", fix)
