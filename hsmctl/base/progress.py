"""Where long work says how far it has come; on a terminal, `cli.progress_line` shows the newest message."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager

PROGRESS = logging.getLogger("hsmctl.progress")
"""Takes short messages at the level DEBUG, such as `3 of 5 answered`."""
PROGRESS.propagate = False
PROGRESS.setLevel(logging.DEBUG)
_SLOW_SECONDS = 3.0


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
