"""A stored key as cloudhsm-cli shows it: reference, attributes and check value (cloudhsm_cli-key-attributes).

All are computed from the object file, whose name is the same on every HSM; PKCS#11 does not show it. `cryptography` is
imported on first use.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from hsmctl.lab.hsm.key_quorum import CKA_QUORUM, KeyQuorum
from hsmctl.lab.hsm.key_value import (
    curve_name,
    decrypted,
    public_check_value,
    public_part,
    raw_point,
    secret_check_value,
)
from hsmctl.lab.hsm.object_file import (
    CKA_CLASS,
    CKA_EXTRACTABLE,
    CKA_ID,
    CKA_KEY_TYPE,
    CKA_LABEL,
    CKA_PRIVATE,
    CKA_PUBLIC_EXPONENT,
    CKA_VALUE,
    CKK_EC,
    CKK_RSA,
    CKO_PRIVATE_KEY,
    CKO_PUBLIC_KEY,
    CKO_SECRET_KEY,
    StoredObject,
)

Attributes = Mapping[str, str | int | bool]

CLASSES = {CKO_PUBLIC_KEY: "public-key", CKO_PRIVATE_KEY: "private-key", CKO_SECRET_KEY: "secret-key"}
TYPES = {CKK_RSA: "rsa", CKK_EC: "ec", 0x10: "generic-secret", 0x15: "des3", 0x1F: "aes"}
NUMBERS = {name: number for number, name in TYPES.items()}
FLAGS: Mapping[str, int] = {
    "encrypt": 0x104,
    "decrypt": 0x105,
    "token": 0x001,
    "always-sensitive": 0x165,
    "derive": 0x10C,
    "destroyable": 0x172,
    "extractable": CKA_EXTRACTABLE,
    "local": 0x163,
    "modifiable": 0x170,
    "never-extractable": 0x164,
    "private": CKA_PRIVATE,
    "sensitive": 0x103,
    "sign": 0x108,
    "trusted": 0x086,
    "unwrap": 0x107,
    "verify": 0x10A,
    "wrap": 0x106,
    "wrap-with-trusted": 0x210,
}
"""The boolean attributes, by their names in cloudhsm-cli."""
_CURVES = {
    "SECP224R1": "secp224r1",
    "SECP256R1": "secp256r1",
    "SECP384R1": "secp384r1",
    "SECP521R1": "secp521r1",
    "SECP256K1": "secp256k1",
}


def reference(name: str) -> str:
    """The key-reference for an object file; the same on all HSMs of a cluster and its clones."""
    return f"0x{hashlib.sha256(name.encode()).hexdigest()[:12]:0>16}"


def quorum(stored: StoredObject, token_key: bytes) -> KeyQuorum:
    """The quorum values of a key."""
    return KeyQuorum.of(decrypted(stored, CKA_QUORUM, token_key))


def is_key(stored: StoredObject) -> bool:
    """Whether an object is a key, which cloudhsm-cli lists."""
    return stored.number(CKA_CLASS) in CLASSES


def label(stored: StoredObject, token_key: bytes) -> str:
    """The label of a key as text."""
    return decrypted(stored, CKA_LABEL, token_key).decode("utf-8", "backslashreplace")


def attributes(stored: StoredObject, token_key: bytes) -> Attributes:
    """All attributes of a key that cloudhsm-cli shows."""
    kind = TYPES.get(stored.number(CKA_KEY_TYPE) or 0, "other")
    paired = stored.number(CKA_CLASS) != CKO_SECRET_KEY
    known = not paired or kind == "rsa" or (kind == "ec" and bool(curve_name(stored, token_key)))
    if known:
        if paired:
            part = public_part(stored, token_key)
        else:
            part = decrypted(stored, CKA_VALUE, token_key)
    else:
        part = b""
    if known:
        if paired:
            check = public_check_value(part)
        else:
            check = secret_check_value(kind, part)
    else:
        check = b""
    return {
        "key-type": kind,
        "label": label(stored, token_key),
        "id": f"0x{decrypted(stored, CKA_ID, token_key).hex()}",
        **({"check-value": f"0x{check.hex()}"} if check else {}),
        "class": CLASSES[stored.number(CKA_CLASS) or 0],
        **{name: bool(stored.boolean(number)) for name, number in FLAGS.items()},
        # SoftHSM stores no CKA_EXTRACTABLE for public keys; cloudhsm-cli shows them as extractable.
        **({"extractable": True} if stored.number(CKA_CLASS) == CKO_PUBLIC_KEY else {}),
        **_of_its_kind(stored, kind if known else "", part, token_key),
    }


def _of_its_kind(stored: StoredObject, kind: str, part: bytes, token_key: bytes) -> dict[str, str | int]:
    """The attributes that depend on the type; `part` is the public part of a pair or the value of a secret key."""
    public = stored.number(CKA_CLASS) == CKO_PUBLIC_KEY
    if kind == "rsa":
        # The length of the HSM's internal encoding; AWS's example has 512 and 1217 to 1219 for RSA-2048.
        return {
            "key-length-bytes": 2 * len(part) if public else 4 * len(part) + 193,
            "public-exponent": f"0x{decrypted(stored, CKA_PUBLIC_EXPONENT, token_key).hex()}",
            "modulus": f"0x{part.hex()}",
            "modulus-size-bits": 8 * len(part),
        }
    if kind == "ec":
        point = raw_point(part)
        return {
            "key-length-bytes": len(point) if public else len(point) + 65,
            "ec-point": f"0x{point.hex()}",
            "curve": _CURVES[curve_name(stored, token_key)],
        }
    return {"key-length-bytes": len(part)}
