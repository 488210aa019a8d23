"""The token agent's listing `prove`, which shows whether keys on different HSMs have the same secret value.

Each key processes a challenge, and hsmctl compares the results, the proofs, across HSMs. The challenge is a hash of the
run's nonce and the key's own name, or is computed from that hash, so a key never signs, decrypts or wraps data from the
caller. The mechanism depends on the key's type.

A key is listed with its `proof`: {kind, value, how, reason}. The kind `digest` is the HMAC-SHA256, under the nonce, of
a deterministic mechanism's output. `signature` is an ECDSA signature to verify. `public` is an EC point and
`certificate` a whole certificate, both to verify with. `none` gives in `reason` why there is no proof. `how` names the
mechanism; digests can be compared only if it is the same.

Python 3.9 and the standard library only: this file is sent to client hosts.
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
from hsmctl.agent.curves import NAMES_BY_PARAMS, curve_named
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
    """Yield the token's objects in batches, as `inventory` lists them, each with its proof.

    Args:
        args: Has `nonce`, 32 bytes in hex, and three optional limits. `only` has the names of the keys that may be
            used. `among` has the names of the objects to read. `per_second` is the most keys to use in a second, at
            least one.
    """
    prover = _Prover(module, session, args, sleep)
    handles = module.find(session) if args.get("among") is None else _find_named(module, session, args["among"])
    size = 1 if prover.pause else BATCH
    for start in range(0, len(handles), size):
        yield prover.list_with_proofs(handles[start : start + size])


LISTINGS: Mapping[str, Listing] = {"prove": prove}
"""The listing of this module, by its request name."""


def _find_named(module: Module, session: ModuleSession, names: Sequence[Name]) -> list[int]:
    """Return the handles of the token objects with these names.

    An empty id or label is left out of the search, because a library may refuse it.
    """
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
    """Return the 32 bytes that the key with this name processes in the run with this nonce."""
    object_class = name[0]
    key_id = bytes.fromhex(name[1])
    label = bytes.fromhex(name[2])
    identity = object_class.to_bytes(4, "big") + len(key_id).to_bytes(4, "big") + key_id + label
    return hashlib.sha256(b"hsmctl proof v1" + nonce + identity).digest()


def ecdsa_input(digest: bytes, ec_params: str | None) -> bytes:
    """Return the digest to sign; for P-384 and P-521 it is hashed again, as FIPS mode refuses 32 bytes there."""
    hash_name = curve_named(NAMES_BY_PARAMS.get(ec_params or "")).hash
    if hash_name != "sha256":
        return hashlib.new(hash_name, digest).digest()
    return digest


class _ProofMethod(NamedTuple):
    """One way to compute a key's proof: a PKCS#11 function with a mechanism."""

    attribute: str
    """The usage attribute, such as "sign", that the key must have."""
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
_PROOF_METHODS: Mapping[tuple[int, int | None], Sequence[_ProofMethod]] = {
    (_SECRET, _AES): (
        _ProofMethod("encrypt", "C_Encrypt", _AES_ECB),
        _ProofMethod("sign", "C_Sign", 0x108A),  # CKM_AES_CMAC
        _ProofMethod("decrypt", "C_Decrypt", _AES_ECB),
        _ProofMethod("wrap", "C_WrapKey", 0x2109),  # CKM_AES_KEY_WRAP
        _ProofMethod("wrap", "C_WrapKey", _VENDOR | 0x2109),
    ),
    (_SECRET, _DES3): (
        _ProofMethod("encrypt", "C_Encrypt", 0x132),
        _ProofMethod("decrypt", "C_Decrypt", 0x132),
    ),  # CKM_DES3_ECB
    **{(_SECRET, key_type): (_ProofMethod("sign", "C_Sign", mechanism),) for key_type, mechanism in _HMACS.items()},
    (_PRIVATE, _RSA): (
        _ProofMethod("sign", "C_Sign", 0x040),  # CKM_SHA256_RSA_PKCS
        _ProofMethod("decrypt", "C_Decrypt", 0x009),  # CKM_RSA_PKCS_OAEP
    ),
    (_PRIVATE, _EC): (_ProofMethod("sign", "C_Sign", _ECDSA),),
    (_PRIVATE, _EDWARDS): (
        _ProofMethod("sign", "C_Sign", 0x1057),
        _ProofMethod("sign", "C_Sign", _VENDOR | 0x1057),
    ),  # CKM_EDDSA
}
"""The methods by class and key type, best first. All except ECDSA give the same output for the same input."""
_USES = ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive")


class _Prover:
    """Computes the proofs of one run in one session. `pause` is the seconds to wait before each use of a key."""

    def __init__(self, module: Module, session: ModuleSession, args: Mapping[str, Any], sleep: Sleep) -> None:
        self._call = module.call
        self._session = session.handle
        self._reader = module.reader(session)
        self._sleep = sleep
        self._output_buffer = ctypes.create_string_buffer(_OUTPUT_BYTES)
        try:
            self._nonce = bytes.fromhex(args["nonce"])
            only = args.get("only")
            per_second = args.get("per_second")
            self._allowed_names = None if only is None else {(name[0], name[1], name[2]) for name in only}
            self.pause = 1 / per_second if per_second else 0.0
        except (IndexError, KeyError, TypeError, ValueError) as error:
            raise Refused("CKR_ARGUMENTS_BAD", "nonce, only or per_second is invalid") from error
        if len(self._nonce) != 32 or not 0 <= self.pause <= 1:
            raise Refused("CKR_ARGUMENTS_BAD", f"a nonce of {len(self._nonce)} bytes, {self.pause} s between two keys")
        self._nonce_hmac = hmac.new(self._nonce, digestmod="sha256")

    def list_with_proofs(self, handles: list[int]) -> list[dict[str, Any]]:
        """Return the objects as they are listed, with their proofs; those that are gone are left out."""
        keys = zip(handles, self._reader.each(handles))
        return [{**key, "proof": self._proof(handle, key)} for handle, key in keys if key]

    def _proof(self, handle: int, key: Mapping[str, Any]) -> dict[str, str]:
        """Return the key's proof, the public value that others are verified with, or why there is neither.

        Args:
            key: The object as it is listed. `class` and `key_type` are PKCS#11 numbers, and `attributes` is a bit field
                of the boolean attributes that are true. Its raw values are in `self._reader.values`.
        """
        if key["class"] == _PUBLIC_KEY and key["key_type"] == _EC:
            return _proof_of("public", self._reader.values["ec_point"] or b"")
        if key["class"] == _CERTIFICATE:
            return _proof_of("certificate", self._reader.values["value"] or b"")
        if key["class"] not in (_PRIVATE, _SECRET):
            return _no_proof("it is not a usable key")
        if self._allowed_names is not None and _name(key) not in self._allowed_names:
            return _no_proof("it was not selected for this check")
        methods = _allowed_methods(key["class"], key["key_type"], key["attributes"])
        if not methods or _has_attribute(key, "always_authenticate"):
            return _no_proof(_reason_for_no_proof(key))
        if self.pause:
            self._sleep(self.pause)
        return self._first_working_proof(methods, handle, key)

    def _first_working_proof(
        self, methods: Sequence[_ProofMethod], handle: int, key: Mapping[str, Any]
    ) -> dict[str, str]:
        """Return the proof by the first mechanism that the token supports."""
        reason = ""
        for method in methods:
            try:
                output = self._process_challenge(method, handle, key)
            except Refused as refused:
                reason = str(refused)
                if refused.ckr != "CKR_MECHANISM_INVALID":
                    break
            else:
                method_name = f"{method.attribute} {method.mechanism & ~_VENDOR:#x}"
                if method.mechanism == _ECDSA:
                    return _proof_of("signature", output, method_name)
                output_hmac = self._nonce_hmac.copy()
                output_hmac.update(output)
                return _proof_of("digest", output_hmac.digest(), method_name)
        return _no_proof(reason)

    def _process_challenge(self, method: _ProofMethod, handle: int, key: Mapping[str, Any]) -> bytes:
        """Return the key's output for its challenge."""
        key_challenge = challenge(self._nonce, _name(key))
        if method.function == "C_WrapKey":
            return self._prove_by_wrapping(method.mechanism, handle, key_challenge)
        if method.function == "C_Decrypt" and key["key_type"] == _RSA:
            return self._prove_by_decrypting(method.mechanism, handle, key_challenge)
        if method.mechanism == _ECDSA:
            key_challenge = ecdsa_input(key_challenge, key["ec_params"])
        return self._use_key(method.function, _Field.of(method.mechanism), handle, key_challenge)

    def _use_key(self, function: str, mechanism: _Field, handle: int, data: bytes) -> bytes:
        """Return the output of C_Encrypt, C_Decrypt or C_Sign for one input."""
        output = self._output_buffer
        length = _WORD(_OUTPUT_BYTES)
        self._call(f"{function}Init", self._session, ctypes.byref(mechanism), handle)
        self._call(function, self._session, data, len(data), output, ctypes.byref(length))
        return output.raw[: length.value]

    def _prove_by_decrypting(self, mechanism: int, handle: int, key_challenge: bytes) -> bytes:
        """Encrypt the challenge in Python with the key's public values, and have the token decrypt it.

        Return the modulus, the exponent and the decrypted bytes.
        """
        parts = (self._reader.values[name] or b"" for name in ("modulus", "public_exponent"))
        modulus, exponent = (part.lstrip(b"\0") for part in parts)
        if not exponent or len(modulus) < _OAEP_BYTES:
            raise Refused("", "the key does not expose its modulus")
        block = int.from_bytes(_oaep_pad(key_challenge, len(modulus)), "big")
        encrypted = pow(block, int.from_bytes(exponent, "big"), int.from_bytes(modulus, "big"))
        oaep_parameters = bytes(
            (_WORD * 5)(0x220, 1, 1, 0, 0)
        )  # CKM_SHA_1, CKG_MGF1_SHA1, CKZ_DATA_SPECIFIED, no label
        data = encrypted.to_bytes(len(modulus), "big")
        return modulus + exponent + self._use_key("C_Decrypt", _Field.of(mechanism, oaep_parameters), handle, data)

    def _prove_by_wrapping(self, mechanism: int, handle: int, key_challenge: bytes) -> bytes:
        """Create a session key whose value is the challenge, and return it wrapped by the key."""
        template = _session_key(key_challenge)
        output = self._output_buffer
        length = _WORD(_OUTPUT_BYTES)
        session_key = _WORD()
        self._call("C_CreateObject", self._session, template, len(template), ctypes.byref(session_key))
        try:
            mechanism_pointer = ctypes.byref(_Field.of(mechanism))
            self._call(
                "C_WrapKey", self._session, mechanism_pointer, handle, session_key.value, output, ctypes.byref(length)
            )
        finally:
            self._call("C_DestroyObject", self._session, session_key.value)
        return output.raw[: length.value]


@cache
def _allowed_methods(object_class: int, key_type: int | None, attributes: int) -> Sequence[_ProofMethod]:
    """Return the methods that a key's usage attributes, a sum of `BITS`, permit."""
    return [
        method for method in _PROOF_METHODS.get((object_class, key_type), ()) if attributes & BITS[method.attribute]
    ]


def _name(key: Mapping[str, Any]) -> Name:
    return key["class"], key["id"], key["label"]


def _has_attribute(key: Mapping[str, Any], attribute: str) -> bool:
    """Return whether a listed key has this attribute set."""
    return bool(key["attributes"] & BITS[attribute])


def _proof_of(kind: str, value: bytes, how: str = "") -> dict[str, str]:
    return {"kind": kind, "value": value.hex(), "how": how, "reason": ""}


def _no_proof(reason: str) -> dict[str, str]:
    return {"kind": "none", "value": "", "how": "", "reason": reason}


def _reason_for_no_proof(key: Mapping[str, Any]) -> str:
    """Return why no proof can be computed for a key."""
    if _has_attribute(key, "always_authenticate"):
        return "it asks for the PIN at every use"
    if (key["class"], key["key_type"]) not in _PROOF_METHODS:
        return "keys of this type cannot be verified cryptographically"
    uses = [use for use in _USES if _has_attribute(key, use)]
    if uses:
        return f"it can only {' and '.join(uses)}"
    return "it has no permitted uses"


def _oaep_pad(message: bytes, size: int) -> bytes:
    """Pad the message to `size` bytes (RFC 8017, 7.1.1, SHA-1, no label), with a seed derived from the message."""
    seed = _sha1(message)
    # OAEP adds 42 bytes: two SHA-1 digests and two single bytes.
    block = _sha1(b"") + bytes(size - len(message) - 42) + b"\1" + message
    masked = _apply_mask(block, seed)
    return b"\0" + _apply_mask(seed, masked) + masked


def _apply_mask(data: bytes, seed: bytes) -> bytes:
    """Apply the MGF1 mask."""
    mask = b"".join(_sha1(seed + number.to_bytes(4, "big")) for number in range(len(data) // 20 + 1))
    return bytes(left ^ right for left, right in zip(data, mask))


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
_OUTPUT_BYTES = 4096
"""Output buffer size in bytes, larger than any output here."""
_OAEP_BYTES = 32 + 42
"""The shortest modulus for which OAEP with SHA-1 can hold a challenge."""
