"""Answers the requests of one client connection to an emulated HSM.

`listener.py` creates a `ClientConnection` for each TLS connection. The base class answers PKCS#11 requests in the
protocol of hsmctl's agent; this class adds the requests of the emulated cloudhsm-cli. PKCS#11 requests hold the restart
lock, so that SoftHSM is restarted only between them.
"""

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
"""The size limit of a request before login. A certificate chain fits, and so gets a readable refusal."""


@dataclass(eq=False, kw_only=True)
class ClientConnection(Conversation):
    """One connection to one HSM.

    From the base class come `_greeted` (whether the client has sent `hello`), `_session` (the PKCS#11 session of a
    logged-in crypto user), `limit` (the maximum bytes of the next request), and `lock` (held for each call into
    SoftHSM, the `module`).
    """

    hsm: Administration
    """The state that all connections to this HSM share: its users, quorum tokens and, in `node`, its SoftHSM."""
    client: ClientLogin
    """The login state of this connection. Its `user` is empty before a login, and its `number` identifies it."""

    def __post_init__(self) -> None:
        self.limit = _REQUEST_LIMIT

    def answer(self, request: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        """Answer one request; a locked token or a full disk fails the request, not the connection.

        A request has an `id`, the operation `op` and its `args`. Each reply has that `id` and either `ok` or `error`,
        and `more` if another reply follows.
        """
        try:
            yield from self._dispatch(request)
        except OSError as error:
            yield Refused("CKR_DEVICE_ERROR", f"The HSM cannot read or write its keys: {error}").reply(
                request.get("id")
            )

    def _dispatch(self, request: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        """Pass a request to a handler for cloudhsm-cli, or else to the base class as a PKCS#11 request.

        The base class also gets `hello`, and any request that comes before it or is malformed, which it refuses.
        `begin_request` drops what the emulated library has cached, such as settings and the HSM count, so that each
        request sees the present state.
        """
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
            for reply in super().answer(request):
                # With --lab, no client host is asked for the library's settings.
                if op == "login" and isinstance(facts := reply.get("ok"), dict):
                    reply["ok"] = {**facts, "hides_certificates": self.hsm.node.library.hides_certificates}
                yield reply

    def reopen(self) -> None:
        """Reopen the PKCS#11 session after SoftHSM was restarted.

        The caller holds the module lock, and no request is running.
        """
        if self._session:
            self._session = self.module.open(self._session.slot_id)

    def close(self) -> None:
        """Close the connection and everything that it has open."""
        self.hsm.remove_connection(self.client)
        super().close()

    def _answer_cli(self, request_id: object, op: str, args: Mapping[str, Any]) -> dict[str, object]:
        try:
            if op == "sign out":
                result = self._log_out()
            else:
                result = user_requests.run_operation(OPERATIONS[op], self.hsm, self.client, args)
        except Refused as refused:
            return refused.reply(request_id)
        if self.client.user:
            self.limit = LIMIT  # larger requests, such as certificates, are allowed after the login
        return {"id": request_id, "ok": result}

    def _answer_listing(self, request_id: object, args: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        """Answer a key listing in batches."""
        if not self.client.user:
            yield Refused("CKR_USER_NOT_LOGGED_IN", user_requests.NOT_LOGGED_IN).reply(request_id)
            return
        *batches, last_batch = key_requests.listing(self.hsm, self.client, args)
        for batch in batches:
            yield {"id": request_id, "ok": batch, "more": True}
        yield {"id": request_id, "ok": last_batch}

    def _log_out(self) -> Mapping[str, object]:
        """Log out and keep the connection. The quorum tokens that this connection has created end with the login."""
        self.hsm.quorum.forget(self.client.number)
        self.client.user, self.client.role = "", None
        session, self._session = self._session, None
        if session:
            with self.hsm.node.restart_lock.shared(), self.lock, suppress(Refused):
                self.module.close(session)
        return {}
