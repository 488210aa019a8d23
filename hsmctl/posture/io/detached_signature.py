"""Checks the detached signature of a report for `posture verify`, as `openssl dgst -verify` does."""

from contextlib import suppress
from hashlib import sha256

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256, SHA384, SHA512
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key

from hsmctl.base.errors import UsageError


def is_signed_by(public_key: str, signature: bytes, data: bytes) -> bool:
    """Return whether the signature of the data is valid for this public key, which is in PEM form.

    RSA signatures use PKCS#1 v1.5 with SHA-256, and ECDSA signatures SHA-256, SHA-384 or SHA-512. Raises UsageError if
    the key is not an RSA or EC public key.
    """
    try:
        key = load_pem_public_key(public_key.encode())
    except (ValueError, UnsupportedAlgorithm) as error:
        raise UsageError("the public key", "not a public key in PEM form", "openssl pkey -pubout") from error
    if not isinstance(key, rsa.RSAPublicKey | ec.EllipticCurvePublicKey):
        raise UsageError("the public key", "not an RSA or EC key", "use the .pem file that came with the report")
    if isinstance(key, rsa.RSAPublicKey):
        with suppress(InvalidSignature):
            key.verify(signature, data, padding.PKCS1v15(), SHA256())
            return True
        return False
    for hashing in (SHA256(), SHA384(), SHA512()):
        with suppress(InvalidSignature):
            key.verify(signature, data, ec.ECDSA(hashing))
            return True
    return False


def key_fingerprint(public_key: str) -> str:
    """Return the SHA-256 of the key as `openssl pkey -pubin -outform DER | sha256sum` prints it."""
    encoded = load_pem_public_key(public_key.encode()).public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return sha256(encoded).hexdigest()
