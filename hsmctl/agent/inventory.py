"""A PKCS#11 module behind frames: login, the bulk listing, and the loop that answers requests.

It uses the C interface (PKCS#11 2.40, through ctypes) as far as a listing needs it, and runs on Python 3.9 with the
standard library, because it is also sent to client hosts. All other operations and listings are passed in.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

from hsmctl.agent.ckr import Refused as Refused
from hsmctl.agent.ckr import ckr_name, numbers
from hsmctl.agent.frame import LIMIT, LOGIN_LIMIT, PROTOCOL, Malformed, ReadExactly, Write, read_frame, write_frame
from hsmctl.agent.object_reader import BITS as BITS
from hsmctl.agent.object_reader import ObjectReader, ReadPage


class Slot(NamedTuple):
    """A token and its slot (C_GetTokenInfo)."""

    slot_id: int
    label: str
    serial: str
    manufacturer: str
    model: str
    initialized: bool

    def fits(self, token: Mapping[str, Any]) -> bool:
        """Whether the token is initialized and matches; an empty `token` matches every slot."""
        known = {"label": self.label, "serial": self.serial, "slot": self.slot_id}
        return self.initialized and token.items() <= known.items()


class ModuleSession(NamedTuple):
    """An open session (C_OpenSession)."""

    slot_id: int
    handle: int


class Module:
    """A PKCS#11 library, loaded once for the whole process. Each session belongs to one thread.

    Every method raises Refused if the library does not return CKR_OK.
    """

    def __init__(self, path: str) -> None:
        """Load the library; raises Refused if that fails."""
        self.path = path
        function, self.table = ctypes.CFUNCTYPE(_WORD), ctypes.POINTER(ctypes.c_void_p)()
        try:
            ctypes.CDLL(path).C_GetFunctionList(ctypes.byref(self.table))
            made = {name: function(self.table[place]) for name, place in _FUNCTIONS.items()}
            made["C_GetAttributeValue"].argtypes = (_WORD, _WORD, ctypes.c_void_p, _WORD)
            self.functions: dict[str, Callable[..., int]] = {**made}
        except (OSError, AttributeError, ValueError) as error:
            raise Refused("", f"cannot load {path}: {error}") from error

    def initialize(self) -> None:
        """Call C_Initialize with the operating system's locks; without them SoftHSM corrupts its memory and files."""
        self.call("C_Initialize", (_WORD * 6)(0, 0, 0, 0, _CKF_OS_LOCKING_OK, 0))

    def finalize(self) -> None:
        """Call C_Finalize, which ends every session."""
        self.call("C_Finalize", None)

    def manufacturer(self) -> str:
        """The library's manufacturer (C_GetInfo)."""
        info = ctypes.create_string_buffer(_CK_INFO_BYTES)
        self.call("C_GetInfo", info)
        return _text(info.raw[2:34])

    def slots(self) -> list[Slot]:
        """Every slot that holds a token."""
        count = _WORD()
        self.call("C_GetSlotList", 1, None, ctypes.byref(count))
        ids = (_WORD * count.value)()
        self.call("C_GetSlotList", 1, ids, ctypes.byref(count))
        return [self.slot(slot_id) for slot_id in ids[: count.value]]

    def slot(self, slot_id: int) -> Slot:
        """What C_GetTokenInfo reports for a slot's token."""
        info = ctypes.create_string_buffer(_CK_TOKEN_INFO_BYTES)
        self.call("C_GetTokenInfo", slot_id, info)
        label, manufacturer, model, serial = (_text(info.raw[a:b]) for a, b in ((0, 32), (32, 64), (64, 80), (80, 96)))
        flags = _WORD.from_buffer(info, 96).value
        return Slot(slot_id, label, serial, manufacturer, model, bool(flags & _CKF_TOKEN_INITIALIZED))

    def open(self, slot_id: int) -> ModuleSession:
        """Open a session, always read/write: CloudHSM's library refuses read-only ones."""
        handle = _WORD()
        self.call("C_OpenSession", slot_id, _CKF_RW_SERIAL_SESSION, None, None, ctypes.byref(handle))
        return ModuleSession(slot_id, handle.value)

    def login(self, session: ModuleSession, pin: str) -> None:
        """Call C_Login as the user, once. A process that is already logged in to the token stays so, with any PIN."""
        secret = pin.encode()
        try:
            self.call("C_Login", session.handle, _CKU_USER, secret, len(secret))
        except Refused as refused:
            if refused.ckr != "CKR_USER_ALREADY_LOGGED_IN":
                raise

    def close(self, session: ModuleSession) -> None:
        """Call C_CloseSession but not C_Logout, which would log out every session of the process."""
        self.call("C_CloseSession", session.handle)

    def reader(self, session: ModuleSession) -> ObjectReader:
        """A reader for the objects that a session can see."""
        return ObjectReader(self.functions["C_GetAttributeValue"], session.handle)

    def batches(
        self, session: ModuleSession, size: int = 500, read: ReadPage | None = None
    ) -> Iterator[list[dict[str, Any]]]:
        """List every token object that the session can see, `size` at a time; objects deleted meanwhile are left out.

        Raises Refused if objects are missing at the end that were not reported as deleted: then the token itself is
        going away.
        """
        handles, read, left = self.find(session), read or self.reader(session).page, set()
        for start in range(0, len(handles), size):
            page = handles[start : start + size]
            keys = dict(zip(page, read(page)))  # noqa: B905 - `strict` is newer
            left |= {handle for handle, key in keys.items() if key}
            yield [key for key in keys.values() if key]
        if len(left) < len(handles) and not (left and left <= {*self.find(session)}):
            raise Refused("", "the token lost its objects while they were being listed")

    def find(self, session: ModuleSession) -> list[int]:
        """The handles of all token objects, from one search, which is always finished."""
        true, page, count = ctypes.c_ubyte(1), (_WORD * 1000)(), _WORD(1)
        handles: list[int] = []
        self.call("C_FindObjectsInit", session.handle, (_WORD * 3)(_CKA_TOKEN, ctypes.addressof(true), 1), 1)
        try:
            while count.value:
                self.call("C_FindObjects", session.handle, page, len(page), ctypes.byref(count))
                handles += page[: count.value]
        finally:
            self.call("C_FindObjectsFinal", session.handle)
        return handles

    def call(self, name: str, *arguments: object, expected: tuple[int, ...] = (0,)) -> int:
        """Call a function, with numbers as CK_ULONG; raises Refused for an unexpected return value."""
        value = self.functions[name](*(_WORD(value) if isinstance(value, int) else value for value in arguments))
        if value not in expected:
            raise Refused(ckr_name(value), f"{name} failed")
        return value


Authenticate = Callable[[str, str, Mapping[str, Any]], tuple[int, str]]
"""Converts user, password and requested token to the slot and PIN to use; raises Refused."""
TokenOperation = Callable[[Module, ModuleSession, Mapping[str, Any]], Mapping[str, object]]
"""Runs an additional operation in a logged-in session; raises Refused."""
Listing = Callable[[Module, ModuleSession, Mapping[str, Any]], Iterator[list[dict[str, Any]]]]
"""Lists objects in batches like `inventory`, with additional fields; raises Refused."""
_Kind = TypeVar("_Kind")


@dataclass(eq=False)
class Conversation:
    """One connection to one token: a greeting, a login, then one request at a time."""

    module: Module
    """Initialized, and shared by all conversations of the process."""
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
    """The HSM's id, if this is an HSM."""
    closed: bool = field(default=False, init=False)
    """Whether the conversation is over."""
    limit: int = field(default=LOGIN_LIMIT, init=False)
    """Maximum bytes of the next request."""
    _greeted: bool = field(default=False, init=False)
    _session: ModuleSession | None = field(default=None, init=False)

    def answer(self, request: Mapping[str, Any]) -> Iterator[dict[str, object]]:
        """The replies to one request; raises Malformed for an invalid request."""
        number = request.get("id")
        try:
            replies = self._replies(request)
            reply = next(replies)
            for following in replies:
                yield {"id": number, "ok": reply, "more": True}
                reply = following
            yield {"id": number, "ok": reply}
        except Refused as refused:
            yield refused.reply(number)

    def close(self) -> None:
        """Close the session, if it still exists."""
        self.closed = True
        session, self._session = self._session, None
        if session:
            with self.lock, suppress(Refused):
                self.module.close(session)

    def _replies(self, request: Mapping[str, Any]) -> Iterator[Mapping[str, object]]:
        """The `ok` values that answer a request, at least one."""
        op, args = _field(request, "op", str), _field(request, "args", dict)
        if op == "hello":
            yield self._hello(args)
        elif not self._greeted:
            self.closed = True
            raise Refused("", f"{op} before hello")
        elif op == "ping":
            yield {}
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
        theirs = args.get("protocol"), args.get("version")
        if theirs != (PROTOCOL, self.version):
            self.closed = True
            raise Refused(
                "", f"this side has protocol {PROTOCOL} of hsmctl {self.version}, the other {theirs[0]} of {theirs[1]}"
            )
        self._greeted = True
        return {"protocol": PROTOCOL, "version": self.version, "hsm_id": self.hsm_id}

    def _login(self, args: Mapping[str, Any]) -> Mapping[str, object]:
        """Open a session and log in, exactly once."""
        if self._session:
            raise Refused("CKR_USER_ALREADY_LOGGED_IN", "this conversation is already logged in")
        user, password, token = _field(args, "user", str), _field(args, "password", str), args.get("token") or {}
        slot_id, pin = (self.authenticate or self._choose_token)(user, password, token)
        with self.lock:
            slot = self.module.slot(slot_id)
            session = self.module.open(slot_id)
            try:
                self.module.login(session, pin)
            except Refused:
                self.module.close(session)
                raise
        self._session, self.limit = session, LIMIT
        return {name: getattr(slot, name) for name in ("label", "serial", "manufacturer", "model")}

    def _choose_token(self, user: str, password: str, token: Mapping[str, Any]) -> tuple[int, str]:
        """The one initialized token that matches, and the PIN: `user:password` for CloudHSM, or the password alone."""
        with self.lock:
            every = [slot for slot in self.module.slots() if slot.initialized]
        slots = [slot for slot in every if slot.fits(token)]
        if len(slots) != 1:
            wanted = ", ".join(f"{name} {value}" for name, value in token.items()) or "any name"
            has = ", ".join(f"{slot.label} (serial {slot.serial})" for slot in every[:8]) or "none"
            why = f"{len(slots) or 'no'} initialized tokens match {wanted}; the library has {has}"
            raise Refused("CKR_TOKEN_NOT_PRESENT", why)
        return slots[0].slot_id, f"{user}:{password}" if user else password

    def _send_batches(self, batches: Iterator[list[dict[str, Any]]]) -> Iterator[Mapping[str, object]]:
        """Send a listing in batches, then the total. The lock is free while a batch is sent."""
        while True:
            with self.lock:
                batch = next(batches, None)
            if batch is None:
                break
            yield {"keys": batch}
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
    """A field of a message, checked for its type."""
    value = message.get(name)
    if not isinstance(value, kind):
        raise Malformed(f"a request whose {name} is not a {kind.__name__}")
    return value


_WORD = ctypes.c_ulong
"""CK_ULONG; as wide as a pointer on every system that hsmctl supports (LP64)."""
_CK_INFO_BYTES, _CK_TOKEN_INFO_BYTES, _CKA_TOKEN = 88, 208, 0x001
_CKU_USER, _CKF_OS_LOCKING_OK, _CKF_RW_SERIAL_SESSION, _CKF_TOKEN_INITIALIZED = 1, 0x2, 0x6, 0x400


_FUNCTIONS = numbers("""
    C_Initialize 1 C_Finalize 2 C_GetInfo 3 C_GetSlotList 5 C_GetTokenInfo 7 C_OpenSession 0D C_CloseSession 0E
    C_Login 13 C_GetAttributeValue 19 C_FindObjectsInit 1B C_FindObjects 1C C_FindObjectsFinal 1D C_CreateObject 15
    C_DestroyObject 17 C_EncryptInit 1E C_Encrypt 1F C_DecryptInit 22 C_Decrypt 23 C_SignInit 2B C_Sign 2C C_WrapKey 3D
""")
"""The functions used, with their index in CK_FUNCTION_LIST, counted in words; index 0 is the version."""


def _text(field: bytes) -> str:
    """A fixed-length text field, padded with spaces or, by some libraries, with zeros."""
    return field.rstrip(b" \0").decode("utf-8", "backslashreplace")
