"""Converts public keys between PKCS#11 attributes and `cryptography` objects, and uses them locally.

Imports and exports need the conversions. The services also use this file to verify a token's signatures and to encrypt
with RSA, neither of which needs the token.
"""

from collections.abc import Callable, Mapping

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, x25519
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed, encode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.agent.curves import EC_CURVES, ED25519, NAMES_BY_PARAMS, X25519, curve_named
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.token.io.ecdsa import elliptic_curve
from hsmctl.token.rules.algorithms import Signing
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.mechanism import Mechanism

PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey | ed25519.Ed25519PublicKey | x25519.X25519PublicKey

type Values = dict[str, bool | int | bytes]
"""PKCS#11 attributes by name."""

_RSA = 0x00
_EC = 0x03
_EDWARDS = 0x40
_MONTGOMERY = 0x41
_EDWARDS_BYTES = 32
_ML_DSA = {1312: 17, 1952: 18, 2592: 19}
"""The last arc of the object identifiers of ML-DSA-44, -65 and -87, by the length of their public keys."""
RSA_PSS_OID = bytes.fromhex("06092a864886f70d01010a")
"""The object identifier of keys that may only make PSS signatures."""


def public_key(key: Key, values: Mapping[str, bytes]) -> PublicKey:
    """Build the public key from an object's public values.

    Raises:
        UsageError: The values are incomplete.
    """
    try:
        if "modulus" in values:
            numbers = int.from_bytes(values["public_exponent"]), int.from_bytes(values["modulus"])
            return rsa.RSAPublicNumbers(*numbers).public_key()
        if key.curve in (ED25519.name, X25519.name):
            # Tokens store X25519 keys as Montgomery (PKCS#11 3.0) or Edwards keys (SoftHSM): the curve decides.
            kind = x25519.X25519PublicKey if key.curve == X25519.name else ed25519.Ed25519PublicKey
            return kind.from_public_bytes(values["ec_point"][-_EDWARDS_BYTES:])
        curve = elliptic_curve(NAMES_BY_PARAMS[values["ec_params"].hex()])
        size = (curve.key_size + 7) // 8
        point = values["ec_point"]
        is_compressed = len(point) <= 2 * size
        coordinates = 1 if is_compressed else 2
        length = 1 + coordinates * size
        # Taking the point from the end skips the DER header that a token may put before it.
        return ec.EllipticCurvePublicKey.from_encoded_point(curve, point[-length:])
    except (KeyError, ValueError, UnsupportedAlgorithm) as error:
        why = f"the {key.identity.object_class} does not expose all of its public values"
        raise UsageError(
            f"cannot read the public key of {key.identity}", why, "name the public key instead: type=public"
        ) from error


def load_public_key(data: bytes) -> PublicKey:
    """Read a public key, DER or in SSH format.

    Raises:
        UsageError: The file holds no public key, or tokens do not support its type.
    """
    refuse_pss_only(data)
    try:
        is_ssh = data.startswith((b"ssh-", b"ecdsa-", b"sk-"))
        loaded = serialization.load_ssh_public_key(data) if is_ssh else serialization.load_der_public_key(data)
    except UnsupportedAlgorithm as error:
        raise UsageError("unsupported public key", str(error), "use RSA, EC, Ed25519 or X25519") from error
    except (ValueError, NotImplementedError) as error:
        why = "it is damaged, or its point is not on its curve"
        raise UsageError("cannot read the public key", why, "check it: openssl pkey -pubin -in FILE") from error
    if not isinstance(loaded, PublicKey):
        raise UsageError(
            "unsupported public key", f"its type is {type(loaded).__name__}", "use RSA, EC, Ed25519 or X25519"
        )
    return loaded


def refuse_pss_only(der: bytes) -> None:
    """Raise UsageError if a public or private key names RSA-PSS as its algorithm."""
    # The algorithm comes right after the outer header and, in a private key, the version.
    if RSA_PSS_OID in der[:24]:
        raise pss_only_error()


def pss_only_error() -> UsageError:
    """Return the error that refuses a key that may only make PSS signatures."""
    why = "PKCS#11 import cannot keep its restriction to PSS signatures"
    return UsageError(
        "cannot import this RSA-PSS key",
        why,
        "create a key without it: "
        + Command("key generate", "RSA", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
    )


def public_values(public: PublicKey) -> tuple[Values, str]:
    """Return the PKCS#11 attributes of a public key, and the name of its algorithm."""
    from asn1crypto import core

    if isinstance(public, rsa.RSAPublicKey):
        numbers = public.public_numbers()
        values: Values = {
            "key_type": _RSA,
            "modulus": number_bytes(numbers.n),
            "public_exponent": number_bytes(numbers.e),
        }
        return values, f"RSA-{public.key_size}"
    if isinstance(public, ed25519.Ed25519PublicKey):
        point = public.public_bytes(Encoding.Raw, PublicFormat.Raw)
        params = ED25519.printable_name
        return {"key_type": _EDWARDS, "ec_params": params, "ec_point": core.OctetString(point).dump()}, ED25519.name
    if isinstance(public, x25519.X25519PublicKey):
        point = public.public_bytes(Encoding.Raw, PublicFormat.Raw)
        params = X25519.oid
        return {"key_type": _MONTGOMERY, "ec_params": params, "ec_point": core.OctetString(point).dump()}, X25519.name
    curve = curve_named(public.curve.name)
    if curve.name not in EC_CURVES:
        raise UsageError(
            f"unsupported curve {curve.name}", f"supported: {', '.join(sorted(EC_CURVES))}", "use another key"
        )
    point = public.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    return {"key_type": _EC, "ec_params": curve.oid, "ec_point": core.OctetString(point).dump()}, curve.algorithm


def number_bytes(value: int) -> bytes:
    """Encode a number as big-endian bytes without leading zeros, the form that PKCS#11 and JWK use."""
    return value.to_bytes((value.bit_length() + 7) // 8)


def ml_dsa_public_key(value: bytes) -> bytes:
    """Return the SubjectPublicKeyInfo (RFC 9881) for the CKA_VALUE of a public ML-DSA key.

    The value may be the raw key or already a SubjectPublicKeyInfo.
    """
    from asn1crypto import core

    for size, last_arc in _ML_DSA.items():
        raw_key = value[-size:]
        algorithm = core.SequenceOf([f"2.16.840.1.101.3.4.3.{last_arc}"], spec=core.ObjectIdentifier)
        key_info: bytes = core.SequenceOf([algorithm, core.OctetBitString(raw_key)], spec=core.Any).dump()
        if len(raw_key) == size and value in (raw_key, key_info):
            return key_info
    raise UsageError(
        "cannot read the ML-DSA public key", f"its value has {len(value)} bytes", "name it with type=public"
    )


HASH_CLASSES: Mapping[str, Callable[[], hashes.HashAlgorithm]] = {
    hash_class.name: hash_class
    for hash_class in (hashes.SHA1, hashes.SHA224, hashes.SHA256, hashes.SHA384, hashes.SHA512)
}


def is_valid_x509_signature(public: object, data: bytes, signature: bytes, hash_name: str) -> bool:
    """Return whether `signature` over `data` is valid, in the format of X.509 (ECDSA in ASN.1)."""
    try:
        if isinstance(public, rsa.RSAPublicKey):
            public.verify(signature, data, padding.PKCS1v15(), HASH_CLASSES[hash_name]())
        elif isinstance(public, ec.EllipticCurvePublicKey):
            public.verify(signature, data, ec.ECDSA(HASH_CLASSES[hash_name]()))
        elif isinstance(public, ed25519.Ed25519PublicKey):
            public.verify(signature, data)
        else:
            return False
    except InvalidSignature:
        return False
    return True


def is_valid_token_signature(public_der: bytes, signing: Signing, signed_input: bytes, signature: bytes) -> bool:
    """Return whether a signature in a token's format (ECDSA as raw r and s) is valid.

    Args:
        signed_input: What the token was given: the digest or DigestInfo for RSA and ECDSA, the data for Ed25519.
    """
    public = load_public_key(public_der)
    if not isinstance(public, rsa.RSAPublicKey | ec.EllipticCurvePublicKey):
        return is_valid_x509_signature(public, signed_input, signature, "")
    digest = signed_input.removeprefix(signing.prefix)
    prehashed = Prehashed(HASH_CLASSES[signing.hash]())
    half = len(signature) // 2
    try:
        if isinstance(public, rsa.RSAPublicKey):
            public.verify(signature, digest, _padding(signing.mechanism), prehashed)
        else:
            der = encode_dss_signature(int.from_bytes(signature[:half]), int.from_bytes(signature[half:]))
            public.verify(der, digest, ec.ECDSA(prehashed))
    except InvalidSignature:
        return False
    return True


def rsa_encrypt(values: Mapping[str, bytes], mechanism: Mechanism, data: bytes) -> bytes:
    """Encrypt with the public values of an RSA key."""
    numbers = rsa.RSAPublicNumbers(int.from_bytes(values["public_exponent"]), int.from_bytes(values["modulus"]))
    return numbers.public_key().encrypt(data, _padding(mechanism))


def _padding(mechanism: Mechanism) -> padding.AsymmetricPadding:
    if mechanism.name == "RSA_PKCS":
        return padding.PKCS1v15()
    mask = padding.MGF1(HASH_CLASSES[mechanism.mgf or mechanism.hash]())
    if mechanism.name == "RSA_PKCS_PSS":
        return padding.PSS(mask, mechanism.salt)
    return padding.OAEP(mask, HASH_CLASSES[mechanism.hash](), mechanism.label or None)
