"""Builds AES, RSA and EC keys as SoftHSM object files, without calling SoftHSM.

`seed_keys.py` uses this for the keys with which a lab starts. SoftHSM rewrites the file of a new key once for each
attribute and reads the whole folder for each key, which is too slow for thousands of keys. The objects have the same
attributes as keys that SoftHSM generates.
"""

import secrets
from collections.abc import Mapping

from hsmctl.lab.hsm import key_attributes
from hsmctl.lab.hsm.key_value import Values, new_ec_pair, new_rsa_pair, secret_check_value, stored_values
from hsmctl.lab.hsm.object_file import (
    CKA_CHECK_VALUE,
    CKA_CLASS,
    CKA_ID,
    CKA_KEY_TYPE,
    CKA_LABEL,
    CKA_VALUE,
    CKA_VALUE_LEN,
    CKO_PRIVATE_KEY,
    CKO_PUBLIC_KEY,
    CKO_SECRET_KEY,
    Attribute,
    AttributeEncoding,
    StoredObject,
    boolean_attribute,
    number_attribute,
)
from hsmctl.lab.hsm.offered import EC_PARAMS
from hsmctl.token.rules.key import CLASSES, KeyKind, KeySpec
from hsmctl.token.rules.key_purpose import HALVES, attributes_for

_CKA_MODULUS_BITS = 0x121
_CKA_KEY_GEN_MECHANISM = 0x166
_MECHANISMS = {KeyKind.AES: 0x1080, KeyKind.RSA: 0x0000, KeyKind.EC: 0x1040}
"""CKM_AES_KEY_GEN, CKM_RSA_PKCS_KEY_PAIR_GEN, CKM_EC_KEY_PAIR_GEN."""
_FLAGS = {
    **key_attributes.FLAGS,
    "sign-recover": 0x109,
    "verify-recover": 0x10B,
    "copyable": 0x171,
    "always-authenticate": 0x202,
}
_COMMON_FLAGS = "token private local modifiable copyable destroyable"
_SENSITIVE_FLAGS = "sensitive always-sensitive never-extractable"
_TRUE_FLAGS = {
    CKO_SECRET_KEY: f"{_COMMON_FLAGS} {_SENSITIVE_FLAGS}",
    CKO_PUBLIC_KEY: _COMMON_FLAGS,
    CKO_PRIVATE_KEY: f"{_COMMON_FLAGS} {_SENSITIVE_FLAGS}",
}
_FALSE_FLAGS = {
    CKO_SECRET_KEY: "encrypt decrypt wrap unwrap sign verify derive extractable wrap-with-trusted trusted",
    CKO_PUBLIC_KEY: "encrypt wrap verify verify-recover derive trusted",
    CKO_PRIVATE_KEY: "decrypt unwrap sign sign-recover derive extractable wrap-with-trusted always-authenticate",
}
"""By class: the boolean attributes that are false, unless they are uses of the key."""
_EMPTY_IN_ALL_KEYS = {
    0x110: AttributeEncoding.BYTES,
    0x111: AttributeEncoding.BYTES,
    0x40000600: AttributeEncoding.MECHANISMS,
}
"""CKA_START_DATE, CKA_END_DATE, CKA_ALLOWED_MECHANISMS."""
_EMPTY_IN_PAIRS = {0x101: AttributeEncoding.BYTES, 0x129: AttributeEncoding.BYTES}
"""CKA_SUBJECT, CKA_PUBLIC_KEY_INFO."""
_WRAP_TEMPLATE = {0x40000211: AttributeEncoding.MAP}
_UNWRAP_TEMPLATE = {0x40000212: AttributeEncoding.MAP}
_EMPTY = {
    CKO_SECRET_KEY: _EMPTY_IN_ALL_KEYS | _WRAP_TEMPLATE | _UNWRAP_TEMPLATE,
    CKO_PUBLIC_KEY: _EMPTY_IN_ALL_KEYS | _EMPTY_IN_PAIRS | _WRAP_TEMPLATE,
    CKO_PRIVATE_KEY: _EMPTY_IN_ALL_KEYS | _EMPTY_IN_PAIRS | _UNWRAP_TEMPLATE,
}
"""The attributes that exist without a value, by class."""


def new_objects(spec: KeySpec, token_key: bytes) -> tuple[StoredObject, ...]:
    """Generate a secret key, or a public and a private key in this order.

    The keys allow the uses that `spec` names and are not extractable. Their values are encrypted with `token_key`.
    """
    if spec.kind is KeyKind.AES:
        secret = secrets.token_bytes(int(spec.size) // 8)
        values = {CKA_VALUE: secret, CKA_CHECK_VALUE: secret_check_value(spec.kind, secret)}
        return (_build_object(spec, CKO_SECRET_KEY, {CKA_VALUE_LEN: len(secret)}, values, token_key),)
    if spec.kind is KeyKind.RSA:
        (public, private) = new_rsa_pair(int(spec.size))
        size = {_CKA_MODULUS_BITS: int(spec.size)}
    else:
        (public, private) = new_ec_pair(EC_PARAMS[spec.size])
        size = {}
    return (
        _build_object(spec, CKO_PUBLIC_KEY, size, public, token_key),
        _build_object(spec, CKO_PRIVATE_KEY, {}, private, token_key),
    )


def _build_object(
    spec: KeySpec, object_class: int, size: Mapping[int, int], values: Values, token_key: bytes
) -> StoredObject:
    """Build a secret key, or one key of a pair, with all attributes that SoftHSM would give it.

    The allowed uses come from `spec`, or else from the defaults for its kind. Both have them under `secret`, `public`
    and `private`, the names that `HALVES` gives the classes.

    `stored_values` encrypts the byte strings if the object has CKA_PRIVATE, so it is first given the object without
    them. The 1 in `StoredObject` is the file's generation, SoftHSM's count of writes.

    Args:
        object_class: The CKO_* number.
        size: The numeric attribute with the key's size, by CKA_* number; empty if the object has none.
        values: The plain key material, such as CKA_VALUE or CKA_MODULUS, by CKA_* number.
        token_key: The key with which SoftHSM encrypts the private objects of this token.
    """
    uses = (spec.attributes or attributes_for(spec.kind))[HALVES[CLASSES[object_class]]]
    attributes = {
        CKA_CLASS: number_attribute(object_class),
        CKA_KEY_TYPE: number_attribute(key_attributes.NUMBERS[spec.kind]),
        _CKA_KEY_GEN_MECHANISM: number_attribute(_MECHANISMS[spec.kind]),
        **{code: number_attribute(value) for code, value in size.items()},
        **{_FLAGS[name]: boolean_attribute(on=True) for name in _TRUE_FLAGS[object_class].split()},
        **{_FLAGS[name]: boolean_attribute(on=uses.get(name, False)) for name in _FALSE_FLAGS[object_class].split()},
        **{code: Attribute(kind, b"") for code, kind in _EMPTY[object_class].items()},
    }
    plain_values = {**values, CKA_LABEL: spec.label, CKA_ID: spec.key_id}
    return StoredObject(1, attributes | stored_values(StoredObject(1, attributes), plain_values, token_key))
