"""Tracks the progress of a key's creation, so that an interrupted command can say whether the key exists.

A command runs inside `follow_creation`, and the service wraps its requests to the token in `track_creation_request`.
Both reach the same `Creation` through a context variable.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import DeviceError, HsmctlError, Partial, Unreachable
from hsmctl.token.rules.key import text


@dataclass(slots=True)
class Creation:
    """The state of the key that the running command creates."""

    label: str | None = None
    """The new key's label once the request was sent; None before that, or if the token has refused it."""
    exists: bool = False
    locks: ExitStack = field(default_factory=ExitStack)

    @property
    def outcome(self) -> str:
        """A sentence that says whether the key exists, with the command to check that."""
        if self.label is None:
            return "nothing was created"
        show = Command("key list", cluster=SAME_CLUSTER)
        if self.exists:
            return f"{self.label} was created, but not checked on every HSM; see " + show
        return f"{self.label} may have been created; before you try again, see " + show


_CREATION: ContextVar[Creation | None] = ContextVar("creation", default=None)


@contextmanager
def follow_creation() -> Iterator[Creation]:
    """Yield a `Creation` that records the progress of a key that is created inside the block."""
    creation = Creation()
    token = _CREATION.set(creation)
    try:
        with creation.locks:
            yield creation
    finally:
        _CREATION.reset(token)


@contextmanager
def track_creation_request(label: bytes) -> Iterator[None]:
    """Record that the block sends the requests that create a key, and afterwards whether they succeeded."""
    creation = _CREATION.get() or Creation()
    creation.label = text(label) or "the key"
    try:
        yield
    except HsmctlError as error:
        if not is_uncertain(error):
            creation.label = None
        raise
    creation.exists = True


def hold_during_creation(locks: ExitStack) -> None:
    """Take over these locks until the command that creates a key ends."""
    if creation := _CREATION.get():
        creation.locks.push(locks.pop_all())


def is_uncertain(error: BaseException) -> bool:
    """Return whether a request that ended with this error may still have been carried out."""
    if isinstance(error, DeviceError):
        return error.is_cut_off
    return isinstance(error, Partial | Unreachable | KeyboardInterrupt)
