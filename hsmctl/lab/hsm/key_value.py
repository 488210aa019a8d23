"""Decrypts, encrypts and generates the key material in the SoftHSM object files of an emulated HSM.

The lab uses this for what PKCS#11 does not allow: computing check values, importing keys, and giving a key another
value as a fault. `token_key` is the AES key with which SoftHSM encrypts the byte strings of private objects
(SecureDataManager.cpp). The parts of a key are stored as in SoftHSM.cpp (generateRSA, generateEC, generateAES).
`cryptography` is imported on first use.
"""

import hashlib
import secrets
from collections.abc import Mapping
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict
from hsmctl.lab.hsm.object_file import (
    CKA_CHECK_VALUE,
    CKA_CLASS,
    CKA_EC_PARAMS,
    CKA_EC_POINT,
    CKA_ID,
    CKA_KEY_TYPE,
    CKA_LABEL,
    CKA_MODULUS,
    CKA_PRIVATE,
    CKA_PRIVATE_EXPONENT,
    CKA_PUBLIC_EXPONENT,
    CKA_VALUE,
    CKK_RSA,
    CKO_PRIVATE_KEY,
    CKO_PUBLIC_KEY,
    CKO_SECRET_KEY,
    Attribute,
    AttributeEncoding,
    StoredObject,
)
from hsmctl.lab.hsm.offered import CURVES

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

type Values = Mapping[int, bytes]
"""Decrypted byte strings, by attribute."""

_CKA_PRIMES = range(0x124, 0x129)
"""CKA_PRIME_1, _PRIME_2, _EXPONENT_1, _EXPONENT_2, _COEFFICIENT."""
_CKK_AES = 0x1F
_PUBLIC_EXPONENT = 65537
_CHECK_VALUE_BYTES = 3
_BLOCK = 16
_PAIR_CLASSES = (CKO_PUBLIC_KEY, CKO_PRIVATE_KEY)


def decrypt_attribute(stored: StoredObject, attribute: int, token_key: bytes) -> bytes:
    """Return the plain value of an attribute, or empty bytes if the object does not have it."""
    value = stored.attributes[attribute].value if attribute in stored.attributes else b""
    # SoftHSM does not encrypt empty values; an encrypted value has at least an initialization vector and one block.
    if not stored.boolean(CKA_PRIVATE) or len(value) < 2 * _BLOCK:
        return value
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
    from cryptography.hazmat.primitives.padding import PKCS7

    decryptor = Cipher(algorithms.AES(token_key), modes.CBC(value[:_BLOCK])).decryptor()
    unpadder = PKCS7(8 * _BLOCK).unpadder()
    padded = decryptor.update(value[_BLOCK:]) + decryptor.finalize()
    return unpadder.update(padded) + unpadder.finalize()


def stored_values(stored: StoredObject, values: Values, token_key: bytes) -> dict[int, Attribute]:
    """Convert plain values to attributes of the object `stored`, encrypting them if it is private."""
    private = bool(stored.boolean(CKA_PRIVATE))
    encoded = {number: _encrypt(value, token_key) if private else value for number, value in values.items()}
    return {number: Attribute(AttributeEncoding.BYTES, value) for number, value in encoded.items()}


def new_values(objects: Mapping[str, StoredObject], token_key: bytes) -> dict[str, Values]:
    """Generate new values of the same type and size for keys, and return them by object file name.

    Objects that are not keys are left out. Both keys of a pair get their values from one new pair.

    Raises Conflict if the lab does not support the type of a key.
    """
    pairs: dict[bytes, tuple[Values, Values]] = {}
    values_by_name: dict[str, Values] = {}
    for name, stored in objects.items():
        object_class = stored.number(CKA_CLASS)
        if object_class == CKO_SECRET_KEY:
            values_by_name[name] = _new_secret(stored, token_key)
        elif object_class in _PAIR_CLASSES:
            pair_identity = public_part(stored, token_key)
            if pair_identity not in pairs:
                pairs[pair_identity] = _new_pair(stored, token_key)
            # A pair is (public values, private values).
            values_by_name[name] = pairs[pair_identity][object_class == CKO_PRIVATE_KEY]
    return values_by_name


def secret_check_value(kind: str, secret: bytes) -> bytes:
    """Return a secret key's CKA_CHECK_VALUE; generic secrets have none (cloudhsm_cli-key-attributes)."""
    if kind == "aes":
        return _encrypted_zeros(secret)[:_CHECK_VALUE_BYTES]
    return b""


def public_check_value(public: bytes) -> bytes:
    """Return the check value of a key pair, from its modulus or EC point (cloudhsm_cli-key-attributes)."""
    return hashlib.sha1(public, usedforsecurity=False).digest()[:_CHECK_VALUE_BYTES]


def private_key(stored: StoredObject, token_key: bytes) -> rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey:
    """The private key as an object of `cryptography`.

    Raises:
        Conflict: the lab does not support its type.
    """
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    if stored.number(CKA_KEY_TYPE) != CKK_RSA:
        return ec.derive_private_key(_integer_attribute(stored, CKA_VALUE, token_key), _curve(stored, token_key))
    p, q, dmp1, dmq1, iqmp = (_integer_attribute(stored, number, token_key) for number in _CKA_PRIMES)
    public = rsa.RSAPublicNumbers(
        *(_integer_attribute(stored, attribute, token_key) for attribute in (CKA_PUBLIC_EXPONENT, CKA_MODULUS))
    )
    private_exponent = _integer_attribute(stored, CKA_PRIVATE_EXPONENT, token_key)
    return rsa.RSAPrivateNumbers(p, q, private_exponent, dmp1, dmq1, iqmp, public).private_key()


def public_key(stored: StoredObject, token_key: bytes) -> rsa.RSAPublicKey | ec.EllipticCurvePublicKey:
    """The public key for either key of a pair, as an object of `cryptography`.

    Raises:
        Conflict: the lab does not support its type.
    """
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    if stored.number(CKA_KEY_TYPE) == CKK_RSA:
        numbers = (_integer_attribute(stored, attribute, token_key) for attribute in (CKA_PUBLIC_EXPONENT, CKA_MODULUS))
        return rsa.RSAPublicNumbers(*numbers).public_key()
    point = raw_point(public_part(stored, token_key))
    return ec.EllipticCurvePublicKey.from_encoded_point(_curve(stored, token_key), point)


def raw_point(octets: bytes) -> bytes:
    """Return an EC point without the header of its DER octet string."""
    # A length of 128 or more takes two bytes, of which the first is 0x81.
    if octets[1:2] == b"\x81":
        return octets[3:]
    return octets[2:]


def curve_name(stored: StoredObject, token_key: bytes) -> str:
    """The SEC 2 name of a key's curve; empty if the lab does not support it."""
    curve = CURVES.get(decrypt_attribute(stored, CKA_EC_PARAMS, token_key))
    return curve.sec_name if curve else ""


def _integer_attribute(stored: StoredObject, attribute: int, token_key: bytes) -> int:
    return int.from_bytes(decrypt_attribute(stored, attribute, token_key))


def find_orphaned_public_keys(objects: Mapping[str, StoredObject], token_key: bytes) -> tuple[str, ...]:
    """Return the file names of public keys that have no private key with the same CKA_ID and label."""
    public, private = (
        {
            name: _id_and_label(stored, token_key)
            for name, stored in objects.items()
            if stored.number(CKA_CLASS) == object_class
        }
        for object_class in _PAIR_CLASSES
    )
    return tuple(name for name, id_and_label in public.items() if id_and_label not in private.values())


def _id_and_label(stored: StoredObject, token_key: bytes) -> tuple[bytes, bytes]:
    return decrypt_attribute(stored, CKA_ID, token_key), decrypt_attribute(stored, CKA_LABEL, token_key)


def _encrypt(value: bytes, token_key: bytes) -> bytes:
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
    from cryptography.hazmat.primitives.padding import PKCS7

    iv = secrets.token_bytes(_BLOCK)
    padder = PKCS7(8 * _BLOCK).padder()
    encryptor = Cipher(algorithms.AES(token_key), modes.CBC(iv)).encryptor()
    return iv + encryptor.update(padder.update(value) + padder.finalize()) + encryptor.finalize()


def _new_secret(stored: StoredObject, token_key: bytes) -> Values:
    """Return a new secret of the same length, with a check value if the old key has one."""
    secret = secrets.token_bytes(len(decrypt_attribute(stored, CKA_VALUE, token_key)))
    if not decrypt_attribute(stored, CKA_CHECK_VALUE, token_key):
        return {CKA_VALUE: secret}
    aes = stored.number(CKA_KEY_TYPE) == _CKK_AES
    check = _encrypted_zeros(secret) if aes else hashlib.sha1(secret, usedforsecurity=False).digest()
    return {CKA_VALUE: secret, CKA_CHECK_VALUE: check[:_CHECK_VALUE_BYTES]}


def _encrypted_zeros(key: bytes) -> bytes:
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    return Cipher(algorithms.AES(key), modes.ECB()).encryptor().update(bytes(_BLOCK))  # noqa: S305 - it defines the value


def public_part(stored: StoredObject, token_key: bytes) -> bytes:
    """Return the RSA modulus or EC point, which is the same for both keys of a pair."""
    if stored.number(CKA_KEY_TYPE) == CKK_RSA:
        return decrypt_attribute(stored, CKA_MODULUS, token_key)
    if stored.number(CKA_CLASS) == CKO_PUBLIC_KEY:
        return decrypt_attribute(stored, CKA_EC_POINT, token_key)
    return point_of(
        decrypt_attribute(stored, CKA_EC_PARAMS, token_key), decrypt_attribute(stored, CKA_VALUE, token_key)
    )


def point_of(parameters: bytes, secret: bytes) -> bytes:
    """The CKA_EC_POINT of a private key; raises Conflict if the lab does not support its curve."""
    from cryptography.hazmat.primitives.asymmetric import ec

    return _ec_point(ec.derive_private_key(int.from_bytes(secret), _named_curve(parameters)))


def _new_pair(stored: StoredObject, token_key: bytes) -> tuple[Values, Values]:
    """The public and private values of a new key pair of the same type and size."""
    if stored.number(CKA_KEY_TYPE) == CKK_RSA:
        return new_rsa_pair(_integer_attribute(stored, CKA_MODULUS, token_key).bit_length())
    return new_ec_pair(decrypt_attribute(stored, CKA_EC_PARAMS, token_key))


def new_ec_pair(parameters: bytes) -> tuple[Values, Values]:
    """Generate a key pair on the curve with these CKA_EC_PARAMS; return its public and private values."""
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(_named_curve(parameters))
    curve = {CKA_EC_PARAMS: parameters}
    return {**curve, CKA_EC_POINT: _ec_point(key)}, {
        **curve,
        CKA_VALUE: _integer_bytes(key.private_numbers().private_value),
    }


def new_rsa_pair(bits: int) -> tuple[Values, Values]:
    """Generate an RSA key pair, and return its public and private values."""
    from cryptography.hazmat.primitives.asymmetric import rsa

    return _rsa_pair_values(rsa.generate_private_key(_PUBLIC_EXPONENT, bits).private_numbers())


def private_values(pkcs8: bytes) -> Values:
    """The values of an RSA or EC private key."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import load_der_private_key

    key = load_der_private_key(pkcs8, None)
    if isinstance(key, rsa.RSAPrivateKey):
        return _rsa_pair_values(key.private_numbers())[1]
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return {CKA_VALUE: _integer_bytes(key.private_numbers().private_value)}
    raise Conflict("key type not supported", "the lab supports AES, RSA and EC keys", "choose another key")


def _rsa_pair_values(key: rsa.RSAPrivateNumbers) -> tuple[Values, Values]:
    public = {
        CKA_MODULUS: _integer_bytes(key.public_numbers.n),
        CKA_PUBLIC_EXPONENT: _integer_bytes(key.public_numbers.e),
    }
    primes = (key.p, key.q, key.dmp1, key.dmq1, key.iqmp)
    private = {number: _integer_bytes(value) for number, value in zip(_CKA_PRIMES, primes, strict=True)}
    return public, {**public, CKA_PRIVATE_EXPONENT: _integer_bytes(key.d), **private}


def _curve(stored: StoredObject, token_key: bytes) -> ec.EllipticCurve:
    return _named_curve(decrypt_attribute(stored, CKA_EC_PARAMS, token_key))


def _named_curve(parameters: bytes) -> ec.EllipticCurve:
    """The curve of a key with these CKA_EC_PARAMS."""
    from cryptography.hazmat.primitives.asymmetric import ec

    if parameters not in CURVES:
        raise Conflict("key type not supported", "the lab supports AES, RSA and EC keys", "choose another key")
    curve: ec.EllipticCurve = getattr(ec, CURVES[parameters].sec_name.upper())()
    return curve


def _ec_point(key: ec.EllipticCurvePrivateKey) -> bytes:
    """The CKA_EC_POINT of a key: the uncompressed point as a DER octet string."""
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    point = key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    return octet_string(point)


def octet_string(point: bytes) -> bytes:
    """A point as a DER octet string, the format of CKA_EC_POINT."""
    from asn1crypto.core import OctetString

    return bytes(OctetString(point).dump())


def _integer_bytes(value: int) -> bytes:
    """An unsigned number as big-endian bytes without leading zeros."""
    return value.to_bytes((value.bit_length() + 7) // 8)
