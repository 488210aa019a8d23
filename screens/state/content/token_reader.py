"""Reads the description of each PKCS#11 token for the Tokens screen, without risking a locked user.

Tokens that get their PIN from the same source are opened one after another. If one refuses the PIN, it is not tried on
the others. The screen leaves out a token that `needs_typing`.
"""

from asyncio import Lock
from collections import defaultdict
from collections.abc import Hashable
from functools import partial

from hsmctl.base.errors import Denied, PinError
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Connection
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.session.context_session import ShownToken
from hsmctl.token.rules.mechanism import TokenFacts


class TokenReader:
    """Reads tokens in parallel, except those that share the source of their PIN."""

    def __init__(self) -> None:
        self._lock_by_pin_source: defaultdict[Hashable, Lock] = defaultdict(Lock)
        self._refused: dict[Hashable, str] = {}
        """By the source of a PIN, the name of the token that has refused it."""

    def needs_typing(self, token: ShownToken) -> bool:
        """Return whether reading the token would ask for its PIN.

        It would unless its settings (`entry`) name a source such as a file, or it has already accepted a PIN in this
        session.
        """
        return not token.has_stored_pin and token.name not in token.session.opened_tokens

    def forget_refusals(self) -> None:
        """Forget which PINs were refused; they may have been corrected.

        hsmctl's failed-login guard, which blocks logins that could lock a user, still applies.
        """
        self._refused.clear()

    async def read(self, token: ShownToken) -> TokenFacts:
        """Describe a token.

        Raises:
            Denied: it refused its PIN, or another token refused the same one.
            HsmctlError: it did not answer.
        """
        # The source says where the PIN comes from. A token without one shares its PIN with no other.
        source = token.entry.password or token.identity
        async with self._lock_by_pin_source[source]:
            refused_by = self._refused.get(source, token.name)
            if refused_by != token.name:
                why = f"token {refused_by} refused the same PIN"
                raise Denied(f"token {token.name} was not opened", why, "correct the PIN, then press r")
            try:
                return await call(partial(_describe_token, token.session.connection, token.name))
            except PinError:
                self._refused[source] = token.name
                token.session.opened_tokens.discard(token.name)
                raise


def _describe_token(connection: Connection, name: str) -> TokenFacts:
    replicas = [connection.replicas.token(name)]
    return connection.token_opener.read(
        replicas, seconds_left(), lambda _, token: token.objects.describe(only_to_show=True)
    )
