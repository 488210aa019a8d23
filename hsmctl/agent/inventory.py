"""A PKCS#11 module: its slots, sessions, login and bulk listing.

It uses the C interface (PKCS#11 2.40, through ctypes) as far as a listing needs it, and runs on Python 3.9 with the
standard library, because it is also sent to client hosts.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from hsmctl.agent.ckr import NOT_LOADED, WORD, DirectCalls
from hsmctl.agent.ckr import Refused as Refused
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
    firmware: str = ""

    def fits(self, token: Mapping[str, Any]) -> bool:
        """Whether the token is initialized and matches; an empty `token` matches every slot."""
        known = {"label": self.label, "serial": self.serial, "slot": self.slot_id}
        return self.initialized and token.items() <= known.items()


class ModuleSession(NamedTuple):
    """An open session (C_OpenSession)."""

    slot_id: int
    handle: int


class Batch(list[dict[str, Any]]):
    """A part of a listing; `expected` is the number of objects in the whole."""

    def __init__(self, keys: Iterable[dict[str, Any]], expected: int) -> None:
        super().__init__(keys)
        self.expected = expected


class Module:
    """A PKCS#11 library, loaded once for the whole process. Each session belongs to one thread.

    Every method raises Refused if the library does not return CKR_OK.
    """

    def __init__(self, path: str, parameters: str = "") -> None:
        """Load the library; raises Refused if that fails. `parameters` are for C_Initialize."""
        self.path = path
        self.direct = DirectCalls(path)
        self.table = self.direct.table
        self.functions = self.direct.functions
        self.call = self.direct.call
        self._parameters = ctypes.create_string_buffer(os.fsencode(parameters))

    def initialize(self) -> None:
        """Call C_Initialize with the operating system's locks; without them SoftHSM corrupts its memory and files.

        Parameters are passed in pReserved. NSS's structure has one more field behind it.
        """
        reserved = ctypes.addressof(self._parameters) if self._parameters.value else 0
        try:
            self.call("C_Initialize", (WORD * 7)(0, 0, 0, 0, _CKF_OS_LOCKING_OK, reserved))
        except Refused as refused:
            if refused.ckr != "CKR_ARGUMENTS_BAD":
                raise
            how = "refused its init_parameters" if reserved else "probably needs init_parameters, as NSS does"
            raise Refused(NOT_LOADED, f"{self.path} {how}: {refused}") from refused

    def finalize(self) -> None:
        """Call C_Finalize, which ends every session."""
        self.call("C_Finalize", None)

    def manufacturer(self) -> str:
        """The library's manufacturer (C_GetInfo)."""
        info = ctypes.create_string_buffer(_CK_INFO_BYTES)
        self.call("C_GetInfo", info)
        return _text(info.raw[2:34])

    def is_softhsm(self) -> bool:
        """Whether the initialized library is SoftHSM."""
        return self.manufacturer().startswith("SoftHSM")

    def slots(self) -> list[Slot]:
        """Every slot that holds a token."""
        count = WORD()
        self.call("C_GetSlotList", 1, None, ctypes.byref(count))
        ids = (WORD * count.value)()
        self.call("C_GetSlotList", 1, ids, ctypes.byref(count))
        return [self.slot(slot_id) for slot_id in ids[: count.value]]

    def slot(self, slot_id: int) -> Slot:
        """What C_GetTokenInfo reports for a slot's token."""
        info = ctypes.create_string_buffer(_CK_TOKEN_INFO_BYTES)
        self.call("C_GetTokenInfo", slot_id, info)
        label, manufacturer, model, serial = (_text(info.raw[a:b]) for a, b in ((0, 32), (32, 64), (64, 80), (80, 96)))
        flags = WORD.from_buffer(info, 96).value
        firmware = f"{info.raw[186]}.{info.raw[187]}"
        return Slot(slot_id, label, serial, manufacturer, model, bool(flags & _CKF_TOKEN_INITIALIZED), firmware)

    def open(self, slot_id: int) -> ModuleSession:
        """Open a session, always read/write: CloudHSM's library refuses read-only ones."""
        handle = WORD()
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
        handles = self.find(session)
        read = read or self.reader(session).page
        left = set()
        for start in range(0, len(handles), size):
            page = handles[start : start + size]
            keys = dict(zip(page, read(page)))  # noqa: B905 - `strict` is newer
            left |= {handle for handle, key in keys.items() if key}
            yield Batch((key for key in keys.values() if key), expected=len(handles))
        if len(left) < len(handles) and not (left and left <= {*self.find(session)}):
            raise Refused("", "the objects vanished while they were being listed")

    def find(self, session: ModuleSession) -> list[int]:
        """The handles of all token objects."""
        return self.direct.find(session.handle, {_CKA_TOKEN: b"\1"})


TokenOperation = Callable[[Module, ModuleSession, Mapping[str, Any]], Mapping[str, object]]
"""Runs an additional operation in a logged-in session; raises Refused."""
Listing = Callable[[Module, ModuleSession, Mapping[str, Any]], Iterator[list[dict[str, Any]]]]
"""Lists objects in batches like `inventory`, with additional fields; raises Refused."""
_CK_INFO_BYTES = 88
_CK_TOKEN_INFO_BYTES = 208
_CKA_TOKEN = 0x001
_CKU_USER = 1
_CKF_OS_LOCKING_OK = 0x2
_CKF_RW_SERIAL_SESSION = 0x6
_CKF_TOKEN_INITIALIZED = 0x400


def _text(field: bytes) -> str:
    """A fixed-length text field, padded with spaces or, by some libraries, with zeros."""
    return field.rstrip(b" \0").decode("utf-8", "backslashreplace")
