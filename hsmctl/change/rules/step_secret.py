"""A password or passphrase that a step needs, so that it can be asked for before the operation starts."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StepSecret:
    """How a step gets one secret. Neither function changes anything."""

    read: Callable[[], object]
    """Gets it as the step does, with one prompt at most; raises an error if it is unusable."""
    test: Callable[[], object] = lambda: None
    """Logs in with it once; raises an error if that fails. It is called only for a secret that was typed."""
    is_new: bool = False
    """Whether nothing can tell that it was mistyped, so that it is typed twice."""
