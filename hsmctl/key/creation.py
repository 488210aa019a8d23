"""How far the creation of a key has come, so that a command that is cut short can say whether the key exists."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import DeviceError, HsmctlError, Unreachable
from hsmctl.token.rules.key import text


@dataclass(slots=True)
class Creation:
    """The state of the key that the running command creates."""

    label: str | None = None
    """Set from the request on, unless the token refuses it."""
    exists: bool = False

    @property
    def outcome(self) -> str:
        """Whether the key exists, with the command that shows it."""
        if self.label is None:
            return "nothing was created"
        show = Command("key list", cluster=SAME_CLUSTER)
        if self.exists:
            return f"{self.label} was created, but not checked on every HSM; see " + show
        return f"{self.label} may have been created; before you try again, see " + show


_CREATION: ContextVar[Creation | None] = ContextVar("creation", default=None)


@contextmanager
def follow_creation() -> Iterator[Creation]:
    """The creation of a key inside this context."""
    creation = Creation()
    token = _CREATION.set(creation)
    try:
        yield creation
    finally:
        _CREATION.reset(token)


@contextmanager
def creating(label: bytes) -> Iterator[None]:
    """Surround the requests that create a key."""
    creation = _CREATION.get() or Creation()
    creation.label = text(label) or "the key"
    try:
        yield
    except HsmctlError as error:
        if not is_uncertain(error):
            creation.label = None
        raise
    creation.exists = True


def is_uncertain(error: BaseException) -> bool:
    """Whether a request that ended with this error may have been carried out."""
    if isinstance(error, DeviceError):
        return error.is_cut_off
    return isinstance(error, Unreachable | KeyboardInterrupt)
