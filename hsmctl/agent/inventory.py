"""`Module`, a loaded PKCS#11 library with its slots, sessions, login and the listing of all objects.

The listing is called the inventory. Each object in it is a dictionary of its public attributes, which is sent to hsmctl
as JSON.

Only the part of the C interface (PKCS#11 2.40, through ctypes) that it needs is used. `WORD` is CK_ULONG, which is as
wide as a pointer. `Refused` carries a message and, in `ckr`, the name of a CKR_* value or an empty string.

Python 3.9 and the standard library only: this file is sent to client hosts.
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
        """Return whether the token is initialized and has the label, serial and slot in `token`, as far as given."""
        identifiers = {"label": self.label, "serial": self.serial, "slot": self.slot_id}
        return self.initialized and token.items() <= identifiers.items()


class ModuleSession(NamedTuple):
    """An open session (C_OpenSession)."""

    slot_id: int
    handle: int


class Batch(list[dict[str, Any]]):
    """A part of a listing; `expected` is the number of objects in the whole listing."""

    def __init__(self, keys: Iterable[dict[str, Any]], expected: int) -> None:
        super().__init__(keys)
        self.expected = expected


class Module:
    """A PKCS#11 library, loaded once for the whole process. Each session belongs to one thread.

    `table` is the library's CK_FUNCTION_LIST, `functions` has its ctypes functions by name, and `call` runs one of them
    by name and checks the result. Every method raises Refused if the library does not return CKR_OK.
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

        The array is CK_C_INITIALIZE_ARGS: four null mutex callbacks, the flags, and pReserved, which points to the
        parameters. The seventh word is there because NSS's structure has one more field.
        """
        reserved = ctypes.addressof(self._parameters) if self._parameters.value else 0
        try:
            self.call("C_Initialize", (WORD * 7)(0, 0, 0, 0, _CKF_OS_LOCKING_OK, reserved))
        except Refused as refused:
            if refused.ckr != "CKR_ARGUMENTS_BAD":
                raise
            explanation = "refused its init_parameters" if reserved else "probably needs init_parameters, as NSS does"
            raise Refused(NOT_LOADED, f"{self.path} {explanation}: {refused}") from refused

    def finalize(self) -> None:
        """Call C_Finalize, which ends every session."""
        self.call("C_Finalize", None)

    def manufacturer(self) -> str:
        """Return the library's manufacturer (C_GetInfo)."""
        info = ctypes.create_string_buffer(_CK_INFO_BYTES)
        self.call("C_GetInfo", info)
        # In CK_INFO, the 32 bytes of manufacturerID follow the two of the version.
        return _decode_padded(info.raw[2:34])

    def is_softhsm(self) -> bool:
        """Return whether the initialized library is SoftHSM."""
        return self.manufacturer().startswith("SoftHSM")

    def slots(self) -> list[Slot]:
        """Return every slot that holds a token."""
        count = WORD()
        self.call("C_GetSlotList", 1, None, ctypes.byref(count))
        ids = (WORD * count.value)()
        self.call("C_GetSlotList", 1, ids, ctypes.byref(count))
        return [self.slot(slot_id) for slot_id in ids[: count.value]]

    def slot(self, slot_id: int) -> Slot:
        """Return what C_GetTokenInfo reports for a slot's token."""
        info = ctypes.create_string_buffer(_CK_TOKEN_INFO_BYTES)
        self.call("C_GetTokenInfo", slot_id, info)
        label, manufacturer, model, serial = (
            _decode_padded(info.raw[start:end]) for start, end in ((0, 32), (32, 64), (64, 80), (80, 96))
        )
        # In CK_TOKEN_INFO, the flags follow the four texts; then come ten counters and the two versions.
        flags = WORD.from_buffer(info, 96).value
        firmware = f"{info.raw[186]}.{info.raw[187]}"
        return Slot(slot_id, label, serial, manufacturer, model, bool(flags & _CKF_TOKEN_INITIALIZED), firmware)

    def open(self, slot_id: int) -> ModuleSession:
        """Open a session, always read/write: CloudHSM's library refuses read-only ones."""
        handle = WORD()
        self.call("C_OpenSession", slot_id, _CKF_RW_SERIAL_SESSION, None, None, ctypes.byref(handle))
        return ModuleSession(slot_id, handle.value)

    def login(self, session: ModuleSession, pin: str) -> None:
        """Call C_Login once, as CKU_USER. If the process is already logged in to the token, any PIN passes."""
        secret = pin.encode()
        try:
            self.call("C_Login", session.handle, _CKU_USER, secret, len(secret))
        except Refused as refused:
            if refused.ckr != "CKR_USER_ALREADY_LOGGED_IN":
                raise

    def close(self, session: ModuleSession) -> None:
        """Call C_CloseSession but not C_Logout, which would log out every session of the process."""
        self.call("C_CloseSession", session.handle)

    def reader(self, session: ModuleSession, *, only_certificates: bool = False) -> ObjectReader:
        """Return a reader for the objects that a session can see."""
        return ObjectReader(self.functions["C_GetAttributeValue"], session.handle, only_certificates=only_certificates)

    def batches(
        self, session: ModuleSession, size: int = 500, read: ReadPage | None = None
    ) -> Iterator[list[dict[str, Any]]]:
        """Yield every token object that the session can see, `size` at a time.

        The handles are searched first and read afterwards. An object that has disappeared in between is read as None
        and left out. That may be an ordinary deletion, or the whole token may be going away, which must not look like a
        short listing. So in that case the search is repeated at the end, only as a test.

        Raises Refused if some objects have disappeared, and either none could be read or one that was read is now gone
        too.

        Args:
            read: Reads the objects for a list of handles; by default this session's reader.
        """
        handles = self.find(session)
        read = read or self.reader(session).page
        listed_handles = set()
        for start in range(0, len(handles), size):
            page = handles[start : start + size]
            keys = dict(zip(page, read(page)))
            listed_handles |= {handle for handle, key in keys.items() if key}
            yield Batch((key for key in keys.values() if key), expected=len(handles))
        # Some objects were gone. That is harmless only if a new search still finds all that were listed.
        if len(listed_handles) < len(handles) and not (listed_handles and listed_handles <= {*self.find(session)}):
            raise Refused("", "the objects vanished while they were being listed")

    def find(self, session: ModuleSession) -> list[int]:
        """Return the handles of all token objects."""
        return self.direct.find(session.handle, {_CKA_TOKEN: b"\1"})


TokenOperation = Callable[[Module, ModuleSession, Mapping[str, Any]], Mapping[str, object]]
"""A function that answers one request in a logged-in session, given its arguments; raises Refused."""
Listing = Callable[[Module, ModuleSession, Mapping[str, Any]], Iterator[list[dict[str, Any]]]]
"""A function that answers one request with batches of objects, as `Module.batches` does; raises Refused."""
_CK_INFO_BYTES = 88
_CK_TOKEN_INFO_BYTES = 208
_CKA_TOKEN = 0x001
_CKU_USER = 1
_CKF_OS_LOCKING_OK = 0x2
_CKF_RW_SERIAL_SESSION = 0x6
_CKF_TOKEN_INITIALIZED = 0x400


def _decode_padded(field: bytes) -> str:
    """Decode a fixed-length text field, which is padded with spaces or, by some libraries, with zeros."""
    return field.rstrip(b" \0").decode("utf-8", "backslashreplace")
