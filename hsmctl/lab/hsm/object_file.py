"""Parses and writes SoftHSM 2's object files (`*.object` and `token.object`).

The emulated HSMs use this to read, replicate and change keys without PKCS#11. The format is that of SoftHSM 2.6
(object_store/ObjectFile.cpp): a count of writes, then the type, encoding and value of each attribute. All numbers are
big-endian with 64 bits.
"""

import struct
from collections.abc import Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

LABEL, SERIAL, FLAGS, SO_BLOB, USER_BLOB = range(0x80005349, 0x8000534E)
"""The attributes of `token.object`."""

CKA_CLASS = 0x000
CKA_KEY_TYPE = 0x100
CKA_PRIVATE = 0x002
CKA_LABEL = 0x003
CKA_EXTRACTABLE = 0x162
CKA_ID = 0x102
CKA_CHECK_VALUE = 0x090
CKA_PUBLIC_EXPONENT = 0x122
CKA_VALUE_LEN = 0x161
CKA_EC_PARAMS = 0x180
CKA_VALUE = 0x011
CKA_MODULUS = 0x120
CKA_PRIVATE_EXPONENT = 0x123
CKA_EC_POINT = 0x181
CKO_PUBLIC_KEY = 2
CKO_PRIVATE_KEY = 3
CKO_SECRET_KEY = 4
CKK_RSA = 0x00
CKK_EC = 0x03
_CURVE_TYPES = (CKK_EC, 0x40, 0x41)


class IncompleteObject(ValueError):
    """An incomplete object file."""


class AttributeEncoding(IntEnum):
    """How an attribute's value is stored."""

    BOOLEAN = 1
    ULONG = 2
    BYTES = 3
    MAP = 4
    MECHANISMS = 5


class Attribute(NamedTuple):
    """A stored value: its kind and its bytes, without the length."""

    kind: AttributeEncoding
    value: bytes


_HEAD = struct.Struct(">QQ")
_BOOLEANS = tuple(Attribute(AttributeEncoding.BOOLEAN, bytes([value])) for value in range(256))
"""Most attributes are booleans; all objects share them."""
_UNITS: Mapping[int, tuple[AttributeEncoding, int]] = {
    kind: (kind, unit)
    for kind, unit in ((AttributeEncoding.BYTES, 1), (AttributeEncoding.MAP, 1), (AttributeEncoding.MECHANISMS, 8))
}
"""For each encoding that is stored with a length: the encoding, and the bytes in one unit of that length."""


def boolean_attribute(*, on: bool) -> Attribute:
    """Encode a boolean as a stored attribute."""
    return _BOOLEANS[0xFF if on else 0]


def number_attribute(value: int) -> Attribute:
    """Encode an unsigned long as a stored attribute."""
    return Attribute(AttributeEncoding.ULONG, value.to_bytes(8))


@dataclass(frozen=True, slots=True)
class StoredObject:
    """The contents of an object file; byte strings of private objects are encrypted with the token key."""

    generation: int
    """The number of writes; a process reloads the object when it increases."""
    attributes: Mapping[int, Attribute]

    def boolean(self, attribute: int) -> bool | None:
        """The value of a boolean attribute, or None."""
        stored = self.attributes.get(attribute)
        if stored and stored.kind is AttributeEncoding.BOOLEAN:
            return stored.value != b"\0"
        return None

    def number(self, attribute: int) -> int | None:
        """The value of an unsigned long attribute, or None."""
        stored = self.attributes.get(attribute)
        if stored and stored.kind is AttributeEncoding.ULONG:
            return int.from_bytes(stored.value)
        return None


def parse(data: bytes) -> StoredObject:
    """Parse an object file."""
    try:
        attributes = _parse_attributes(data)
    except struct.error, IndexError:
        raise IncompleteObject("the file ends early") from None
    if not attributes:
        raise IncompleteObject("the file has no attributes")
    return StoredObject(int.from_bytes(data[:8]), attributes)


def serialize(stored: StoredObject) -> bytes:
    """The bytes of an object file; the inverse of `parse`."""
    parts = [struct.pack(">Q", stored.generation)]
    for number, (kind, value) in sorted(stored.attributes.items()):
        parts.append(struct.pack(">QQ", number, kind))
        if kind is AttributeEncoding.MECHANISMS:
            parts.append(struct.pack(">Q", len(value) // 8))
        elif kind in (AttributeEncoding.BYTES, AttributeEncoding.MAP):
            parts.append(struct.pack(">Q", len(value)))
        parts.append(value)
    return b"".join(parts)


def parse_complete(data: bytes) -> StoredObject:
    """Parse an object file and check that SoftHSM completed the object.

    SoftHSM writes the value of a key last, so a key without a value is incomplete.
    """
    stored = parse(data)
    for attribute in _required_attributes(stored):
        if attribute not in stored.attributes:
            raise IncompleteObject("an attribute is missing")
        if not stored.attributes[attribute].value:
            raise IncompleteObject("the key value is missing")
    return stored


def _parse_attributes(data: bytes) -> dict[int, Attribute]:
    """Parse the attributes of a file. This is one loop for speed: an HSM reads every file at its start."""
    attributes: dict[int, Attribute] = {}
    # After the write count, each attribute has 16 bytes for type and encoding, then its value or a length.
    offset = 8
    end = len(data)
    boolean = AttributeEncoding.BOOLEAN
    ulong = AttributeEncoding.ULONG
    while offset < end:
        number, kind = _HEAD.unpack_from(data, offset)
        if kind == boolean:
            attributes[number] = _BOOLEANS[data[offset + 16]]
            offset += 17
        elif kind == ulong:
            offset += 24
            attributes[number] = Attribute(ulong, data[offset - 8 : offset])
        elif kind in _UNITS:
            start = offset + 24
            (kind, unit) = _UNITS[kind]
            offset = start + unit * int.from_bytes(data[start - 8 : start])
            attributes[number] = Attribute(kind, data[start:offset])
        else:
            raise IncompleteObject(f"unknown attribute kind {kind}")
    if offset > end:
        raise IncompleteObject("the file ends early")
    return attributes


def _required_attributes(stored: StoredObject) -> tuple[int, ...]:
    """Return the attributes that a complete token or object must have, with a value.

    Only `token.object` has LABEL. The classes 2, 3 and 4 are public, private and secret keys; the other two curve types
    are Edwards and Montgomery.
    """
    if LABEL in stored.attributes:
        return (SERIAL, FLAGS, SO_BLOB, USER_BLOB)
    key_type = stored.number(CKA_KEY_TYPE)
    match stored.number(CKA_CLASS):
        case 3 if key_type == CKK_RSA:
            return (CKA_MODULUS, CKA_PRIVATE_EXPONENT)
        case 2 if key_type == CKK_RSA:
            return (CKA_MODULUS,)
        case 2 if key_type in _CURVE_TYPES:
            return (CKA_EC_POINT,)
        case 2 | 3 | 4:
            return (CKA_VALUE,)
        case _:
            return (CKA_CLASS,)
