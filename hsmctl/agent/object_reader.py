"""Reads the attributes of PKCS#11 objects for the token agent's listings, as fast as Python can.

`ObjectReader` asks for all attributes of an object with one C_GetAttributeValue into a reused buffer, and returns a
dictionary that is sent to hsmctl as JSON. Its field `material` is a fingerprint by which hsmctl compares keys across
HSMs: a digest of the public parts, or else the key check value. Secret values are never read.

Python 3.9 and the standard library only: this file is sent to client hosts.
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
from hsmctl.agent.curves import EC_CURVES, ED25519

ReadPage = Callable[[list[int]], "list[dict[str, Any] | None]"]
"""A function that reads objects by their handles; None stands for an object that no longer exists."""

_WORD = ctypes.c_ulong
_WORD_BYTES = ctypes.sizeof(_WORD)
_UNAVAILABLE = _WORD(-1).value
"""CK_UNAVAILABLE_INFORMATION: the length reported for an attribute that cannot be read."""
_FLAGS = numbers("""
    token 001 private 002 sensitive 103 always_sensitive 165 extractable 162 never_extractable 164 local 163
    modifiable 170 destroyable 172 copyable 171 encrypt 104 decrypt 105 sign 108 verify 10A wrap 106 unwrap 107
    derive 10C wrap_with_trusted 210 trusted 086 always_authenticate 202
""")
"""The boolean attributes of a listing: each name with its CKA_* number, which is written in hex."""
BITS = {name: 1 << index for index, name in enumerate(_FLAGS)}
"""The bit of each boolean attribute in a listing."""
_VALUES = numbers("""
    id 102 label 003 ec_params 180 ec_point 181 modulus 120 public_exponent 122 check_value 090
    key_type 100 value_len 161 class 000
""")
"""The other attributes that are read, CKA_*. A key's CKA_VALUE is never read, as it may be in the clear. The class
comes last: if its buffer is untouched after a call, the library stopped at an earlier attribute."""
_BUFFER_BYTES = 1024
"""Buffer size for each attribute in bytes, enough for most."""
_BUFFER_SIZES = {name: _WORD_BYTES if name in ("key_type", "value_len", "class") else _BUFFER_BYTES for name in _VALUES}
"""The buffer size of each attribute. Numbers get exactly their size, because NSS refuses larger buffers."""
_UNTOUCHED = b"\xff" * _WORD_BYTES
"""The bytes that are put into the buffer of the class, to see whether the library overwrites them."""
_CODES = {**_VALUES, "value": 0x011}
"""Those attributes, and the CKA_VALUE of a certificate."""
_CKO_CERTIFICATE = 1
_CKO_PUBLIC_KEY = 2
_CKO_PRIVATE_KEY = 3
_CKK_RSA = 0x00
_CURVE_TYPES = (0x03, 0x40, 0x41)
"""CKK_EC, CKK_EC_EDWARDS and CKK_EC_MONTGOMERY."""
_CKK_EDWARDS = 0x40
_CKK_ML_DSA = 0x4A
CKK_CLOUDHSM_ML_DSA = 0x8000004A
"""UNCONFIRMED: the standard's number with the vendor bit, like CloudHSM's mechanisms."""
_ED25519_INFO = bytes.fromhex("302a300506032b6570032100")
"""The DER prefix of an Ed25519 key in a SubjectPublicKeyInfo."""
_FINGERPRINTS: Mapping[tuple[int | None, int | None], tuple[str, tuple[str, ...]]] = {
    (_CKO_PUBLIC_KEY, _CKK_RSA): ("public", ("modulus", "public_exponent")),
    (_CKO_PRIVATE_KEY, _CKK_RSA): ("modulus", ("modulus", "public_exponent")),
    **{(_CKO_PUBLIC_KEY, curve): ("public", ("ec_point",)) for curve in _CURVE_TYPES},
}
"""By class and key type: the fingerprint's kind, and the attributes it is computed from. hsmctl compares only
fingerprints of the same kind. `public` is the digest of a public value. `modulus` is that of a private key's modulus
and exponent, which do not prove its private value. Keys that are not listed here fall back to the kind
`check-value`."""
_CKR_OBJECT_HANDLE_INVALID = 0x082
_BARE_POINTS = {1 + 2 * curve.size for curve in EC_CURVES.values()}
"""Lengths of uncompressed points without an OCTET STRING."""
_TOLERATED_RESULTS = (0x000, 0x011, 0x012, 0x013, 0x150, _CKR_OBJECT_HANDLE_INVALID)
"""The return values that concern only single attributes or one object, so that a listing goes on. They are CKR_OK,
CKR_ATTRIBUTE_SENSITIVE, _TYPE_INVALID and _VALUE_INVALID, CKR_BUFFER_TOO_SMALL, and an invalid handle."""
_THROTTLED = ("CKR_FUNCTION_FAILED", "CKR_DEVICE_ERROR")
"""CloudHSM's return values above 10 certificate reads in a second for each HSM; before SDK 5.18 it does not retry."""
_PAUSES = (0.3, 0.8, 1.1, 1.1)
"""Seconds before a throttled read is repeated."""
_UNREADABLE = ("CKR_FUNCTION_FAILED", "CKR_GENERAL_ERROR")
"""What a library returns for one object that it cannot read, while its session goes on."""
_MOST_RETRIED_OBJECTS = 3
"""After this many unreadable objects, failed reads are no longer retried."""
_LARGE_BUFFER_BYTES = 32 * 1024
"""The buffer size for attributes of any length; it is that of CloudHSM's largest certificate."""
_Result = TypeVar("_Result")
_NO_VALUES: dict[str, bytes | None] = dict.fromkeys(_CODES)
_FORM_VALUES = itemgetter("class", "key_type", "value_len", "ec_params")
"""Picks the values that determine an object's type, as the argument of `_classify`."""


class _Layout(NamedTuple):
    """What all objects with the same flags and the same lengths of values have in common."""

    names: list[str]
    """The values that the object has and that fit into the buffer."""
    unpack: Callable[[memoryview], tuple[bytes, ...]]
    """Takes these values out of the buffer."""
    attributes: int
    """The sum of the `BITS` of the boolean attributes that are true."""
    unknown: int
    """The sum of the `BITS` of the boolean attributes that could not be read."""


class ObjectReader:
    """Reads objects in one session, each usually with a single C_GetAttributeValue.

    `values` has the raw attributes of the object that was returned last.
    """

    def __init__(
        self,
        get_attribute_value: Callable[..., int],
        session: int,
        sleep: Callable[[float], None] = time.sleep,
        *,
        only_certificates: bool = False,
    ) -> None:
        """Build the template and the buffer that every read reuses.

        The template is an array of CK_ATTRIBUTE as plain words, three for each: type, address and length. So `[2::3]`
        are the lengths, which the library overwrites. The buffer has one byte for each flag, then the values in the
        order of `_VALUES`.

        With `only_certificates`, CKA_VALUE comes before them, which halves the reads that CloudHSM rations.
        """
        self._function = get_attribute_value
        self._sleep = sleep
        self._session = session
        self._sizes = {"value": _LARGE_BUFFER_BYTES, **_BUFFER_SIZES} if only_certificates else _BUFFER_SIZES
        layout = [(code, 1) for code in _FLAGS.values()] + [(_CODES[name], size) for name, size in self._sizes.items()]
        self._attribute_count = len(layout)
        self._template = (_WORD * (3 * len(layout)))()
        self._buffer = ctypes.create_string_buffer(sum(size for _, size in layout))
        address = ctypes.addressof(self._buffer)
        for index, (code, size) in enumerate(layout):
            self._template[3 * index : 3 * index + 3] = [code, address, size]
            address += size
        self._initial_template = bytes(self._template)
        self._template_bytes = memoryview(self._template).cast("B")
        self._data = memoryview(self._buffer).cast("B")
        self._flags = self._data[: len(_FLAGS)]
        self._class = self._data[-len(_UNTOUCHED) :]
        self._layouts: dict[bytes, _Layout] = {}
        self._unreadable_count = 0
        self.values: dict[str, bytes | None] = {}

    def page(self, handles: list[int]) -> list[dict[str, Any] | None]:
        """Read several objects, in order."""
        return list(self.each(handles))

    def readable_page(self, handles: list[int]) -> list[dict[str, Any] | None]:
        """Read objects like `page`, but return `{"unreadable": CKR}` for one that the library cannot read."""
        objects: list[dict[str, Any] | None] = []
        for handle in handles:
            try:
                objects.append(self.read(handle))
            except Refused as refused:
                if refused.ckr not in _UNREADABLE:
                    raise
                self._unreadable_count += 1
                objects.append({"unreadable": refused.ckr})
        return objects

    def read(self, handle: int) -> dict[str, Any] | None:
        """Return an object as a listing shows it, with bytes in hex and flags as sums of `BITS`.

        Return None if the object no longer exists.
        """
        return next(self.each([handle]))

    def each(self, handles: list[int]) -> Iterator[dict[str, Any] | None]:
        """Read all objects, and return an iterator that converts them one by one, setting `values` for each.

        Two short loops use the processor's caches better than one long loop.
        """
        raw_objects = [(handle, self._with_retries(self._fetch, handle)) for handle in handles]
        return (fetched and self._describe(handle, *fetched) for handle, fetched in raw_objects)

    def attributes(self, handle: int, codes: list[int]) -> list[bytes | None]:
        """Return attributes of any length, by their CKA_* numbers; None for those that are not revealed.

        One call is enough if the object has all of them.
        """
        together = self._with_retries(self._read_together, handle, codes)
        return together or [self._with_retries(self._read_single, handle, code) for code in codes]

    def _with_retries(self, read: Callable[..., _Result], *arguments: object) -> _Result:
        """Call `read`, and repeat it after a pause while CloudHSM throttles it.

        CKR_FUNCTION_FAILED can mean either throttling or an object that can never be read. Each such object costs all
        the pauses, so after `_MOST_RETRIED_OBJECTS` of them every read is tried only once.
        """
        for pause in _PAUSES if self._unreadable_count < _MOST_RETRIED_OBJECTS else ():
            try:
                return read(*arguments)
            except Refused as refused:
                if refused.ckr not in _THROTTLED:
                    raise
            self._sleep(pause)
        return read(*arguments)

    def _fetch(self, handle: int) -> tuple[_Layout, tuple[bytes, ...]] | None:
        """Return the layout and the raw values of an object; None if it no longer exists."""
        if not self._fill_buffer(handle):
            return None
        layout = self._layout()
        return layout, layout.unpack(self._data)

    def _describe(self, handle: int, layout: _Layout, fetched: tuple[bytes, ...]) -> dict[str, Any]:
        """Convert an object's raw values to its entry in a listing, and read missing ones separately.

        A value is None if the single call did not return it, for example because it is larger than its buffer. A
        certificate's `value`, its CKA_VALUE, is in the single call only with `only_certificates`.

        `attributes` and `unknown` are sums of `BITS`. `material` is `{"kind", "digest"}`: the digest of the public
        parts if the type has some and all were read, else the check value, else None. An EC key can also have a
        `pair_hint`. A key without id and label whose fingerprint is a digest has its check value in `search_value`.
        """
        names, _, attributes, unknown = layout
        values = self.values = _NO_VALUES.copy()
        values.update(zip(names, fetched))
        if values["class"] is None:  # NSS returns numbers only if the buffer has exactly their size.
            values.update(
                {name: self._read_single(handle, _VALUES[name]) for name in ("class", "key_type", "value_len")}
            )
        object_class, key_type, bits, fingerprint_kind, fingerprint_parts = _classify(_FORM_VALUES(values))
        for name in ("id", "label", *fingerprint_parts):
            if values[name] is None:
                (values[name],) = self.attributes(handle, [_CODES[name]])
        modulus = values["modulus"]
        entry = {
            "class": object_class,
            "key_type": key_type,
            "id": (values["id"] or b"").hex(),
            "label": (values["label"] or b"").hex(),
            "bits": bits or (modulus and int.from_bytes(modulus, "big").bit_length()) or None,
            "ec_params": (values["ec_params"] or b"").hex() or None,
            "attributes": attributes,
            "unknown": unknown,
            "material": (
                fingerprint_parts and _public_digest(fingerprint_kind, [values[name] for name in fingerprint_parts])
            )
            or _check_value(values),
        }
        if values["ec_params"] and (hint := _pair_hint(object_class, values)):
            entry["pair_hint"] = hint["digest"]
        if fingerprint_parts and not (values["id"] or values["label"]) and (check_value := _check_value(values)):
            entry["search_value"] = check_value["digest"]
        if object_class == _CKO_CERTIFICATE and values["value"]:
            entry["der"] = values["value"].hex()
        return entry

    def _fill_buffer(self, handle: int) -> bool:
        """Fill the buffer with the object's attributes, if necessary one by one; False if the object is gone."""
        self._template_bytes[:] = self._initial_template
        self._class[:] = _UNTOUCHED
        if self._get_attributes(handle, self._template, self._attribute_count) == _CKR_OBJECT_HANDLE_INVALID:
            return False
        # The library stopped before the class, the last attribute. So ask for each alone, and mark those that fail.
        if self._class == _UNTOUCHED and self._template[-1] != _UNAVAILABLE:
            for index in range(2, len(self._template), 3):
                if self._get_attributes(handle, ctypes.byref(self._template, (index - 2) * _WORD_BYTES), 1):
                    self._template[index] = _UNAVAILABLE
        return True

    def _layout(self) -> _Layout:
        """Return the layout of the object in the buffer; it is cached by the returned lengths and flags."""
        cache_key = b"".join((self._template_bytes, self._flags))
        return self._layouts.get(cache_key) or self._layouts.setdefault(cache_key, self._new_layout())

    def _new_layout(self) -> _Layout:
        """Build the layout from the lengths that the library has returned.

        An unavailable attribute has the largest possible length, so it does not fit. The format for `struct` skips the
        flags, and takes from each value's part of the buffer only the bytes that were filled. A flag is unknown unless
        its length is 1.
        """
        lengths = dict(zip((*_FLAGS, *self._sizes), self._template[2::3]))
        names = [name for name, size in self._sizes.items() if lengths[name] <= size]
        fields = (
            f"{lengths[name]}s{size - lengths[name]}x" if name in names else f"{size}x"
            for name, size in self._sizes.items()
        )
        unknown = sum(bit for name, bit in BITS.items() if lengths[name] != 1)
        true_bits = sum(bit for bit, byte in zip(BITS.values(), self._flags) if byte == 1)
        return _Layout(names, struct.Struct(f"{len(_FLAGS)}x{''.join(fields)}").unpack, true_bits & ~unknown, unknown)

    def _read_together(self, handle: int, codes: list[int]) -> list[bytes | None] | None:
        """Read several attributes with one call; None if any of them is unavailable or too long."""
        buffers = {code: ctypes.create_string_buffer(_LARGE_BUFFER_BYTES) for code in codes}
        fields = [
            field for code, buffer in buffers.items() for field in (code, ctypes.addressof(buffer), _LARGE_BUFFER_BYTES)
        ]
        template = (_WORD * len(fields))(*fields)
        if self._get_attributes(handle, template, len(codes)) or max(template[2::3], default=0) >= _LARGE_BUFFER_BYTES:
            return None
        return [buffer.raw[:length] for buffer, length in zip(buffers.values(), template[2::3])]

    def _read_single(self, handle: int, code: int) -> bytes | None:
        """Read one attribute of any length; None if the object lacks it or does not reveal it."""
        attribute = (_WORD * 3)(code, 0, 0)
        if self._get_attributes(handle, attribute, 1) or attribute[2] == _UNAVAILABLE:
            return None
        buffer = ctypes.create_string_buffer(attribute[2])
        attribute[1] = ctypes.addressof(buffer)
        if self._get_attributes(handle, attribute, 1):
            return None
        return buffer.raw[: attribute[2]]

    def _get_attributes(self, handle: int, template: object, count: int) -> int:
        """Call C_GetAttributeValue and return its result; raise Refused unless it concerns only this object."""
        value = self._function(self._session, handle, template, count)
        if value not in _TOLERATED_RESULTS:
            raise Refused(ckr_name(value), "C_GetAttributeValue failed")
        return value


@lru_cache(maxsize=256)
def _classify(values: tuple[bytes | None, ...]) -> tuple[int | None, int | None, int, str, tuple[str, ...]]:
    """Return an object's class, key type and bits, and the kind and attributes of its fingerprint.

    Args:
        values: The raw class, key type, value length and EC parameters.
    """
    object_class, key_type, length = map(_decode_number, values[:3])
    if values[3] in (ED25519.oid, ED25519.printable_name):  # CloudHSM reports CKK_EC
        key_type = _CKK_EDWARDS
    elif key_type == CKK_CLOUDHSM_ML_DSA:
        key_type = _CKK_ML_DSA
    fingerprint = _FINGERPRINTS.get((object_class, key_type), ("", ()))
    kind, parts = ("public", ("value",)) if object_class == _CKO_CERTIFICATE else fingerprint
    return object_class, key_type, 8 * (length or 0), kind, parts


def _decode_number(value: bytes | None) -> int | None:
    """Decode a CK_ULONG attribute; None if it is missing or has another length."""
    if value and len(value) == _WORD_BYTES:
        return int.from_bytes(value, sys.byteorder)
    return None


def usual_encoding(part: bytes) -> bytes:
    """Return a public value as most tokens store it: numbers without leading zeros, points in an OCTET STRING."""
    if part[-44:-32] == _ED25519_INFO:  # CloudHSM's CKA_EC_POINT
        part = part[-32:]
    # A bare point gets its DER header: the tag 4 and the length, in the long form from 128 bytes on.
    if len(part) == 32 or (part[0] == 4 and len(part) in _BARE_POINTS):
        return b"\x04" + (b"" if len(part) < 0x80 else b"\x81") + bytes([len(part)]) + part
    return part.lstrip(b"\0")


def _public_digest(kind: str, parts: list[bytes | None]) -> dict[str, str] | None:
    """Return the fingerprint of the public parts; None if one is missing."""
    encoded_parts = [usual_encoding(part) for part in parts if part]
    if len(encoded_parts) == len(parts):
        return {"kind": kind, "digest": hashlib.sha256(b"".join(encoded_parts)).hexdigest()}
    return None


def _pair_hint(object_class: int | None, values: Mapping[str, bytes | None]) -> dict[str, str] | None:
    """Return the fingerprint that the other half of an EC key pair has, so that the halves can be matched.

    A public key's own fingerprint is the digest of its point, and a private key's is its check value. CloudHSM shows
    both values on both halves. So a public key's hint is its check value, and a private key's is the digest of its
    point.
    """
    if object_class != _CKO_PRIVATE_KEY:
        return _check_value(values)
    if values["ec_point"]:
        return _public_digest("public", [values["ec_point"]])
    return None


def _check_value(values: Mapping[str, bytes | None]) -> dict[str, str] | None:
    """Return the key check value as a fingerprint; None if it has fewer than 3 bytes."""
    value = values["check_value"]
    if value and len(value) >= 3:
        return {"kind": "check-value", "digest": value.hex()}
    return None
