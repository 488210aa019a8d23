"""Operations that need only a public key, computed on this machine."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

HASH_CLASSES: Mapping[str, Callable[[], hashes.HashAlgorithm]] = {
    each.name: each for each in (hashes.SHA1, hashes.SHA224, hashes.SHA256, hashes.SHA384, hashes.SHA512)
}


def signed_by(public: object, data: bytes, signature: bytes, hash_name: str) -> bool:
    """Whether a signature in the format of X.509 is valid."""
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
