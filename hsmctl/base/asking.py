"""Says for which passwords of crypto users the running work may ask the operator.

Work asks for none unless it runs inside `asking`, so nothing that hsmctl starts by itself can wait at a prompt. It
uses the passwords that are stored or were typed already. `Logins` turns the occasion into users.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Flag, auto


class Asking(Flag):
    """The occasions on which a password may be asked for."""

    NOTHING = 0
    CHECK = auto()
    """A person has started a check. It asks for `crypto_users`, and for `user` if its `password` is `prompt`."""
    KEYS = auto()
    """The operator has asked for keys. That adds a `user` without `password`, and `prompt` under `passwords`."""
    DELETION = auto()
    """A person is there to confirm the deletion of an HSM. It asks for `user` and `crypto_users`."""
    MISSED_KEY = auto()
    """Somebody may be at the terminal. The deletion of an HSM that has missed a key asks for every owner."""


_OCCASIONS: ContextVar[Asking] = ContextVar("occasions", default=Asking.NOTHING)


@contextmanager
def asking(occasions: Asking) -> Iterator[None]:
    """Add these occasions for the work in the `with` block or the decorated function, including its threads."""
    reset_token = _OCCASIONS.set(_OCCASIONS.get() | occasions)
    try:
        yield
    finally:
        _OCCASIONS.reset(reset_token)


def is_asking(occasions: Asking) -> bool:
    """Return whether the running work may ask on any of these occasions."""
    return bool(_OCCASIONS.get() & occasions)
