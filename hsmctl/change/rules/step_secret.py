"""Declares a password or passphrase that a step of a plan will need.

On the command line a step prompts when it needs a secret. The terminal UI asks before the operation starts instead. So
a step's runner lists its secrets as `StepSecret`, and `app/plan_secrets.py` uses them to ask for each secret and test
it in advance.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StepSecret:
    """How a step gets one secret. Neither function changes anything."""

    read: Callable[[], object]
    """Gets the secret as the step would, with at most one prompt; raises an error if it is unusable."""
    test: Callable[[], object] = lambda: None
    """Logs in with it once; raises an error if that fails. It is called only for a secret that was typed."""
    is_new: bool = False
    """Whether the secret is being set. No login can then reveal a typing error, so it is asked for twice."""
