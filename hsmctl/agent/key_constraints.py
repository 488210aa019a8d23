"""Reads and packs a key's *constraints*: its allowed mechanisms, and its templates for wrapping, unwrapping, deriving.

A template is an array of CK_ATTRIBUTE, whose pointers mean nothing to another process. So it travels as its sorted
entries, each with its type and length as two CK_ULONG before its value. Equal constraints have equal bytes.

Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

import ctypes
import struct
from functools import cache

from hsmctl.agent.ckr import RETURN_VALUES, WORD, DirectCalls, Refused, numbers

CONSTRAINTS = numbers(
    "allowed_mechanisms 40000600 wrap_template 40000211 unwrap_template 40000212 derive_template 40000213"
)
MECHANISMS = CONSTRAINTS["allowed_mechanisms"]
_OF_CLASS = {
    2: ("allowed_mechanisms", "wrap_template"),
    3: ("allowed_mechanisms", "unwrap_template", "derive_template"),
    4: tuple(CONSTRAINTS),
}
"""The constraints that a public, a private and a secret key can have."""
_NO_SUCH_ATTRIBUTE = tuple(
    RETURN_VALUES[name] for name in ("ATTRIBUTE_TYPE_INVALID", "ARGUMENTS_BAD", "TEMPLATE_INCONSISTENT")
)
"""How libraries refuse an attribute that they do not have; the last two are those of CloudHSM's SDKs."""
_UNAVAILABLE = WORD(-1).value
_HEADER = struct.Struct("LL")
_WORD_BYTES = ctypes.sizeof(WORD)


def read_constraints(direct: DirectCalls, session: int, handle: int, object_class: int) -> dict[str, str]:
    """Return the constraints that an object has, in hex. One that cannot be read is an empty text."""
    constraints = {}
    for name in _OF_CLASS.get(object_class, ()):
        try:
            if value := _read(direct, session, handle, CONSTRAINTS[name]):
                constraints[name] = value.hex()
        except Refused:
            constraints[name] = ""
    return constraints


def pack_entries(entries: bytes) -> bytes:
    """Convert a template from its travelling form to an array of CK_ATTRIBUTE."""
    fields = []
    while entries:
        code, length = _HEADER.unpack_from(entries)
        value = entries[_HEADER.size : _HEADER.size + length]
        fields += [code, ctypes.addressof(_lasting_buffer(value)), len(value)]
        entries = entries[_HEADER.size + length :]
    return bytes((WORD * len(fields))(*fields))


@cache
def _lasting_buffer(value: bytes) -> ctypes.Array[ctypes.c_char]:
    """Return memory with this value that is never freed, because python-pkcs11 copies only the pointer to it."""
    return ctypes.create_string_buffer(value)


def _read(direct: DirectCalls, session: int, handle: int, code: int) -> bytes:
    """Ask for the length, then for the array, and for a template a third time for the values of its entries."""
    attribute = (WORD * 3)(code, 0, 0)
    lacks = direct.call("C_GetAttributeValue", session, handle, attribute, 1, expected=(0, *_NO_SUCH_ATTRIBUTE))
    if lacks or attribute[2] in (0, _UNAVAILABLE):
        return b""
    array = (WORD * -(-attribute[2] // _WORD_BYTES))()
    attribute[1] = ctypes.addressof(array)
    direct.call("C_GetAttributeValue", session, handle, attribute, 1)
    if code == MECHANISMS:
        return bytes((WORD * len(array))(*sorted(array)))
    codes = array[::3]
    is_nested = any(inner in CONSTRAINTS.values() and inner != MECHANISMS for inner in codes)
    if is_nested or len(array) % 3 or _UNAVAILABLE in array[2::3]:
        raise Refused("", "the template cannot be read")
    buffers = [ctypes.create_string_buffer(length) for length in array[2::3]]
    array[1::3] = [ctypes.addressof(buffer) for buffer in buffers]
    direct.call("C_GetAttributeValue", session, handle, attribute, 1)
    entries = sorted(zip(codes, (buffer.raw for buffer in buffers)))
    return b"".join(_HEADER.pack(inner, len(value)) + value for inner, value in entries)
