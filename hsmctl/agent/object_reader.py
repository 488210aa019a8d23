"""Reads the attributes of PKCS#11 objects, as fast as Python can.

Python 3.9 and the standard library only: this file is sent to client hosts. `ObjectReader.read` describes a listed key.
"""

from __future__ import annotations

import ctypes
import hashlib
import struct
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from operator import itemgetter
from typing import Any, NamedTuple, TypeVar

from hsmctl.agent.ckr import Refused, ckr_name, numbers

ReadPage = Callable[[list[int]], "list[dict[str, Any] | None]"]
"""Reads objects by their handles; None stands for an object that is gone."""

_WORD = ctypes.c_ulong
_WORD_BYTES = ctypes.sizeof(_WORD)
_UNAVAILABLE = _WORD(-1).value
"""CK_UNAVAILABLE_INFORMATION: the length reported for an attribute that cannot be read."""
_FLAGS = numbers("""
    token 001 private 002 sensitive 103 always_sensitive 165 extractable 162 never_extractable 164 local 163
    modifiable 170 destroyable 172 copyable 171 encrypt 104 decrypt 105 sign 108 verify 10A wrap 106 unwrap 107
    derive 10C wrap_with_trusted 210 trusted 086 always_authenticate 202
""")
"""The boolean attributes of a listing, CKA_*."""
BITS = {name: 1 << index for index, name in enumerate(_FLAGS)}
"""The bit of each boolean attribute in a listing."""
_VALUES = numbers("""
    id 102 label 003 ec_params 180 ec_point 181 modulus 120 public_exponent 122 check_value 090
    key_type 100 value_len 161 class 000
""")
"""The other attributes that are read, CKA_*; never a key's CKA_VALUE, which may be in the clear. The class is last: if
it is untouched, the module stopped at an earlier attribute."""
_ROOM = 1024
"""Buffer size for each attribute in bytes, enough for most."""
_ROOMS = {name: _WORD_BYTES if name in ("key_type", "value_len", "class") else _ROOM for name in _VALUES}
"""Numbers get exactly their own size: NSS returns an error for larger buffers."""
_UNTOUCHED = b"\xff" * _WORD_BYTES
_CKA_VALUE = 0x011
_CKO_CERTIFICATE = 1
_CKO_PUBLIC_KEY = 2
_CKO_PRIVATE_KEY = 3
_CKK_RSA = 0x00
_CURVE_TYPES = (0x03, 0x40, 0x41)
"""CKK_RSA; CKK_EC, CKK_EC_EDWARDS, CKK_EC_MONTGOMERY."""
_CKK_EDWARDS = 0x40
_CKK_ML_DSA = 0x4A
CKK_CLOUDHSM_ML_DSA = 0x8000004A
"""UNCONFIRMED: the standard's number with the vendor bit, like CloudHSM's mechanisms."""
_ED25519 = (bytes.fromhex("06032b6570"), b"\x13\x0cedwards25519")
"""The curve's object identifier and its name."""
_ED25519_INFO = bytes.fromhex("302a300506032b6570032100")
"""What a SubjectPublicKeyInfo has in front of such a key."""
_FINGERPRINTS: Mapping[tuple[int | None, int | None], tuple[str, tuple[str, ...]]] = {
    (_CKO_PUBLIC_KEY, _CKK_RSA): ("public", ("modulus", "public_exponent")),
    (_CKO_PRIVATE_KEY, _CKK_RSA): ("modulus", ("modulus", "public_exponent")),
    **{(_CKO_PUBLIC_KEY, curve): ("public", ("ec_point",)) for curve in _CURVE_TYPES},
}
"""By class and key type: the fingerprint's kind, and the attributes it is computed from."""
_CKR_OBJECT_HANDLE_INVALID = 0x082
_BARE_POINTS = (57, 65, 97, 133)
"""Lengths of uncompressed points on P-224, P-256 (and secp256k1), P-384 and P-521, without an OCTET STRING."""
_ABOUT_THE_OBJECT = (0x000, 0x011, 0x012, 0x013, 0x150, _CKR_OBJECT_HANDLE_INVALID)
"""CKR_OK, CKR_ATTRIBUTE_SENSITIVE, _TYPE_INVALID, _VALUE_INVALID, CKR_BUFFER_TOO_SMALL: others may be valid."""
_THROTTLED = ("CKR_FUNCTION_FAILED", "CKR_DEVICE_ERROR")
"""CloudHSM's return values above 10 certificate reads in a second for each HSM; before SDK 5.18 it does not retry."""
_PAUSES = (0.3, 0.8, 1.1, 1.1)
"""Seconds before a throttled read is repeated."""
_UNREADABLE = ("CKR_FUNCTION_FAILED", "CKR_GENERAL_ERROR")
"""What a library returns for one object that it cannot read, while its session goes on."""
_MOST_AWAITED = 3
"""After so many unreadable objects, the read of another is not repeated."""
_LARGE_ROOM = 32 * 1024
"""CloudHSM's largest certificate."""
_Result = TypeVar("_Result")
_NO_VALUES: dict[str, bytes | None] = dict.fromkeys((*_VALUES, "value"))
_FORM_VALUES = itemgetter("class", "key_type", "value_len", "ec_params")


class _Layout(NamedTuple):
    """What all objects with the same flags and the same lengths of values have in common."""

    names: list[str]
    """The values that the object has and that fit into the buffer."""
    unpack: Callable[[memoryview], tuple[bytes, ...]]
    """Takes these values out of the buffer."""
    attributes: int
    unknown: int


class ObjectReader:
    """Reads an object, usually with a single C_GetAttributeValue; `values` are those of the last one returned."""

    def __init__(
        self, get_attribute_value: Callable[..., int], session: int, sleep: Callable[[float], None] = time.sleep
    ) -> None:
        self._function = get_attribute_value
        self._sleep = sleep
        self._session = session
        layout = [(code, 1) for code in _FLAGS.values()] + [(code, _ROOMS[name]) for name, code in _VALUES.items()]
        self._template = (_WORD * (3 * len(layout)))()
        self._buffer = ctypes.create_string_buffer(sum(room for _, room in layout))
        address = ctypes.addressof(self._buffer)
        for index, (code, room) in enumerate(layout):
            self._template[3 * index : 3 * index + 3] = [code, address, room]
            address += room
        self._pristine = bytes(self._template)
        self._asked = memoryview(self._template).cast("B")
        self._data = memoryview(self._buffer).cast("B")
        self._flags = self._data[: len(_FLAGS)]
        self._class = self._data[-len(_UNTOUCHED) :]
        self._layouts: dict[bytes, _Layout] = {}
        self._unreadable = 0
        self.values: dict[str, bytes | None] = {}

    def page(self, handles: list[int]) -> list[dict[str, Any] | None]:
        """Read several objects, in order."""
        return list(self.each(handles))

    def readable_page(self, handles: list[int]) -> list[dict[str, Any] | None]:
        """As `page`; an object that the library refuses to read has only the field `unreadable`, with the reason."""
        listed: list[dict[str, Any] | None] = []
        for handle in handles:
            try:
                listed.append(self.read(handle))
            except Refused as refused:
                if refused.ckr not in _UNREADABLE:
                    raise
                self._unreadable += 1
                listed.append({"unreadable": refused.ckr})
        return listed

    def read(self, handle: int) -> dict[str, Any] | None:
        """Read an object as a listing shows it: bytes in hex, flags as sums of BITS; None if the object is gone."""
        return next(self.each([handle]))

    def each(self, handles: list[int]) -> Iterator[dict[str, Any] | None]:
        """Read all objects first, then convert each: two short loops use the processor's caches better than one."""
        found = [(handle, self._with_retries(self._fetch, handle)) for handle in handles]
        return (fetched and self._listed(handle, *fetched) for handle, fetched in found)

    def attributes(self, handle: int, codes: list[int]) -> list[bytes | None]:
        """Attributes of any length, in one call if the object has all; None for those that it does not reveal."""
        together = self._with_retries(self._read_together, handle, codes)
        return together or [self._with_retries(self._read_single, handle, code) for code in codes]

    def _with_retries(self, read: Callable[..., _Result], *arguments: object) -> _Result:
        for pause in _PAUSES if self._unreadable < _MOST_AWAITED else ():
            try:
                return read(*arguments)
            except Refused as refused:
                if refused.ckr not in _THROTTLED:
                    raise
            self._sleep(pause)
        return read(*arguments)

    def _fetch(self, handle: int) -> tuple[_Layout, tuple[bytes, ...]] | None:
        if not self._fill_buffer(handle):
            return None
        layout = self._layout()
        return layout, layout.unpack(self._data)

    def _listed(self, handle: int, layout: _Layout, fetched: tuple[bytes, ...]) -> dict[str, Any]:
        names, _, attributes, unknown = layout
        values = self.values = _NO_VALUES.copy()
        values.update(zip(names, fetched))  # noqa: B905 - `strict` is newer
        if values["class"] is None:  # NSS returns numbers only if the buffer has exactly their size.
            values.update(
                {name: self._read_single(handle, _VALUES[name]) for name in ("class", "key_type", "value_len")}
            )
        object_class, key_type, bits, kind, parts = _form(_FORM_VALUES(values))
        for name in ("id", "label", *parts):
            if values[name] is None:
                (values[name],) = self.attributes(handle, [_CKA_VALUE if name == "value" else _VALUES[name]])
        modulus = values["modulus"]
        listed = {
            "class": object_class,
            "key_type": key_type,
            "id": (values["id"] or b"").hex(),
            "label": (values["label"] or b"").hex(),
            "bits": bits or (modulus and int.from_bytes(modulus, "big").bit_length()) or None,
            "ec_params": (values["ec_params"] or b"").hex() or None,
            "attributes": attributes,
            "unknown": unknown,
            "material": (parts and _public_digest(kind, [values[name] for name in parts])) or _check_value(values),
        }
        if values["ec_params"] and (hint := _pair_hint(object_class, values)):
            listed["pair_hint"] = hint["digest"]
        return listed

    def _fill_buffer(self, handle: int) -> bool:
        """Fill the buffer with the object's attributes, if necessary one by one; False if the object is gone."""
        self._asked[:] = self._pristine
        self._class[:] = _UNTOUCHED
        if self._get(handle, self._template, len(_FLAGS) + len(_VALUES)) == _CKR_OBJECT_HANDLE_INVALID:
            return False
        if self._class == _UNTOUCHED and self._template[-1] != _UNAVAILABLE:
            for index in range(2, len(self._template), 3):
                if self._get(handle, ctypes.byref(self._template, (index - 2) * _WORD_BYTES), 1):
                    self._template[index] = _UNAVAILABLE
        return True

    def _layout(self) -> _Layout:
        """The layout of the object in the buffer; computed once for all objects that have it."""
        said = b"".join((self._asked, self._flags))
        return self._layouts.get(said) or self._layouts.setdefault(said, self._new_layout())

    def _new_layout(self) -> _Layout:
        lengths = dict(zip((*_FLAGS, *_VALUES), self._template[2::3]))  # noqa: B905
        names = [name for name, room in _ROOMS.items() if lengths[name] <= room]
        fields = (
            f"{lengths[name]}s{room - lengths[name]}x" if name in names else f"{room}x" for name, room in _ROOMS.items()
        )
        unknown = sum(bit for name, bit in BITS.items() if lengths[name] != 1)
        true = sum(bit for bit, byte in zip(BITS.values(), self._flags) if byte == 1)  # noqa: B905
        return _Layout(names, struct.Struct(f"{len(_FLAGS)}x{''.join(fields)}").unpack, true & ~unknown, unknown)

    def _read_together(self, handle: int, codes: list[int]) -> list[bytes | None] | None:
        rooms = {code: ctypes.create_string_buffer(_LARGE_ROOM) for code in codes}
        fields = [field for code, room in rooms.items() for field in (code, ctypes.addressof(room), _LARGE_ROOM)]
        template = (_WORD * len(fields))(*fields)
        if self._get(handle, template, len(codes)) or max(template[2::3], default=0) >= _LARGE_ROOM:
            return None
        return [room.raw[:length] for room, length in zip(rooms.values(), template[2::3])]  # noqa: B905

    def _read_single(self, handle: int, code: int) -> bytes | None:
        """An attribute of any length, read by itself; None if the object has none or does not reveal it."""
        attribute = (_WORD * 3)(code, 0, 0)
        if self._get(handle, attribute, 1) or attribute[2] == _UNAVAILABLE:
            return None
        buffer = ctypes.create_string_buffer(attribute[2])
        attribute[1] = ctypes.addressof(buffer)
        if self._get(handle, attribute, 1):
            return None
        return buffer.raw[: attribute[2]]

    def _get(self, handle: int, template: object, count: int) -> int:
        """Call C_GetAttributeValue; return values about single attributes or this object are not errors."""
        value = self._function(self._session, handle, template, count)
        if value not in _ABOUT_THE_OBJECT:
            raise Refused(ckr_name(value), "C_GetAttributeValue failed")
        return value


@lru_cache(maxsize=256)
def _form(values: tuple[bytes | None, ...]) -> tuple[int | None, int | None, int, str, tuple[str, ...]]:
    """Class, key type and bits, then the fingerprint's kind and attributes, for these _FORM_VALUES."""
    object_class, key_type, length = map(_number, values[:3])
    if values[3] in _ED25519:  # CloudHSM reports CKK_EC
        key_type = _CKK_EDWARDS
    elif key_type == CKK_CLOUDHSM_ML_DSA:
        key_type = _CKK_ML_DSA
    fingerprint = _FINGERPRINTS.get((object_class, key_type), ("", ()))
    kind, parts = ("public", ("value",)) if object_class == _CKO_CERTIFICATE else fingerprint
    return object_class, key_type, 8 * (length or 0), kind, parts


def _number(value: bytes | None) -> int | None:
    """A CK_ULONG attribute, or None."""
    if value and len(value) == _WORD_BYTES:
        return int.from_bytes(value, sys.byteorder)
    return None


def usual_encoding(part: bytes) -> bytes:
    """A public value as most tokens store it: numbers without leading zeros, points inside an OCTET STRING."""
    if part[-44:-32] == _ED25519_INFO:  # CloudHSM's CKA_EC_POINT
        part = part[-32:]
    if len(part) == 32 or (part[0] == 4 and len(part) in _BARE_POINTS):
        return b"\x04" + (b"" if len(part) < 0x80 else b"\x81") + bytes([len(part)]) + part
    return part.lstrip(b"\0")


def _public_digest(kind: str, parts: list[bytes | None]) -> dict[str, str] | None:
    """The fingerprint of the public parts, if they are complete."""
    whole = [usual_encoding(part) for part in parts if part]
    if len(whole) == len(parts):
        return {"kind": kind, "digest": hashlib.sha256(b"".join(whole)).hexdigest()}
    return None


def _pair_hint(object_class: int | None, values: Mapping[str, bytes | None]) -> dict[str, str] | None:
    """The fingerprint of a pair's other half: CloudHSM shows the point and the check value on both."""
    if object_class != _CKO_PRIVATE_KEY:
        return _check_value(values)
    if values["ec_point"]:
        return _public_digest("public", [values["ec_point"]])
    return None


def _check_value(values: Mapping[str, bytes | None]) -> dict[str, str] | None:
    """The check value as a fingerprint, if it has at least 3 bytes."""
    value = values["check_value"]
    if value and len(value) >= 3:
        return {"kind": "check-value", "digest": value.hex()}
    return None
