"""Says for which passwords of crypto users the running work may ask the operator.

Work asks for none unless it runs inside `asking`, so nothing that hsmctl starts by itself can wait at a prompt. It
uses the passwords that are stored or were typed already. `Logins` turns the occasion into users.
"""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Flag, auto

from hsmctl.base.errors import NothingTyped
from hsmctl.base.secret import Secret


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
    """Somebody may be at the terminal. Deleting an HSM that has missed a key asks for every owner, and deleting an
    approver for that user."""


_OCCASIONS: ContextVar[Asking] = ContextVar("occasions", default=Asking.NOTHING)
_DECLINED: ContextVar[dict[Hashable, NothingTyped] | None] = ContextVar("declined", default=None)
"""The questions that the running work has asked in vain."""


@contextmanager
def asking(occasions: Asking) -> Iterator[None]:
    """Add these occasions for the work in the `with` block or the decorated function, including its threads."""
    reset_token = _OCCASIONS.set(_OCCASIONS.get() | occasions)
    declined = _DECLINED.get()
    declined_token = _DECLINED.set({} if declined is None else declined)
    try:
        yield
    finally:
        _DECLINED.reset(declined_token)
        _OCCASIONS.reset(reset_token)


def unless_declined(question: Hashable, read: Callable[[], Secret]) -> Secret:
    """Read a password. After an empty entry, raise NothingTyped without a prompt until the outermost `asking` ends."""
    declined = _DECLINED.get()
    if declined is None:
        return read()
    if question in declined:
        raise declined[question]
    try:
        return read()
    except NothingTyped as error:
        declined[question] = error
        raise


def is_asking(occasions: Asking) -> bool:
    """Return whether the running work may ask on any of these occasions."""
    return bool(_OCCASIONS.get() & occasions)
