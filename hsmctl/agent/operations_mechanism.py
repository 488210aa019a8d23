"""Mechanisms by name: a CKM_* name without its prefix, and its parameters by name.

Parameters are raw structures (PKCS#11 3.1, section 6), because a token may write into them: CloudHSM writes the IV that
it generates into CK_GCM_PARAMS, and python-pkcs11's own structure would point into an immutable object.
"""

from __future__ import annotations

import ctypes
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from hsmctl.agent.ckr import Refused

if TYPE_CHECKING:
    from pkcs11 import Mechanism, Session

_WORD = ctypes.c_ulong
VENDOR: Mapping[str, int] = {
    "CLOUDHSM_SP800_108_COUNTER_KDF": 0x80000001,
    "CLOUDHSM_ML_DSA_KEY_PAIR_GEN": 0x8000001C,
    "CLOUDHSM_ML_DSA": 0x8000001D,  # UNCONFIRMED: the standard's number with the vendor bit, like its neighbours
    "CLOUDHSM_EDDSA": 0x80001057,
    "CLOUDHSM_AES_GCM": 0x80001087,
    "CLOUDHSM_AES_KEY_WRAP_NO_PAD": 0x80002109,
    "CLOUDHSM_AES_KEY_WRAP_PKCS5_PAD": 0x8000210A,
    "CLOUDHSM_AES_KEY_WRAP_ZERO_PAD": 0x8000216F,
}
"""CloudHSM's own mechanisms (cloudhsm_pkcs11_vendor_defs.h). UNCONFIRMED: not tested with the real library."""
_STANDARD: Mapping[str, int] = {
    "ML_DSA_KEY_PAIR_GEN": 0x1C,
    "ML_DSA": 0x1D,
    "RSA_AES_KEY_WRAP": 0x1054,
    "EC_MONTGOMERY_KEY_PAIR_GEN": 0x1056,
    "HKDF_DERIVE": 0x402A,
}
"""Mechanisms of PKCS#11 3.2 that not every python-pkcs11 names."""
NAMES = {number: name for name, number in (*_STANDARD.items(), *VENDOR.items())}
"""The names of all those, by number."""
_HASHES: Mapping[str, tuple[int, int]] = {
    "sha1": (0x220, 1),
    "sha224": (0x255, 5),
    "sha256": (0x250, 2),
    "sha384": (0x260, 3),
    "sha512": (0x270, 4),
}
"""CKM_SHA* and CKG_MGF1_SHA*."""
_CKD_NULL = 1
_SALT_NULL = 1
_SALT_DATA = 2
"""CKF_HKDF_SALT_*."""
_GCM_IV_BYTES = 12


@dataclass(eq=False)
class Prepared:
    """A mechanism with its parameters, for a single use."""

    mechanism: Mechanism
    parameter: bytes | None
    written: ctypes.Array[ctypes.c_char] | None = None
    """The buffer into which the token may write an IV."""
    kept: list[object] = field(default_factory=list)
    """Objects that the parameter points to."""

    @property
    def arguments(self) -> dict[str, Any]:
        """The arguments that python-pkcs11's methods expect."""
        return {"mechanism": self.mechanism, "mechanism_param": self.parameter}

    def packed(self) -> ctypes.Array[ctypes.c_ulong]:
        """The mechanism as a CK_MECHANISM, valid as long as this object exists."""
        parameter = self.parameter or b""
        buffer = ctypes.create_string_buffer(parameter, len(parameter) or 1)
        self.kept.append(buffer)
        return (_WORD * 3)(int(self.mechanism), ctypes.addressof(buffer) if parameter else 0, len(parameter))

    @property
    def reply_fields(self) -> dict[str, str]:
        """The IV after the call: the caller's, or the one that the token generated."""
        if self.written is None:
            return {}
        return {"iv": self.written.raw.hex()}


def prepare_mechanism(raw: Mapping[str, Any]) -> Prepared:
    """Convert a request's mechanism: `{"name": "AES_GCM", "iv": ..., "aad": ..., "tag_bits": ...}`.

    Raises:
        Refused: The mechanism is unknown, or a parameter is missing or invalid.
    """
    name = str(raw.get("name"))
    try:
        return _prepared(name, raw)
    except (KeyError, TypeError, ValueError) as error:
        raise Refused("CKR_MECHANISM_PARAM_INVALID", f"invalid parameters for {name}: {error!r}") from error


def _prepared(name: str, raw: Mapping[str, Any]) -> Prepared:
    ready = Prepared(mechanism_named(name), None)
    if name.endswith("PSS"):
        digest, mask = _hash_and_mask(raw)
        ready.parameter = bytes((_WORD * 3)(digest, mask, int(raw["salt"])))
    elif name == "RSA_PKCS_OAEP":
        ready.parameter = _oaep(ready, raw)
    elif name == "RSA_AES_KEY_WRAP":
        inner = ctypes.create_string_buffer(_oaep(ready, raw))
        ready.kept.append(inner)
        ready.parameter = bytes((_WORD * 2)(int(raw["aes_bits"]), ctypes.addressof(inner)))
    elif name.endswith("AES_GCM"):
        ready.parameter = _gcm(ready, raw)
    elif name == "AES_CTR":
        ready.parameter = bytes(_WORD(128)) + _exactly(raw["iv"], 16)
    elif name.startswith("AES_CBC"):
        ready.parameter = _exactly(raw["iv"], 16)
    elif name.startswith("DES3_CBC"):
        ready.parameter = _exactly(raw["iv"], 8)
    elif name.startswith("ECDH1"):
        point = bytes.fromhex(raw["public"])
        ready.parameter = bytes((_WORD * 5)(_CKD_NULL, 0, 0, len(point), _copied(ready, point)))
    elif name == "HKDF_DERIVE":
        ready.parameter = _hkdf(ready, raw)
    return ready


def mechanism_named(name: str) -> Mechanism:
    """python-pkcs11's enum member for a name. It accepts only members, so missing ones are created.

    Raises:
        Refused: The mechanism is unknown.
    """
    from pkcs11 import Mechanism

    if name in Mechanism.__members__:
        return Mechanism[name]
    number = _STANDARD.get(name) or VENDOR.get(name)
    if number is None:
        raise Refused("CKR_MECHANISM_INVALID", f"unknown mechanism {name}")
    member = int.__new__(Mechanism, number)
    member._name_ = name
    member._value_ = number
    return member


def offers(session: Session, name: str) -> bool:
    """Whether the session's token lists a mechanism."""
    return int(mechanism_named(name)) in set(map(int, session.token.slot.get_mechanisms()))


def prepare_for_token(session: Session, raw: Mapping[str, Any]) -> Prepared:
    """As `prepare_mechanism`; EdDSA and ML-DSA get CloudHSM's number if the token lists only that."""
    name = raw.get("name")
    if name in ("EDDSA", "ML_DSA") and not offers(session, name) and offers(session, f"CLOUDHSM_{name}"):
        return prepare_mechanism({**raw, "name": f"CLOUDHSM_{name}"})
    return prepare_mechanism(raw)


def _hash_and_mask(raw: Mapping[str, Any]) -> tuple[int, int]:
    return _HASHES[raw["hash"]][0], _HASHES[raw.get("mgf") or raw["hash"]][1]


def _oaep(ready: Prepared, raw: Mapping[str, Any]) -> bytes:
    """CK_RSA_PKCS_OAEP_PARAMS."""
    digest, mask = _hash_and_mask(raw)
    label = bytes.fromhex(raw.get("label", ""))
    return bytes((_WORD * 5)(digest, mask, 1, _copied(ready, label), len(label)))


def _gcm(ready: Prepared, raw: Mapping[str, Any]) -> bytes:
    """CK_GCM_PARAMS. Without an IV the field holds zeros, into which CloudHSM writes the IV that it generates.

    CLOUDHSM_AES_GCM puts its IV in front of the ciphertext and has no IV field.
    """
    if raw["name"] == "CLOUDHSM_AES_GCM":
        aad = bytes.fromhex(raw.get("aad", ""))
        return bytes((_WORD * 6)(0, 0, 0, _copied(ready, aad), len(aad), int(raw["tag_bits"])))
    iv = bytes.fromhex(raw.get("iv") or "") or bytes(_GCM_IV_BYTES)
    aad = bytes.fromhex(raw.get("aad", ""))
    ready.written = ctypes.create_string_buffer(iv, len(iv))
    ready.kept.append(ready.written)
    address = ctypes.addressof(ready.written)
    return bytes((_WORD * 6)(address, len(iv), len(iv) * 8, _copied(ready, aad), len(aad), int(raw["tag_bits"])))


def _hkdf(ready: Prepared, raw: Mapping[str, Any]) -> bytes:
    """CK_HKDF_PARAMS for both steps, extract and expand. The two booleans fill one word; no key is used as the salt."""
    salt, info = (bytes.fromhex(raw.get(name, "")) for name in ("seasoning", "info"))
    kind = _SALT_DATA if salt else _SALT_NULL
    numbers = (_HASHES[raw["hash"]][0], kind, _copied(ready, salt), len(salt), 0, _copied(ready, info), len(info))
    return b"\1\1".ljust(ctypes.sizeof(_WORD), b"\0") + bytes((_WORD * len(numbers))(*numbers))


def _copied(ready: Prepared, data: bytes) -> int:
    """Copy data and return its address, valid as long as the mechanism; 0 for no data."""
    if not data:
        return 0
    buffer = ctypes.create_string_buffer(data, len(data))
    ready.kept.append(buffer)
    return ctypes.addressof(buffer)


def _exactly(text: str, size: int) -> bytes:
    data = bytes.fromhex(text)
    if len(data) != size:
        raise ValueError(f"{len(data)} bytes instead of {size}")
    return data
