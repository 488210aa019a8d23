"""Decides for how long a secret from a store may be used without reading it again.

Its value can be replaced at any time, and a login with the old one counts towards locking the user. So a process that
runs for long does each piece of work in a `new_round`, which reads the stores anew.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from itertools import count

from hsmctl.base.secret import Prompt, Secret, Source, read_secret

REUSE_SECONDS = 10.0
"""Within a round, a secret is read again after this time, unless that may ask the operator."""

_SEQUENCE = count(1)
"""Orders the reads and the beginnings of rounds, on all threads."""
_ROUND_BEGAN: ContextVar[int] = ContextVar("round_began", default=0)
_IS_UNATTENDED: ContextVar[bool] = ContextVar("is_unattended", default=False)


@contextmanager
def new_round(*, is_unattended: bool = False) -> Iterator[None]:
    """Read each stored secret anew for the work in the `with` block, including that of its threads.

    Args:
        is_unattended: Whether nobody is there to answer a dialog. A source that may open one is then read again only
            after its value was refused.
    """
    unattended_token = _IS_UNATTENDED.set(is_unattended)
    reset_token = _ROUND_BEGAN.set(next(_SEQUENCE))
    try:
        yield
    finally:
        _ROUND_BEGAN.reset(reset_token)
        _IS_UNATTENDED.reset(unattended_token)


@dataclass(frozen=True, slots=True)
class _SecretRead:
    secret: Secret
    number: int
    at: float

    def may_be_reused(self, source: Source, now: float) -> bool:
        """Return whether a login may use this value without reading the source again."""
        if self.secret.was_refused:
            return False
        is_of_this_round = self.number > _ROUND_BEGAN.get()
        if source.may_ask:
            return is_of_this_round or _IS_UNATTENDED.get()
        return is_of_this_round and now - self.at < REUSE_SECONDS


class RecentSecrets:
    """Spares one piece of work from reading the same store for each of its logins."""

    def __init__(self) -> None:
        self._reads: dict[tuple[Source, str], _SecretRead] = {}

    def get_or_read(self, source: Source, prompt: Prompt, read_from_aws: Callable[[], Secret], now: float) -> Secret:
        """Return the secret in a store; `now` is the monotonic time. Raises the errors of `read_secret`."""
        last = self._reads.get((source, prompt))
        if last and last.may_be_reused(source, now):
            return last.secret
        number = next(_SEQUENCE)
        secret = read_secret(source, read_from_aws, name=str(prompt))
        secret.source = source
        self._reads[source, prompt] = _SecretRead(secret, number, now)
        return secret

    def forget(self) -> None:
        """Drop all secrets, because a store was written."""
        self._reads.clear()
