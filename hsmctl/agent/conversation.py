"""The server side of the protocol between hsmctl and a token agent.

A `Conversation` is one connection: a greeting with the version, a login to one token, then one request at a time. A
request names an operation, which has one reply, or a listing, which sends objects in several batches. `serve` reads and
writes the messages as frames (see `frame.py`). The local agent, the agent on a client host and the emulated HSMs each
pass in their own operations and listings.

Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar

from hsmctl.agent.ckr import Refused
from hsmctl.agent.frame import LIMIT, LOGIN_LIMIT, PROTOCOL, Malformed, ReadExactly, Write, read_frame, write_frame
from hsmctl.agent.inventory import Batch, Listing, Module, ModuleSession, Slot, TokenOperation

Authenticate = Callable[[str, str, Mapping[str, Any]], tuple[int, str]]
"""Converts user, password and requested token to the slot and PIN to use; raises Refused."""
_Kind = TypeVar("_Kind")


@dataclass(eq=False)
class Conversation:
    """One connection to one token: a greeting, a login, then one request at a time."""

    module: Module
    """The initialized PKCS#11 library, which all conversations of the process share."""
    version: str
    """The version of hsmctl; the other side must have the same."""
    operations: Mapping[str, TokenOperation] = field(default_factory=dict)
    """Additional operations by name; called with the lock held."""
    listings: Mapping[str, Listing] = field(default_factory=dict)
    """Additional or alternative listings by name; each batch is read with the lock held."""
    authenticate: Authenticate | None = None
    """Converts user and password to a slot and a PIN; None lets the module's own tokens decide."""
    total: Callable[[], int | None] = lambda: None
    """Counts all token objects, regardless of their owner; None if that is unknown."""
    lock: AbstractContextManager[Any] = field(default_factory=nullcontext)
    """Held during every call into the module, and only then; it is acquired many times."""
    hsm_id: str | None = None
    """The id that the greeting reports if an emulated HSM answers; otherwise None."""
    on_request: Callable[[Mapping[str, Any]], None] = lambda _request: None
    """Is called with each request before it is answered."""
    closed: bool = field(default=False, init=False)
    """Whether the conversation is over."""
    limit: int = field(default=LOGIN_LIMIT, init=False)
    """Maximum bytes of the next request."""
    _greeted: bool = field(default=False, init=False)
    _session: ModuleSession | None = field(default=None, init=False)

    def answer(self, request: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        """Yield the replies to one request; raise Malformed if it is invalid.

        A request is `{"id", "op", "args"}`: a number that its replies repeat, the name of an operation or listing, and
        the arguments. A reply is `{"id", "ok"}`, with `more` in all but the last, or `{"id", "error"}` if `Refused` was
        raised, which ends the request.
        """
        self.on_request(request)
        request_id = request.get("id")
        try:
            replies = self._replies(request)
            reply = next(replies)
            for following in replies:
                yield {"id": request_id, "ok": reply, "more": True}
                reply = following
            yield {"id": request_id, "ok": reply}
        except Refused as refused:
            yield refused.reply(request_id)

    def close(self) -> None:
        """Close the session, if it still exists."""
        self.closed = True
        session = self._session
        self._session = None
        if session:
            with self.lock, suppress(Refused):
                self.module.close(session)

    def _replies(self, request: Mapping[str, Any]) -> Iterator[Mapping[str, object]]:
        """Run a request, and yield the `ok` value of each of its replies, at least one.

        `hello` must come first. `ping`, `slots` and `login` need no login, and all others do. `slots` is not offered if
        `authenticate` chooses the slot. `inventory`, the list of all objects, is built in unless `listings` replaces
        it.
        """
        op = _field(request, "op", str)
        args = _field(request, "args", dict)
        if op == "hello":
            yield self._hello(args)
        elif not self._greeted:
            self.closed = True
            raise Refused("", f"{op} before hello")
        elif op == "ping":
            yield {}
        elif op == "slots" and self.authenticate is None:
            yield {"slots": [(slot.slot_id, slot.label, slot.serial) for slot in self._initialized_slots()]}
        elif op == "login":
            yield self._login(args)
        elif self._session is None:
            raise Refused("CKR_USER_NOT_LOGGED_IN", f"{op} before login")
        elif op in self.listings:
            yield from self._send_batches(self.listings[op](self.module, self._session, args))
        elif op == "inventory":
            yield from self._send_batches(self.module.batches(self._session))
        elif op in self.operations:
            with self.lock:
                reply = self.operations[op](self.module, self._session, args)
            yield reply
        else:
            raise Refused("CKR_FUNCTION_NOT_SUPPORTED", f"no operation {op}")

    def _hello(self, args: Mapping[str, Any]) -> Mapping[str, object]:
        """Exchange versions; another protocol or version ends the conversation."""
        peer_versions = args.get("protocol"), args.get("version")
        if peer_versions != (PROTOCOL, self.version):
            self.closed = True
            raise Refused(
                "",
                f"this side has protocol {PROTOCOL} of hsmctl {self.version}, "
                f"the other {peer_versions[0]} of {peer_versions[1]}",
            )
        self._greeted = True
        return {"protocol": PROTOCOL, "version": self.version, "hsm_id": self.hsm_id}

    def _login(self, args: Mapping[str, Any]) -> Mapping[str, object]:
        """Open a session and log in, exactly once; after that, requests may be larger.

        Args:
            args: Has `user` and `password`, and in `token` the `label`, `serial` or `slot` of the wanted token.
        """
        if self._session:
            raise Refused("CKR_USER_ALREADY_LOGGED_IN", "this conversation is already logged in")
        user = _field(args, "user", str)
        password = _field(args, "password", str)
        token = args.get("token") or {}
        slot_id, pin = (self.authenticate or self._choose_token)(user, password, token)
        with self.lock:
            slot = self.module.slot(slot_id)
            session = self.module.open(slot_id)
            try:
                self.module.login(session, pin)
            except Refused:
                self.module.close(session)
                raise
        self._session = session
        self.limit = LIMIT
        return {name: getattr(slot, name) for name in ("label", "serial", "manufacturer", "model")}

    def _choose_token(self, user: str, password: str, token: Mapping[str, Any]) -> tuple[int, str]:
        """Return the slot of the one initialized token that matches, and the PIN to log in with.

        The PIN is `user:password`, as CloudHSM needs it, or the password alone if there is no user.
        """
        all_slots = self._initialized_slots()
        slots = [slot for slot in all_slots if slot.fits(token)]
        if len(slots) != 1:
            wanted = ", ".join(f"{name} {value}" for name, value in token.items()) or "any name"
            available = (
                ", ".join(f"{slot.label} (serial {slot.serial}, slot {slot.slot_id})" for slot in all_slots[:8])
                or "none"
            )
            why = f"{len(slots) or 'no'} initialized tokens match {wanted}; the library has {available}"
            raise Refused("CKR_TOKEN_NOT_PRESENT", why)
        return slots[0].slot_id, f"{user}:{password}" if user else password

    def _initialized_slots(self) -> list[Slot]:
        with self.lock:
            return [slot for slot in self.module.slots() if slot.initialized]

    def _send_batches(self, batches: Iterator[list[dict[str, Any]]]) -> Iterator[Mapping[str, object]]:
        """Send a listing in batches, then the total. The lock is free while a batch is sent.

        `expected` is the number of objects in the whole listing, if the batch knows it.
        """
        while True:
            with self.lock:
                batch = next(batches, None)
            if batch is None:
                break
            yield {"keys": batch, "expected": batch.expected if isinstance(batch, Batch) else None}
        yield {"keys": [], "total": self.total()}


def serve(read_exactly: ReadExactly, write: Write, conversation: Conversation) -> None:
    """Answer requests until the other side disconnects, sends an invalid frame, or the conversation is over."""
    try:
        while not conversation.closed and (request := read_frame(read_exactly, conversation.limit)) is not None:
            for reply in conversation.answer(request):
                write_frame(write, reply)
    finally:
        conversation.close()


def _field(message: Mapping[str, Any], name: str, kind: type[_Kind]) -> _Kind:
    """Return a field of a message; raise Malformed if it is missing or has another type."""
    value = message.get(name)
    if not isinstance(value, kind):
        raise Malformed(f"a request whose {name} is not a {kind.__name__}")
    return value
