"""The ctypes layer between the emulated CloudHSM library (`library.py`) and SoftHSM.

The functions here read and write the C structures that a PKCS#11 caller passes, and `SoftHsm` calls SoftHSM's original
functions. Pointers are passed as integers, because CK_ULONG (`WORD`) is as wide as a pointer on every system that the
lab runs on.
"""

import ctypes
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from enum import IntEnum
from typing import Any, NamedTuple

from hsmctl.agent.ckr import FUNCTIONS

WORD = ctypes.c_ulong
UNAVAILABLE = WORD(-1).value
"""CK_UNAVAILABLE_INFORMATION."""
YES = b"\1"
NO = b"\0"
type Template = Mapping[int, bytes]
"""Values by CKA_*."""

_BUFFER_BYTES = 8192


class EmulatedCkr(IntEnum):
    """The return values that the emulation gives."""

    GENERAL_ERROR = 0x05
    FUNCTION_FAILED = 0x06
    ATTRIBUTE_READ_ONLY = 0x10
    ATTRIBUTE_TYPE_INVALID = 0x12
    ATTRIBUTE_VALUE_INVALID = 0x13
    ACTION_PROHIBITED = 0x1B
    DATA_LEN_RANGE = 0x21
    DEVICE_ERROR = 0x30
    ENCRYPTED_DATA_INVALID = 0x40
    FUNCTION_NOT_SUPPORTED = 0x54
    KEY_FUNCTION_NOT_PERMITTED = 0x68
    MECHANISM_INVALID = 0x70
    MECHANISM_PARAM_INVALID = 0x71
    TEMPLATE_INCOMPLETE = 0xD0
    TEMPLATE_INCONSISTENT = 0xD1
    WRAPPED_KEY_INVALID = 0x110
    BUFFER_TOO_SMALL = 0x150


class Cka(IntEnum):
    """The attributes that the emulation looks at."""

    CLASS = 0x000
    TOKEN = 0x001
    PRIVATE = 0x002
    LABEL = 0x003
    VALUE = 0x011
    TRUSTED = 0x086
    CHECK_VALUE = 0x090
    KEY_TYPE = 0x100
    SUBJECT = 0x101
    ID = 0x102
    SENSITIVE = 0x103
    ENCRYPT = 0x104
    DECRYPT = 0x105
    WRAP = 0x106
    UNWRAP = 0x107
    SIGN = 0x108
    SIGN_RECOVER = 0x109
    VERIFY = 0x10A
    VERIFY_RECOVER = 0x10B
    DERIVE = 0x10C
    MODULUS = 0x120
    MODULUS_BITS = 0x121
    PUBLIC_EXPONENT = 0x122
    VALUE_LEN = 0x161
    EXTRACTABLE = 0x162
    LOCAL = 0x163
    NEVER_EXTRACTABLE = 0x164
    ALWAYS_SENSITIVE = 0x165
    KEY_GEN_MECHANISM = 0x166
    MODIFIABLE = 0x170
    COPYABLE = 0x171
    DESTROYABLE = 0x172
    EC_PARAMS = 0x180
    EC_POINT = 0x181
    ALWAYS_AUTHENTICATE = 0x202
    WRAP_WITH_TRUSTED = 0x210
    ALLOWED_MECHANISMS = 0x40000600


class CallFailed(Exception):
    """Raised to end a PKCS#11 call with the CKR_* code `value`."""

    def __init__(self, value: int) -> None:
        super().__init__(f"return value {value:#x}")
        self.value = value


class RawMechanism(NamedTuple):
    """CK_MECHANISM."""

    number: int
    parameter: bytes = b""

    @classmethod
    def from_address(cls, address: int) -> RawMechanism:
        """Read the CK_MECHANISM at an address."""
        number, parameter, length = words(address, 3)
        return cls(number, data_at(parameter, length))

    def fields(self, count: int) -> list[int]:
        """Split the parameter into its members; it must be a structure of `count` numbers and pointers."""
        if len(self.parameter) != count * ctypes.sizeof(WORD):
            raise CallFailed(EmulatedCkr.MECHANISM_PARAM_INVALID)
        return list((WORD * count).from_buffer_copy(self.parameter))


def words(address: int, count: int = 1) -> ctypes.Array[ctypes.c_ulong]:
    """Return a writable view of `count` CK_ULONGs at an address."""
    return (WORD * count).from_address(address)


def data_at(address: int, length: int) -> bytes:
    """Copy the bytes at an address; a null pointer gives empty bytes."""
    if address:
        return ctypes.string_at(address, length)
    return b""


def template_at(address: int, count: int) -> dict[int, bytes]:
    """Read an array of `count` CK_ATTRIBUTEs, and return the values by attribute type."""
    fields = words(address, 3 * count)
    return {fields[offset]: data_at(fields[offset + 1], fields[offset + 2]) for offset in range(0, 3 * count, 3)}


def pack_ulongs(*values: int) -> bytes:
    """Encode numbers as consecutive CK_ULONGs."""
    return bytes((WORD * len(values))(*values))


def number_of(value: bytes | None) -> int | None:
    """Decode the value of a CK_ULONG attribute; None if it is missing or empty."""
    if value:
        return int.from_bytes(value, sys.byteorder)
    return None


def deliver(data: bytes, address: int, length_address: int) -> None:
    """Write a result to the caller's buffer at `address`, and its size to the CK_ULONG at `length_address`.

    With a null buffer, only the size is written. Raises CallFailed if the buffer is too small.
    """
    capacity = words(length_address)[0]
    words(length_address)[0] = len(data)
    if address and capacity < len(data):
        raise CallFailed(EmulatedCkr.BUFFER_TOO_SMALL)
    if address:
        ctypes.memmove(address, data, len(data))


class SoftHsm:
    """The functions of a loaded SoftHSM, as they were before any was replaced."""

    def __init__(self, table: Any) -> None:  # noqa: ANN401 - a pointer of ctypes
        self._table = table
        self._addresses = {name: table[place] for name, place in FUNCTIONS.items()}
        self._untyped = {name: ctypes.CFUNCTYPE(WORD)(address) for name, address in self._addresses.items()}
        self._replacements: list[object] = []

    def typed(self, name: str, arity: int) -> Callable[..., int]:
        """Return SoftHSM's original function, declared to take `arity` integers."""
        return ctypes.CFUNCTYPE(WORD, *[WORD] * arity)(self._addresses[name])

    def replace(self, name: str, arity: int, function: Callable[..., int]) -> None:
        """Replace an entry of the PKCS#11 function list, for every caller in this process."""
        replacement = ctypes.CFUNCTYPE(WORD, *[WORD] * arity)(function)
        self._replacements.append(replacement)
        self._table[FUNCTIONS[name]] = ctypes.cast(replacement, ctypes.c_void_p)

    def call(self, name: str, *arguments: object) -> None:
        """Call an original function, and raise CallFailed unless it returns CKR_OK.

        A dict is passed as two arguments: the address and the length of a template.
        """
        c_arguments: list[object] = []
        for argument in arguments:
            if isinstance(argument, dict):
                # When it unwraps or derives a key, SoftHSM refuses every attribute after CKA_MODIFIABLE=false.
                items = sorted(argument.items(), key=lambda item: item[0] == Cka.MODIFIABLE)
                c_arguments += [_structures(items), WORD(len(items))]
            elif isinstance(argument, RawMechanism):
                c_arguments.append(_structures([argument]))
            else:
                c_arguments.append(WORD(argument) if isinstance(argument, int) else argument)
        if return_value := self._untyped[name](*c_arguments):
            raise CallFailed(return_value)

    def output(self, name: str, *arguments: object) -> bytes:
        """Call a function whose last arguments are an output buffer and its length, and return the output."""
        buffer = ctypes.create_string_buffer(4 * _BUFFER_BYTES)
        length = WORD(4 * _BUFFER_BYTES)
        self.call(name, *arguments, buffer, ctypes.byref(length))
        return ctypes.string_at(buffer, length.value)

    def read(self, session: int, handle: int, attribute: int) -> bytes | None:
        """Read an attribute; None if the object or the attribute does not exist."""
        buffer = ctypes.create_string_buffer(_BUFFER_BYTES)
        field = (WORD * 3)(attribute, ctypes.addressof(buffer), _BUFFER_BYTES)
        failed = self._untyped["C_GetAttributeValue"](WORD(session), WORD(handle), field, WORD(1))
        if failed:
            return None
        return ctypes.string_at(buffer, field[2])

    def find(self, session: int, template: Template) -> list[int]:
        """The handles of all objects with these attributes."""
        page = (WORD * 1000)()
        count = WORD(1)
        handles: list[int] = []
        self.call("C_FindObjectsInit", session, dict(template))
        try:
            while count.value:
                self.call("C_FindObjects", session, page, len(page), ctypes.byref(count))
                handles += page[: count.value]
        finally:
            self.call("C_FindObjectsFinal", session)
        return handles

    @contextmanager
    def temporary(self, name: str, session: int, *arguments: object) -> Iterator[int]:
        """Call a function that creates an object, yield the handle, and destroy the object afterwards."""
        handle = WORD()
        self.call(name, session, *arguments, ctypes.byref(handle))
        try:
            yield handle.value
        finally:
            self.call("C_DestroyObject", session, handle.value)


class _Structure(ctypes.Structure):
    """CK_ATTRIBUTE or CK_MECHANISM."""

    _fields_ = (("number", WORD), ("value", ctypes.c_char_p), ("length", WORD))


def _structures(items: list[Any]) -> object:
    return (_Structure * len(items))(*(_Structure(number, value or None, len(value)) for number, value in items))
