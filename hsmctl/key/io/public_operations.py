"""Operations that need only a public key, computed on this machine."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed, encode_dss_signature

from hsmctl.key.io.public_keys import load_public_key
from hsmctl.token.rules.algorithms import Signing
from hsmctl.token.rules.mechanism import Mechanism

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


def verified(public_der: bytes, how: Signing, given: bytes, signature: bytes) -> bool:
    """Whether a signature is valid; its input and its format are those that a token takes."""
    public = load_public_key(public_der)
    if not isinstance(public, rsa.RSAPublicKey | ec.EllipticCurvePublicKey):
        return signed_by(public, given, signature, "")
    digest, prehashed, half = given.removeprefix(how.prefix), Prehashed(HASH_CLASSES[how.hash]()), len(signature) // 2
    try:
        if isinstance(public, rsa.RSAPublicKey):
            public.verify(signature, digest, _padding(how.mechanism), prehashed)
        else:
            der = encode_dss_signature(int.from_bytes(signature[:half]), int.from_bytes(signature[half:]))
            public.verify(der, digest, ec.ECDSA(prehashed))
    except InvalidSignature:
        return False
    return True


def rsa_encrypted(values: Mapping[str, bytes], how: Mechanism, data: bytes) -> bytes:
    """Encrypt with the public values of an RSA key."""
    numbers = rsa.RSAPublicNumbers(int.from_bytes(values["public_exponent"]), int.from_bytes(values["modulus"]))
    return numbers.public_key().encrypt(data, _padding(how))


def _padding(how: Mechanism) -> padding.AsymmetricPadding:
    if how.name == "RSA_PKCS":
        return padding.PKCS1v15()
    mask = padding.MGF1(HASH_CLASSES[how.mgf or how.hash]())
    if how.name == "RSA_PKCS_PSS":
        return padding.PSS(mask, how.salt)
    return padding.OAEP(mask, HASH_CLASSES[how.hash](), how.label or None)
