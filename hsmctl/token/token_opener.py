"""Runs one task of a `key` command on the first replica that answers, with a single login.

A replica that is `absent` is still being created, and is skipped. The next replica is tried after no answer
(Unreachable), or if a cluster's library failed before the login (NotInitialized). Work that only reads may also move on
after it has begun; a change is never repeated on another.

The functions below the class serve such tasks: they find a key by name, identify a token, and explain an unsupported
mechanism.
"""

import hashlib
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError, HsmctlError, Unreachable
from hsmctl.token.io.agent_tokens import Token, Tokens
from hsmctl.token.key_search import KeySearch
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.library_setup import NotInitialized
from hsmctl.token.rules.mechanism import UNSUPPORTED, explain_missing
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.return_values import LOST

type Work[T] = Callable[[Replica, Token], T]
"""A task that gets the replica and its logged-in token."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenOpener:
    """Opens tokens for work on single keys. PKCS#11 shows a cluster as one token, so any of its HSMs can be used."""

    clock: Clock
    tokens: Tokens
    login: Callable[[Replica], Login]
    """Returns the user and password for a replica. It may prompt for the password."""

    def read[T](self, replicas: Sequence[Replica], seconds: float, work: Work[T]) -> T:
        """Run work that changes nothing on the first replica that answers, within `seconds`.

        A lost session is opened again once. Each replica but the last gets half of the remaining time, so that one that
        hangs does not use all of it.

        Raises Denied if a replica refuses the login, and the PIN is then not tried on another. Raises Unreachable if no
        replica answers, and DeviceError if the token refuses the work.
        """
        error: HsmctlError = no_hsm_error()
        end = self.deadline(replicas, seconds)
        candidates = [replica for replica in replicas if not replica.absent]
        for index, replica in enumerate(candidates):
            replica_deadline = self.clock.monotonic() + time_share(end, self.clock, len(candidates) - index - 1)
            try:
                return self._run_with_retry(replica, replica_deadline, work)
            except (Unreachable, NotInitialized) as unreachable:
                error = unreachable
        raise error

    @contextmanager
    def open_first(self, replicas: Sequence[Replica], seconds: float) -> Iterator[tuple[Replica, Token]]:
        """Yield the first replica that answers, with its token. The work is never repeated on another.

        Raises the errors of `read`. After Unreachable during the work, the requested change may have been made.
        """
        error: HsmctlError = no_hsm_error()
        deadline = self.deadline(replicas, seconds)
        with ExitStack() as stack:
            for replica in (candidate for candidate in replicas if not candidate.absent):
                try:
                    token = stack.enter_context(self.tokens.open(replica, self.login(replica), deadline))
                except (Unreachable, NotInitialized) as unreachable:
                    error = unreachable
                else:
                    yield replica, token
                    return
        raise error

    def change[T](self, replicas: Sequence[Replica], seconds: float, work: Work[T]) -> T:
        """Run work that changes something or uses a key, once, on the first replica that answers."""
        with self.open_first(replicas, seconds) as (replica, token):
            return work(replica, token)

    def deadline(self, replicas: Sequence[Replica], seconds: float) -> float:
        """Get the password, then return the monotonic time `seconds` later, so that typing does not count."""
        if first := next((replica for replica in replicas if not replica.absent), None):
            self.login(first)
        return self.clock.monotonic() + seconds

    def _run_with_retry[T](self, replica: Replica, deadline: float, work: Work[T]) -> T:
        """Log in and run the work; do both once more if the return value says that the session was lost."""
        login = self.login(replica)
        try:
            with self.tokens.open(replica, login, deadline) as token:
                return work(replica, token)
        except DeviceError as error:
            if error.ckr not in LOST:
                raise
            _logger.warning("%s lost the session (%s); reconnected once", replica.name, error.ckr)
        try:
            with self.tokens.open(replica, login, deadline) as token:
                return work(replica, token)
        except DeviceError as error:
            if error.ckr not in LOST:
                raise
            why = f"it lost two sessions in a row ({error.ckr})"
            fix = Command("token list", cluster=SAME_CLUSTER) + f"; hsmctl explain {error.ckr}"
            raise Unreachable(f"no answer from {replica.name}", why, fix) from error


def no_hsm_error() -> Conflict:
    """Return the error for a cluster without a replica to ask."""
    return Conflict("no HSM available", "the cluster has no ACTIVE HSM", Command("hsm list", cluster=SAME_CLUSTER))


def time_share(deadline: float, clock: Clock, others: int) -> float:
    """Return the time that a replica may take, if `others` more can be tried after it.

    It is half of the remaining time, whatever their number: logins and long lists take as long with 28 HSMs as with
    two.
    """
    seconds_left = max(0.0, deadline - clock.monotonic())
    if others:
        return seconds_left / 2
    return seconds_left


@contextmanager
def explain_unsupported(token: Token, what: str, wanted: Sequence[str], instead: Sequence[str]) -> Iterator[None]:
    """If the token refuses an operation as unsupported, say what it lacks in the DeviceError.

    Args:
        what: The start of the error's message.
        wanted: The mechanisms of which the operation needs one.
        instead: The mechanisms to mention as alternatives, if the token lists them.
    """
    try:
        yield
    except DeviceError as error:
        if error.ckr not in UNSUPPORTED:
            raise
        why = f"{explain_missing(token.objects.describe(), wanted, instead)} ({error.ckr})"
        raise DeviceError(what, why, Command("token show", cluster=SAME_CLUSTER), ckr=error.ckr) from error


def permanent_identity(replica: Replica, token: Token) -> str:
    """Return the token's cluster id, or else its serial number, or else its name."""
    return replica.permanent_id("" if replica.cluster_id else token.objects.describe().serial)


def exact_identity(replica: Replica, token: Token) -> str:
    """Return `permanent_identity`, but identify a token without a serial number, like NSS, by address."""
    identity = permanent_identity(replica, token)
    # Only the name was left. A cluster's own token is named by its cluster id, and that is exact.
    if identity == replica.name != replica.cluster_id:
        return f"the address {_address_digest(replica.address)}"
    return identity


@cache
def _address_digest(address: str) -> str:
    """Return a short and slow digest, because an address holds the token's environment, which may have secrets."""
    return hashlib.pbkdf2_hmac("sha256", address.encode(), b"hsmctl token address", 200_000, 4).hex()


def find_one(token: Token, name: KeyName, classes: Sequence[ObjectClass] = (), where: str = "") -> Key:
    """Return the part of the named key that has the best of `classes`; `where` names the token in errors.

    Raises Conflict if no object matches, none has a usable class, or unrelated ones match.
    """
    return KeySearch.for_token(token).find_part(name, classes, where)
