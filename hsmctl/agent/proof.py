"""Proofs by challenge: every key processes an unpredictable number, and a digest of the result is returned.

The mechanism depends on the key's type. A key never signs, decrypts or wraps data from the caller: its input is a hash
of the run's nonce and the key's own name, or is computed from that hash. Standard library only: this file is sent to
client hosts with inventory.py.

A key is listed with its `proof`: {kind, value, how, reason}. `digest` is the HMAC-SHA256, under the nonce, of a
deterministic mechanism's output; `signature` is an ECDSA signature to verify; `public` is an EC point and `certificate`
a whole certificate, both to verify with; `none` gives in `reason` why there is no proof. `how` names the mechanism:
digests can be compared only if it is the same.
"""

from __future__ import annotations

import ctypes
import hashlib
import hmac
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, NamedTuple

from hsmctl.agent.ckr import Refused
from hsmctl.agent.inventory import Listing, Module, ModuleSession
from hsmctl.agent.object_reader import BITS

BATCH = 100
"""Keys in one frame. Fewer than in a listing, because using a key takes longer than reading it."""
Name = tuple[int, str, str]
"""CKA_CLASS, CKA_ID and CKA_LABEL of a key, with bytes in hex."""
Sleep = Callable[[float], object]


def prove(
    module: Module, session: ModuleSession, args: Mapping[str, Any], sleep: Sleep = time.sleep
) -> Iterator[list[dict[str, Any]]]:
    """Yield every token object as `inventory` lists it, with its proof.

    Arguments: `nonce`, 32 bytes; `only`, the names of the keys that may be used, null for all; `per_second`, the
    maximum number of keys used in a second, at least one, null for no limit; `among`, the names of the only
    objects to read, null for all.
    """
    prover = _Prover(module, session, args, sleep)
    handles = module.find(session) if args.get("among") is None else _find_named(module, session, args["among"])
    size = 1 if prover.pause else BATCH
    for start in range(0, len(handles), size):
        yield prover.proved(handles[start : start + size])


LISTINGS: Mapping[str, Listing] = {"prove": prove}
"""By request name."""


def _find_named(module: Module, session: ModuleSession, names: Sequence[Name]) -> list[int]:
    """Search for token objects. A library may refuse an empty id or label, so those are left out."""
    handles = []
    for object_class, key_id, label in names:
        attributes = {
            0x000: bytes(_WORD(object_class)),  # CKA_CLASS
            0x001: b"\1",  # CKA_TOKEN
            0x003: bytes.fromhex(label),  # CKA_LABEL
            0x102: bytes.fromhex(key_id),  # CKA_ID
        }
        handles += module.direct.find(session.handle, {code: value for code, value in attributes.items() if value})
    return list(dict.fromkeys(handles))


def challenge(nonce: bytes, name: Name) -> bytes:
    """Return the input for the key with this name in the run with this nonce, 32 bytes."""
    object_class = name[0]
    key_id = bytes.fromhex(name[1])
    label = bytes.fromhex(name[2])
    identity = object_class.to_bytes(4, "big") + len(key_id).to_bytes(4, "big") + key_id + label
    return hashlib.sha256(b"hsmctl proof v1" + nonce + identity).digest()


def ecdsa_input(digest: bytes, ec_params: str | None) -> bytes:
    """Return a 32-byte digest to sign, hashed again for a stronger curve, for which FIPS mode would refuse it."""
    stronger_hash = {"06052b81040022": "sha384", "06052b81040023": "sha512"}.get(ec_params or "")  # P-384, P-521
    if stronger_hash:
        return hashlib.new(stronger_hash, digest).digest()
    return digest


class _Way(NamedTuple):
    """A mechanism with which a key can prove itself."""

    attribute: str
    """The CKA_* that must be set."""
    function: str
    mechanism: int


_PUBLIC_KEY = 2
_CERTIFICATE = 1
_PRIVATE = 3
_SECRET = 4
_RSA = 0x00
_EC = 0x03
_DES3 = 0x15
_AES = 0x1F
_EDWARDS = 0x40
_HMACS = {0x10: 0x251, 0x28: 0x221, 0x2B: 0x251, 0x2C: 0x261, 0x2D: 0x271, 0x2E: 0x256}
"""CKM_SHA*_HMAC by key type: CKK_GENERIC_SECRET and CKK_SHA*_HMAC."""
_AES_ECB = 0x1081
_ECDSA = 0x1041
_VENDOR = 0x80000000
"""CloudHSM has some standard mechanisms under their number with this bit."""
_WAYS: Mapping[tuple[int, int | None], Sequence[_Way]] = {
    (_SECRET, _AES): (
        _Way("encrypt", "C_Encrypt", _AES_ECB),
        _Way("sign", "C_Sign", 0x108A),  # CKM_AES_CMAC
        _Way("decrypt", "C_Decrypt", _AES_ECB),
        _Way("wrap", "C_WrapKey", 0x2109),  # CKM_AES_KEY_WRAP
        _Way("wrap", "C_WrapKey", _VENDOR | 0x2109),
    ),
    (_SECRET, _DES3): (_Way("encrypt", "C_Encrypt", 0x132), _Way("decrypt", "C_Decrypt", 0x132)),  # CKM_DES3_ECB
    **{(_SECRET, key_type): (_Way("sign", "C_Sign", mechanism),) for key_type, mechanism in _HMACS.items()},
    (_PRIVATE, _RSA): (
        _Way("sign", "C_Sign", 0x040),  # CKM_SHA256_RSA_PKCS
        _Way("decrypt", "C_Decrypt", 0x009),  # CKM_RSA_PKCS_OAEP
    ),
    (_PRIVATE, _EC): (_Way("sign", "C_Sign", _ECDSA),),
    (_PRIVATE, _EDWARDS): (_Way("sign", "C_Sign", 0x1057), _Way("sign", "C_Sign", _VENDOR | 0x1057)),  # CKM_EDDSA
}
"""By class and key type, best first. All except ECDSA give the same output for the same input."""
_USES = ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive")


class _Prover:
    """Makes the keys of one session prove themselves in one run."""

    def __init__(self, module: Module, session: ModuleSession, args: Mapping[str, Any], sleep: Sleep) -> None:
        self._call = module.call
        self._session = session.handle
        self._reader = module.reader(session)
        self._sleep = sleep
        self._room = ctypes.create_string_buffer(_ROOM)
        try:
            self._nonce = bytes.fromhex(args["nonce"])
            only = args.get("only")
            per_second = args.get("per_second")
            self._only = None if only is None else {(name[0], name[1], name[2]) for name in only}
            self.pause = 1 / per_second if per_second else 0.0
        except (IndexError, KeyError, TypeError, ValueError) as error:
            raise Refused("CKR_ARGUMENTS_BAD", "nonce, only or per_second is invalid") from error
        if len(self._nonce) != 32 or not 0 <= self.pause <= 1:
            raise Refused("CKR_ARGUMENTS_BAD", f"a nonce of {len(self._nonce)} bytes, {self.pause} s between two keys")
        self._keyed = hmac.new(self._nonce, digestmod="sha256")

    def proved(self, handles: list[int]) -> list[dict[str, Any]]:
        """Return the objects as they are listed, with their proofs; those that are gone are left out."""
        keys = zip(handles, self._reader.each(handles))  # noqa: B905 - `strict` is newer than Python 3.9
        return [{**key, "proof": self._proof(handle, key)} for handle, key in keys if key]

    def _proof(self, handle: int, key: Mapping[str, Any]) -> dict[str, str]:
        """Return the key's proof, the public value that others are verified with, or why there is neither."""
        if key["class"] == _PUBLIC_KEY and key["key_type"] == _EC:
            return _proof_of("public", self._reader.values["ec_point"] or b"")
        if key["class"] == _CERTIFICATE:
            return _proof_of("certificate", self._reader.values["value"] or b"")
        if key["class"] not in (_PRIVATE, _SECRET):
            return _no_proof("it is not a usable key")
        if self._only is not None and _name(key) not in self._only:
            return _no_proof("it was not selected for this check")
        ways = _allowed_ways(key["class"], key["key_type"], key["attributes"])
        if not ways or _is(key, "always_authenticate"):
            return _no_proof(_why_not(key))
        if self.pause:
            self._sleep(self.pause)
        return self._first_working_proof(ways, handle, key)

    def _first_working_proof(self, ways: Sequence[_Way], handle: int, key: Mapping[str, Any]) -> dict[str, str]:
        """Return the proof by the first mechanism that the token supports."""
        why = ""
        for way in ways:
            try:
                output = self._output(way, handle, key)
            except Refused as refused:
                why = str(refused)
                if refused.ckr != "CKR_MECHANISM_INVALID":
                    break
            else:
                how = f"{way.attribute} {way.mechanism & ~_VENDOR:#x}"
                if way.mechanism == _ECDSA:
                    return _proof_of("signature", output, how)
                keyed = self._keyed.copy()
                keyed.update(output)
                return _proof_of("digest", keyed.digest(), how)
        return _no_proof(why)

    def _output(self, way: _Way, handle: int, key: Mapping[str, Any]) -> bytes:
        """Return the key's output for its challenge."""
        given = challenge(self._nonce, _name(key))
        if way.function == "C_WrapKey":
            return self._prove_by_wrapping(way.mechanism, handle, given)
        if way.function == "C_Decrypt" and key["key_type"] == _RSA:
            return self._prove_by_decrypting(way.mechanism, handle, given)
        if way.mechanism == _ECDSA:
            given = ecdsa_input(given, key["ec_params"])
        return self._use_key(way.function, _Field.of(way.mechanism), handle, given)

    def _use_key(self, function: str, mechanism: _Field, handle: int, data: bytes) -> bytes:
        """Return the output of C_Encrypt, C_Decrypt or C_Sign for one input."""
        output = self._room
        length = _WORD(_ROOM)
        self._call(f"{function}Init", self._session, ctypes.byref(mechanism), handle)
        self._call(function, self._session, data, len(data), output, ctypes.byref(length))
        return output.raw[: length.value]

    def _prove_by_decrypting(self, mechanism: int, handle: int, given: bytes) -> bytes:
        """Encrypt the challenge here with the public key, decrypt it with the private key, and return both."""
        parts = (self._reader.values[name] or b"" for name in ("modulus", "public_exponent"))
        modulus, exponent = (part.lstrip(b"\0") for part in parts)
        if not exponent or len(modulus) < _OAEP_BYTES:
            raise Refused("", "the key does not expose its modulus")
        block = int.from_bytes(_oaep(given, len(modulus)), "big")
        encrypted = pow(block, int.from_bytes(exponent, "big"), int.from_bytes(modulus, "big"))
        sha1 = bytes((_WORD * 5)(0x220, 1, 1, 0, 0))  # CKM_SHA_1, CKG_MGF1_SHA1, CKZ_DATA_SPECIFIED, no label
        data = encrypted.to_bytes(len(modulus), "big")
        return modulus + exponent + self._use_key("C_Decrypt", _Field.of(mechanism, sha1), handle, data)

    def _prove_by_wrapping(self, mechanism: int, handle: int, given: bytes) -> bytes:
        """Create a session key with this value and wrap it."""
        template = _session_key(given)
        output = self._room
        length = _WORD(_ROOM)
        made = _WORD()
        self._call("C_CreateObject", self._session, template, len(template), ctypes.byref(made))
        try:
            by = ctypes.byref(_Field.of(mechanism))
            self._call("C_WrapKey", self._session, by, handle, made.value, output, ctypes.byref(length))
        finally:
            self._call("C_DestroyObject", self._session, made.value)
        return output.raw[: length.value]


@cache
def _allowed_ways(object_class: int, key_type: int | None, attributes: int) -> Sequence[_Way]:
    return [way for way in _WAYS.get((object_class, key_type), ()) if attributes & BITS[way.attribute]]


def _name(key: Mapping[str, Any]) -> Name:
    return key["class"], key["id"], key["label"]


def _is(key: Mapping[str, Any], attribute: str) -> bool:
    """Return whether a listed key has this attribute set."""
    return bool(key["attributes"] & BITS[attribute])


def _proof_of(kind: str, value: bytes, how: str = "") -> dict[str, str]:
    return {"kind": kind, "value": value.hex(), "how": how, "reason": ""}


def _no_proof(reason: str) -> dict[str, str]:
    return {"kind": "none", "value": "", "how": "", "reason": reason}


def _why_not(key: Mapping[str, Any]) -> str:
    """Return why a key cannot prove itself."""
    if _is(key, "always_authenticate"):
        return "it asks for the PIN at every use"
    if (key["class"], key["key_type"]) not in _WAYS:
        return "keys of this type cannot be verified cryptographically"
    uses = [use for use in _USES if _is(key, use)]
    if uses:
        return f"it can only {' and '.join(uses)}"
    return "it has no permitted uses"


def _oaep(message: bytes, size: int) -> bytes:
    """Pad the message to `size` bytes (RFC 8017, 7.1.1, SHA-1, no label), with a seed derived from the message."""
    seed = _sha1(message)
    block = _sha1(b"") + bytes(size - len(message) - 42) + b"\1" + message
    masked = _apply_mask(block, seed)
    return b"\0" + _apply_mask(seed, masked) + masked


def _apply_mask(data: bytes, seed: bytes) -> bytes:
    """Apply the MGF1 mask."""
    mask = b"".join(_sha1(seed + number.to_bytes(4, "big")) for number in range(len(data) // 20 + 1))
    return bytes(left ^ right for left, right in zip(data, mask))  # noqa: B905 - `strict` is newer than Python 3.9


def _sha1(data: bytes) -> bytes:
    return hashlib.sha1(data, usedforsecurity=False).digest()


class _Field(ctypes.Structure):
    """CK_ATTRIBUTE and CK_MECHANISM, which have the same layout; keeps its value alive."""

    _fields_ = (("code", ctypes.c_ulong), ("value", ctypes.c_char_p), ("length", ctypes.c_ulong))

    @classmethod
    def of(cls, code: int, value: bytes = b"") -> _Field:
        """Create a field; without a value, its pointer is NULL."""
        return cls(code, value or None, len(value))


def _session_key(value: bytes) -> ctypes.Array[_Field]:
    """Return the template of an AES session key that may be wrapped."""
    attributes = {
        0x000: bytes(_WORD(_SECRET)),  # CKA_CLASS
        0x001: b"\0",  # CKA_TOKEN
        0x100: bytes(_WORD(_AES)),  # CKA_KEY_TYPE
        0x103: b"\1",  # CKA_SENSITIVE
        0x162: b"\1",  # CKA_EXTRACTABLE
        0x011: value,  # CKA_VALUE
    }
    return (_Field * len(attributes))(*(_Field.of(code, value) for code, value in attributes.items()))


_WORD = ctypes.c_ulong
_ROOM = 4096
"""Output buffer size in bytes, larger than any output here."""
_OAEP_BYTES = 32 + 42
"""The shortest modulus for which OAEP with SHA-1 can hold a challenge."""
