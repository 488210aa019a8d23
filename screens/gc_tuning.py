"""Tune Python's garbage collector and thread switching so that keys are answered quickly.

Collecting everything in a large session takes 0.2 s, in which no key is answered. So only young objects are collected
regularly, and everything only after a minute without a key.
"""

from __future__ import annotations

import gc
import sys
from time import monotonic
from typing import Any

from textual.app import App

SWITCH = 0.001
"""Seconds a thread may run before the event loop gets a turn; Python's default of 5 ms is noticeable."""
YOUNG = 20_000
"""Number of new objects that triggers a collection of young objects, which takes about 1 ms."""
QUIET = 60.0
"""Seconds without a key before everything is collected."""


class GcTuning:
    """Collects garbage while no key is pressed."""

    def __init__(self) -> None:
        self._pressed = monotonic()

    def start(self, app: App[Any]) -> None:
        """Apply the settings; only for a process that runs nothing but the UI."""
        sys.setswitchinterval(SWITCH)
        gc.freeze()
        gc.enable()
        gc.set_threshold(YOUNG, 1_000_000, 1_000_000)
        app.set_interval(QUIET, self.collect_when_idle)

    def pressed(self) -> None:
        """Note the time of a key press."""
        self._pressed = monotonic()

    def collect_when_idle(self) -> None:
        """Collect all garbage, unless a key was pressed recently."""
        if monotonic() - self._pressed >= QUIET:
            gc.collect()
