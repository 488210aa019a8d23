"""Converts a mechanism in a request to the token agent into the form that a PKCS#11 library takes.

A request gives a mechanism as JSON: a CKM_* name without its prefix, and its parameters by name, with bytes in hex. The
agent's operations call `prepare_mechanism`, and pass the `Prepared` result to python-pkcs11 or directly to the library.

Parameters are built as raw C structures (PKCS#11 3.1, section 6), because a token may write into them. CloudHSM writes
the IV that it generates into CK_GCM_PARAMS, where python-pkcs11's own structure would point into an immutable object.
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
"""The names of the mechanisms in `VENDOR` and `_STANDARD`, by number."""
_HASHES: Mapping[str, tuple[int, int]] = {
    "sha1": (0x220, 1),
    "sha224": (0x255, 5),
    "sha256": (0x250, 2),
    "sha384": (0x260, 3),
    "sha512": (0x270, 4),
}
"""By the name of a hash, its CKM_SHA* and its CKG_MGF1_SHA*."""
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
    """The buffers that the parameter points to, which must stay alive."""

    @property
    def arguments(self) -> dict[str, Any]:
        """The arguments that python-pkcs11's methods expect."""
        return {"mechanism": self.mechanism, "mechanism_param": self.parameter}

    def packed(self) -> ctypes.Array[ctypes.c_ulong]:
        """Return the mechanism as a CK_MECHANISM, which is valid as long as this object exists."""
        parameter = self.parameter or b""
        buffer = ctypes.create_string_buffer(parameter, len(parameter) or 1)
        self.kept.append(buffer)
        return (_WORD * 3)(int(self.mechanism), ctypes.addressof(buffer) if parameter else 0, len(parameter))

    @property
    def reply_fields(self) -> dict[str, str]:
        """The field `iv` for the reply after AES-GCM: the caller's IV, or the one that the token generated."""
        if self.written is None:
            return {}
        return {"iv": self.written.raw.hex()}


def prepare_mechanism(raw: Mapping[str, Any]) -> Prepared:
    """Convert a request's mechanism: `{"name": "AES_GCM", "iv": ..., "aad": ..., "tag_bits": ...}`.

    PSS takes `hash`, `mgf` and `salt`, a length in bytes. OAEP takes `hash`, `mgf` and `label`, and RSA-AES also
    `aes_bits`. CBC and CTR take `iv`. ECDH takes `public`, the other party's point. HKDF takes `hash`, `hkdf_salt`
    and `info`.

    Raises Refused if the mechanism is unknown, or a parameter is missing or invalid.
    """
    name = str(raw.get("name"))
    try:
        return _build_mechanism(name, raw)
    except (KeyError, TypeError, ValueError) as error:
        raise Refused("CKR_MECHANISM_PARAM_INVALID", f"invalid parameters for {name}: {error!r}") from error


def _build_mechanism(name: str, raw: Mapping[str, Any]) -> Prepared:
    prepared = Prepared(mechanism_named(name), None)
    if name.endswith("PSS"):
        digest, mask = _hash_and_mask(raw)
        prepared.parameter = bytes((_WORD * 3)(digest, mask, int(raw["salt"])))
    elif name == "RSA_PKCS_OAEP":
        prepared.parameter = _oaep_parameters(prepared, raw)
    elif name == "RSA_AES_KEY_WRAP":
        inner = ctypes.create_string_buffer(_oaep_parameters(prepared, raw))
        prepared.kept.append(inner)
        prepared.parameter = bytes((_WORD * 2)(int(raw["aes_bits"]), ctypes.addressof(inner)))
    elif name.endswith("AES_GCM"):
        prepared.parameter = _gcm_parameters(prepared, raw)
    elif name == "AES_CTR":
        # CK_AES_CTR_PARAMS: the bits of the counter, then the first counter block.
        prepared.parameter = bytes(_WORD(128)) + _bytes_of_length(raw["iv"], 16)
    elif name.startswith("AES_CBC"):
        prepared.parameter = _bytes_of_length(raw["iv"], 16)
    elif name.startswith("DES3_CBC"):
        prepared.parameter = _bytes_of_length(raw["iv"], 8)
    elif name.startswith("ECDH1"):
        point = bytes.fromhex(raw["public"])
        # CK_ECDH1_DERIVE_PARAMS: no KDF, no shared data, then the point's length and address.
        prepared.parameter = bytes((_WORD * 5)(_CKD_NULL, 0, 0, len(point), _copy_to_buffer(prepared, point)))
    elif name == "HKDF_DERIVE":
        prepared.parameter = _hkdf_parameters(prepared, raw)
    return prepared


def mechanism_named(name: str) -> Mechanism:
    """Return python-pkcs11's enum member for a name; it accepts only members, so a missing one is created.

    Raises Refused if the mechanism is unknown.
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
    """Return whether the session's token lists a mechanism."""
    return int(mechanism_named(name)) in set(map(int, session.token.slot.get_mechanisms()))


def prepare_for_token(session: Session, raw: Mapping[str, Any]) -> Prepared:
    """Prepare a mechanism, using CloudHSM's number for EdDSA or ML-DSA if the token lists only that."""
    name = raw.get("name")
    if name in ("EDDSA", "ML_DSA") and not offers(session, name) and offers(session, f"CLOUDHSM_{name}"):
        return prepare_mechanism({**raw, "name": f"CLOUDHSM_{name}"})
    return prepare_mechanism(raw)


def _hash_and_mask(raw: Mapping[str, Any]) -> tuple[int, int]:
    """Return the CKM_* of a request's hash, and the CKG_* of its MGF1, which defaults to the same hash."""
    return _HASHES[raw["hash"]][0], _HASHES[raw.get("mgf") or raw["hash"]][1]


def _oaep_parameters(prepared: Prepared, raw: Mapping[str, Any]) -> bytes:
    """Return a CK_RSA_PKCS_OAEP_PARAMS: hash, mask, CKZ_DATA_SPECIFIED (1), and the label with its length."""
    digest, mask = _hash_and_mask(raw)
    label = bytes.fromhex(raw.get("label", ""))
    return bytes((_WORD * 5)(digest, mask, 1, _copy_to_buffer(prepared, label), len(label)))


def _gcm_parameters(prepared: Prepared, raw: Mapping[str, Any]) -> bytes:
    """Return a CK_GCM_PARAMS. Without an IV it points to zeros, which CloudHSM overwrites with its own IV.

    CLOUDHSM_AES_GCM puts its IV in front of the ciphertext, and takes no IV here.
    """
    if raw["name"] == "CLOUDHSM_AES_GCM":
        aad = bytes.fromhex(raw.get("aad", ""))
        return bytes((_WORD * 6)(0, 0, 0, _copy_to_buffer(prepared, aad), len(aad), int(raw["tag_bits"])))
    iv = bytes.fromhex(raw.get("iv") or "") or bytes(_GCM_IV_BYTES)
    aad = bytes.fromhex(raw.get("aad", ""))
    prepared.written = ctypes.create_string_buffer(iv, len(iv))
    prepared.kept.append(prepared.written)
    address = ctypes.addressof(prepared.written)
    return bytes(
        (_WORD * 6)(address, len(iv), len(iv) * 8, _copy_to_buffer(prepared, aad), len(aad), int(raw["tag_bits"]))
    )


def _hkdf_parameters(prepared: Prepared, raw: Mapping[str, Any]) -> bytes:
    """Return a CK_HKDF_PARAMS for both extract and expand.

    The structure's two booleans share one word. No key is used as the salt.
    """
    salt, info = (bytes.fromhex(raw.get(name, "")) for name in ("hkdf_salt", "info"))
    salt_type = _SALT_DATA if salt else _SALT_NULL
    numbers = (
        _HASHES[raw["hash"]][0],
        salt_type,
        _copy_to_buffer(prepared, salt),
        len(salt),
        0,
        _copy_to_buffer(prepared, info),
        len(info),
    )
    return b"\1\1".ljust(ctypes.sizeof(_WORD), b"\0") + bytes((_WORD * len(numbers))(*numbers))


def _copy_to_buffer(prepared: Prepared, data: bytes) -> int:
    """Copy data to a buffer that lives as long as the mechanism, and return its address; 0 for no data."""
    if not data:
        return 0
    buffer = ctypes.create_string_buffer(data, len(data))
    prepared.kept.append(buffer)
    return ctypes.addressof(buffer)


def _bytes_of_length(text: str, size: int) -> bytes:
    """Decode hex, and raise ValueError unless the result has this many bytes."""
    data = bytes.fromhex(text)
    if len(data) != size:
        raise ValueError(f"{len(data)} bytes instead of {size}")
    return data
