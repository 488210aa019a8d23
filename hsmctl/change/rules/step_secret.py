"""Declares a password or passphrase that a step of a plan will need.

A prompt can take any time, so the secrets that an action has are read before the last checks of its step. The terminal
UI asks for them and tests them even before the operation starts (`app/plan_secrets.py`).
"""

from collections.abc import Callable
from dataclasses import dataclass

PROMPT_SECONDS = 2.0
"""If getting a secret takes longer, somebody was asked for it, by hsmctl or by a password manager."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepSecret:
    """How a step gets one secret. Neither function changes anything."""

    read: Callable[[], object]
    """Gets the secret as the step would, with at most one prompt; raises an error if it is unusable."""
    test: Callable[[], object] = lambda: None
    """Logs in with it once; raises an error if that fails. It is called only for a secret that was typed."""
    is_new: bool = False
    """Whether the secret is being set. No login can then reveal a typing error, so it is asked for twice."""
    turn: int = 0
    """Orders the prompts of the command line, which scripts rely on: the admin's password and MFA key come last."""
    key: str = ""
    """The file or name of the private key that `read` opens, if it opens one. A dry run then calls it too."""
    is_on_token: bool = False
    """Whether that key is on a token, which a dry run leaves alone."""
