"""Opens a token for one task: the first replica that answers, with a single login."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache
from typing import TypeVar

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError, HsmctlError, Unreachable
from hsmctl.token.io.agent_tokens import Token, Tokens
from hsmctl.token.key_search import KeySearch
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName, choose, needs_other_half
from hsmctl.token.rules.library_setup import NotInitialized
from hsmctl.token.rules.mechanism import UNSUPPORTED, explain_missing
from hsmctl.token.rules.pkcs11_uri import Uri
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.return_values import LOST

T = TypeVar("T")
Work = Callable[[Replica, Token], T]
"""The work to do in a logged-in conversation."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenOpener:
    """Opens tokens for work on single keys. PKCS#11 shows a cluster as one token, so any of its HSMs can be used."""

    clock: Clock
    tokens: Tokens
    login: Callable[[Replica], Login]

    def look(self, replicas: Sequence[Replica], seconds: float, work: Work[T]) -> T:
        """Run work that changes nothing on the first replica that answers; a lost session is opened again once.

        Each replica gets half of the remaining time, so that one that hangs does not use all of it.

        Raises:
            Denied: A replica refused the login; the PIN is not tried on another.
            Unreachable: No replica answered.
            DeviceError: The token refused.
        """
        error: HsmctlError = no_hsm_error()
        end = self.deadline(replicas, seconds)
        asked = [replica for replica in replicas if not replica.absent]
        for index, replica in enumerate(asked):
            until = self.clock.monotonic() + time_share(end, self.clock, len(asked) - index - 1)
            try:
                return self._run_with_retry(replica, until, work)
            except (Unreachable, NotInitialized) as unreachable:
                error = unreachable
        raise error

    @contextmanager
    def opened(self, replicas: Sequence[Replica], seconds: float) -> Iterator[tuple[Replica, Token]]:
        """Open the first replica that answers. Work on it is never repeated on another.

        Raises:
            HsmctlError: As in `look`. After Unreachable during the work, the requested change may have been made.
        """
        error: HsmctlError = no_hsm_error()
        deadline = self.deadline(replicas, seconds)
        with ExitStack() as stack:
            for replica in (each for each in replicas if not each.absent):
                try:
                    token = stack.enter_context(self.tokens.open(replica, self.login(replica), deadline))
                except (Unreachable, NotInitialized) as unreachable:
                    error = unreachable
                else:
                    yield replica, token
                    return
        raise error

    def change(self, replicas: Sequence[Replica], seconds: float, work: Work[T]) -> T:
        """Run work that changes something or uses a key on one replica (`opened`)."""
        with self.opened(replicas, seconds) as (replica, token):
            return work(replica, token)

    def deadline(self, replicas: Sequence[Replica], seconds: float) -> float:
        """Return the end of the time limit, which begins when the password has been typed."""
        if first := next((each for each in replicas if not each.absent), None):
            self.login(first)
        return self.clock.monotonic() + seconds

    def _run_with_retry(self, replica: Replica, deadline: float, work: Work[T]) -> T:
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
    left = max(0.0, deadline - clock.monotonic())
    if others:
        return left / 2
    return left


@contextmanager
def explain_unsupported(token: Token, what: str, wanted: Sequence[str], instead: Sequence[str]) -> Iterator[None]:
    """If the token refuses an operation as unsupported, explain what it lacks and which alternatives it has.

    Raises:
        DeviceError: The token refused; `what` becomes the error's subject.
    """
    try:
        yield
    except DeviceError as error:
        if error.ckr not in UNSUPPORTED:
            raise
        why = f"{explain_missing(token.objects.describe(), wanted, instead)} ({error.ckr})"
        raise DeviceError(what, why, Command("token show", cluster=SAME_CLUSTER), ckr=error.ckr) from error


def permanent_identity(replica: Replica, token: Token) -> str:
    """Return the token's permanent identity (`Replica.lasting`); outside a cluster, by its serial number."""
    return replica.lasting("" if replica.cluster_id else token.objects.describe().serial)


def exact_identity(replica: Replica, token: Token) -> str:
    """Identify a token permanently; one without a serial number, such as NSS, by its address."""
    known = permanent_identity(replica, token)
    if known == replica.name != replica.cluster_id:
        return f"the address {_address_digest(replica.address)}"
    return known


@cache
def _address_digest(address: str) -> str:
    """Return a short and slow digest, because an address holds the token's environment, which may have secrets."""
    return hashlib.pbkdf2_hmac("sha256", address.encode(), b"hsmctl token address", 200_000, 4).hex()


def find_one(token: Token, name: KeyName, classes: Sequence[ObjectClass] = (), where: str = "") -> Key:
    """Return the one object on this token that a name matches (`key_name.choose`).

    Raises:
        Conflict: No object matches, none has a usable class, or several match.
    """
    search = KeySearch.on(token)
    named = search.find_named([name])
    if (
        ObjectClass.PRIVATE in classes
        and ObjectClass.CERTIFICATE not in classes
        and name.uri == Uri(label=name.uri.label)
    ):
        unnamed = _keys_of_alias(token, named)
        if len(unnamed) == 1:
            return unnamed[0]
    if needs_other_half(name, named, classes):
        search.find_related(named)
    return choose(name, search.keys, classes, where)


def _keys_of_alias(token: Token, found: Sequence[Key]) -> list[Key]:
    """Find the private keys without a label behind a label that only certificates have, as keytool stores them."""
    if any(key.identity.object_class is not ObjectClass.CERTIFICATE for key in found):
        return []
    ids = {key.identity.key_id for key in found} - {b""}
    return [key for each in ids for key in token.objects.find({"class": 3, "id": each}) if not key.identity.label]
