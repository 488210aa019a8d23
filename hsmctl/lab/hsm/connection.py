"""One client connection to an HSM: the agent's PKCS#11 operations, and those of cloudhsm-cli.

Requests are tracked, so that the PKCS#11 module can be restarted between them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from hsmctl.agent.conversation import Conversation
from hsmctl.agent.frame import LIMIT
from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm import key_requests, policy_requests, user_requests
from hsmctl.lab.hsm.administration import Administration, ClientLogin

OPERATIONS: Mapping[str, user_requests.Operation] = {
    **user_requests.OPERATIONS,
    **policy_requests.OPERATIONS,
    **key_requests.OPERATIONS,
}
"""The operations of cloudhsm-cli that have a single answer."""


_REQUEST_LIMIT = 64 * 1024
"""Maximum bytes of a request before the login: enough for a certificate chain, which is then refused in words."""


@dataclass(eq=False, kw_only=True)
class ClientConnection(Conversation):
    """One connection to one HSM."""

    hsm: Administration
    client: ClientLogin

    def __post_init__(self) -> None:
        self.limit = _REQUEST_LIMIT

    def answer(self, request: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        """Answer one request; a locked token or a full disk fails the request, not the connection."""
        try:
            yield from self._answered(request)
        except OSError as error:
            yield Refused("CKR_DEVICE_ERROR", f"The HSM cannot read or write its keys: {error}").reply(
                request.get("id")
            )

    def _answered(self, request: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        op, args = request.get("op"), request.get("args")
        if self._greeted and isinstance(args, dict):
            if op in OPERATIONS or op == "sign out":
                yield self._answer_cli(request.get("id"), str(op), args)
                return
            if op == key_requests.LISTING:
                yield from self._answer_listing(request.get("id"), args)
                return
        self.hsm.node.library.begin_request()
        with self.hsm.node.restart_lock.shared():
            yield from super().answer(request)

    def reopen(self) -> None:
        """Open the session again after a restart of the module; the lock is held and no request is running."""
        if self._session:
            self._session = self.module.open(self._session.slot_id)

    def close(self) -> None:
        """Close the connection and everything that it has open."""
        self.hsm.remove_connection(self.client)
        super().close()

    def _answer_cli(self, number: object, op: str, args: Mapping[str, Any]) -> dict[str, object]:
        try:
            if op == "sign out":
                ok = self._log_out()
            else:
                ok = user_requests.run_operation(OPERATIONS[op], self.hsm, self.client, args)
        except Refused as refused:
            return refused.reply(number)
        if self.client.user:
            self.limit = LIMIT  # larger requests, such as certificates, are allowed after the login
        return {"id": number, "ok": ok}

    def _answer_listing(self, number: object, args: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        """Answer a key listing in batches."""
        if not self.client.user:
            yield Refused("CKR_USER_NOT_LOGGED_IN", user_requests.NOT_LOGGED_IN).reply(number)
            return
        *batches, last = key_requests.listing(self.hsm, self.client, args)
        for batch in batches:
            yield {"id": number, "ok": batch, "more": True}
        yield {"id": number, "ok": last}

    def _log_out(self) -> Mapping[str, object]:
        """Log out and keep the connection."""
        self.hsm.quorum.forget(self.client.number)
        self.client.user, self.client.role = "", None
        session, self._session = self._session, None
        if session:
            with self.hsm.node.restart_lock.shared(), self.lock, suppress(Refused):
                self.module.close(session)
        return {}
