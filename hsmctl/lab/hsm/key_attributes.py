"""Computes what cloudhsm-cli shows of a key: its reference, attributes and check value.

The source is the key's SoftHSM object file (`StoredObject`), whose encrypted values `token_key` decrypts. The reference
is derived from the name of that file, which is the same on every HSM and is not visible through PKCS#11. The format
follows the user guide (cloudhsm_cli-key-attributes). `cryptography` is imported on first use.
"""

import hashlib
from collections.abc import Mapping

from hsmctl.lab.hsm.key_quorum import CKA_QUORUM, KeyQuorum
from hsmctl.lab.hsm.key_value import (
    curve_name,
    decrypt_attribute,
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

type Attributes = Mapping[str, str | int | bool]

CLASSES = {CKO_PUBLIC_KEY: "public-key", CKO_PRIVATE_KEY: "private-key", CKO_SECRET_KEY: "secret-key"}
TYPES = {CKK_RSA: "rsa", CKK_EC: "ec", 0x10: "generic-secret", 0x15: "des3", 0x1F: "aes"}
NUMBERS = {name: number for number, name in TYPES.items()}
"""The CKK_* number of each key type, by its name in cloudhsm-cli."""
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


def reference(name: str) -> str:
    """Return the key reference for an object file's name. It is the same in a cluster and all its clones."""
    return f"0x{hashlib.sha256(name.encode()).hexdigest()[:12]:0>16}"


def quorum(stored: StoredObject, token_key: bytes) -> KeyQuorum:
    """Return how many approvals managing and using the key require."""
    return KeyQuorum.from_attribute(decrypt_attribute(stored, CKA_QUORUM, token_key))


def is_key(stored: StoredObject) -> bool:
    """Whether an object is a key, which cloudhsm-cli lists."""
    return stored.number(CKA_CLASS) in CLASSES


def label(stored: StoredObject, token_key: bytes) -> str:
    """The label of a key as text."""
    return decrypt_attribute(stored, CKA_LABEL, token_key).decode("utf-8", "backslashreplace")


def attributes(stored: StoredObject, token_key: bytes) -> Attributes:
    """Return all attributes that cloudhsm-cli shows for a key.

    The check value and the length come from the key's material: the value of a secret key, or the modulus or EC point
    of an asymmetric one. An asymmetric key that is neither RSA nor on a curve that the lab supports gets no check
    value, and the length 0.
    """
    key_type = TYPES.get(stored.number(CKA_KEY_TYPE) or 0, "other")
    is_asymmetric = stored.number(CKA_CLASS) != CKO_SECRET_KEY
    is_supported = not is_asymmetric or key_type == "rsa" or (key_type == "ec" and bool(curve_name(stored, token_key)))
    if is_supported:
        if is_asymmetric:
            material = public_part(stored, token_key)
        else:
            material = decrypt_attribute(stored, CKA_VALUE, token_key)
    else:
        material = b""
    if is_supported:
        if is_asymmetric:
            check_value = public_check_value(material)
        else:
            check_value = secret_check_value(key_type, material)
    else:
        check_value = b""
    return {
        "key-type": key_type,
        "label": label(stored, token_key),
        "id": f"0x{decrypt_attribute(stored, CKA_ID, token_key).hex()}",
        **({"check-value": f"0x{check_value.hex()}"} if check_value else {}),
        "class": CLASSES[stored.number(CKA_CLASS) or 0],
        **{name: bool(stored.boolean(number)) for name, number in FLAGS.items()},
        # SoftHSM stores no CKA_EXTRACTABLE for public keys; cloudhsm-cli shows them as extractable.
        **({"extractable": True} if stored.number(CKA_CLASS) == CKO_PUBLIC_KEY else {}),
        **_type_specific_attributes(stored, key_type if is_supported else "", material, token_key),
    }


def _type_specific_attributes(
    stored: StoredObject, key_type: str, material: bytes, token_key: bytes
) -> dict[str, str | int]:
    """Return the attributes that depend on the key type.

    Args:
        material: The modulus or EC point of an asymmetric key, or the value of a secret key.
    """
    is_public = stored.number(CKA_CLASS) == CKO_PUBLIC_KEY
    if key_type == "rsa":
        # The length of the HSM's internal encoding; AWS's example has 512 and 1217 to 1219 for RSA-2048.
        return {
            "key-length-bytes": 2 * len(material) if is_public else 4 * len(material) + 193,
            "public-exponent": f"0x{decrypt_attribute(stored, CKA_PUBLIC_EXPONENT, token_key).hex()}",
            "modulus": f"0x{material.hex()}",
            "modulus-size-bits": 8 * len(material),
        }
    if key_type == "ec":
        point = raw_point(material)
        return {
            "key-length-bytes": len(point) if is_public else len(point) + 65,
            "ec-point": f"0x{point.hex()}",
            "curve": curve_name(stored, token_key),
        }
    return {"key-length-bytes": len(material)}
