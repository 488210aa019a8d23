"""Read what tokens say about themselves, without trying a refused PIN again and without asking for one."""

from __future__ import annotations

from asyncio import Lock
from collections import defaultdict
from collections.abc import Hashable
from functools import partial

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.context_session import ShownToken

from hsmctl.base.errors import Denied
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Connection, is_stored
from hsmctl.token.rules.mechanism import TokenFacts


class TokenReader:
    """Tokens whose PIN has one source are read one after another; the others do not wait for them."""

    def __init__(self) -> None:
        self._turns: defaultdict[Hashable, Lock] = defaultdict(Lock)
        self._refused: dict[Hashable, str] = {}
        """By the source of a PIN, the name of the token that has refused it."""

    def needs_typing(self, token: ShownToken) -> bool:
        """Return whether reading the token would ask for its PIN."""
        return not is_stored(token.entry.password) and token.name not in token.session.opened_tokens

    def forget_refusals(self) -> None:
        """Let the failed-login guard decide again; the PIN may have been corrected."""
        self._refused.clear()

    async def read(self, token: ShownToken) -> TokenFacts:
        """Describe a token.

        Raises:
            Denied: it refused its PIN, or another token refused the same one.
            HsmctlError: it did not answer.
        """
        source = token.entry.password or token.identity
        async with self._turns[source]:
            refused_by = self._refused.get(source, token.name)
            if refused_by != token.name:
                why = f"token {refused_by} refused the same PIN"
                raise Denied(f"token {token.name} was not opened", why, "correct the PIN, then press r")
            try:
                return await call(partial(_describe, token.session.connection, token.name))
            except Denied:
                self._refused[source] = token.name
                raise


def _describe(connection: Connection, name: str) -> TokenFacts:
    replicas = [connection.token(name)]
    return connection.token_opener.look(
        replicas, seconds_left(), lambda _, token: token.objects.describe(only_to_show=True)
    )
