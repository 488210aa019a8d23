"""Adapts a key on a token to the private key classes of `cryptography`, so that it can sign X.509 objects.

The certificate builders of `cryptography` accept any subclass of its key classes. The adapters here hold no private
value: they pass the data to `sign`, a function that has the token sign, and verify each signature with the public key.
"""

from typing import Any, NoReturn

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.key.io.public_keys import HASH_CLASSES, is_valid_x509_signature, load_public_key
from hsmctl.token.rules.key_data import Sign


def key_on_token(public: bytes, sign: Sign) -> SigningKeyOnToken:
    """Return a private key object that signs with `sign`; `public` is its public key as DER.

    Raises UsageError if keys of this type cannot sign certificates.
    """
    loaded = load_public_key(public)
    if isinstance(loaded, rsa.RSAPublicKey):
        return _RsaKey(loaded, sign)
    if isinstance(loaded, ec.EllipticCurvePublicKey):
        return _EcKey(loaded, sign)
    if isinstance(loaded, ed25519.Ed25519PublicKey):
        return _EdwardsKey(loaded, sign)
    raise UsageError(
        "cannot create a certificate for this key",
        f"its type is {type(loaded).__name__}",
        "use an RSA, EC or Ed25519 key",
    )


class _SignOnlyKey:
    """The base of the adapters: signs through the token, and refuses every other private key operation."""

    def __init__(self, public: Any, sign: Sign) -> None:  # noqa: ANN401 - each key class has its own public class
        self._public = public
        self._sign_on_token = sign

    def _sign(self, data: bytes, algorithm: str, hash_name: str) -> bytes:
        signature = self._sign_on_token(data, algorithm, hash_name)
        if not is_valid_x509_signature(self._public, data, signature, hash_name):
            why = "the public key or certificate with the private key's id belongs to another key"
            raise Conflict(
                "the signature is not valid", why, "compare the ids: " + Command("key list", cluster=SAME_CLUSTER)
            )
        return signature

    def public_key(self) -> Any:  # noqa: ANN401 - as above
        return self._public

    def private_numbers(self) -> NoReturn:
        raise TypeError("the private key cannot be exported")

    def private_bytes(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("the private key cannot be exported")

    def private_bytes_raw(self) -> NoReturn:
        raise TypeError("the private key cannot be exported")

    def decrypt(self, *_: object) -> NoReturn:
        raise TypeError("this key can only sign here")

    def exchange(self, *_: object) -> NoReturn:
        raise TypeError("this key can only sign here")

    def __copy__(self) -> Any:  # noqa: ANN401 - itself
        return self

    def __deepcopy__(self, _: object) -> Any:  # noqa: ANN401 - itself
        return self

    @property
    def key_size(self) -> int:
        size: int = self._public.key_size
        return size

    @property
    def curve(self) -> Any:  # noqa: ANN401 - the public key's
        return self._public.curve


class _RsaKey(_SignOnlyKey, rsa.RSAPrivateKey):
    def sign(self, data: Any, padding_: Any, algorithm: Any) -> bytes:  # noqa: ANN401 - cryptography's signature
        if not isinstance(padding_, padding.PKCS1v15):
            raise TypeError("certificates are signed with PKCS#1 v1.5 only")
        return self._sign(bytes(data), "rsa-pkcs", algorithm.name)


class _EcKey(_SignOnlyKey, ec.EllipticCurvePrivateKey):
    def sign(self, data: Any, signature_algorithm: Any) -> bytes:  # noqa: ANN401 - cryptography's signature
        return self._sign(bytes(data), "ecdsa", signature_algorithm.algorithm.name)


class _EdwardsKey(_SignOnlyKey, ed25519.Ed25519PrivateKey):
    def sign(self, data: Any) -> bytes:  # noqa: ANN401 - cryptography's signature
        return self._sign(bytes(data), "eddsa", "")


type SigningKeyOnToken = _RsaKey | _EcKey | _EdwardsKey


def signature_hash(key: SigningKeyOnToken, name: str = "") -> Any:  # noqa: ANN401 - cryptography's union has no name
    """Return the hash called `name`, by default one that fits the key; None for Ed25519, which has its own."""
    if isinstance(key, _EdwardsKey):
        return None
    if name:
        return HASH_CLASSES[name]()
    return _matching_hash(key)


def own_signature_hash(key: SigningKeyOnToken, name: str) -> Any:  # noqa: ANN401 - as above
    """Return the hash for a key's own request or self-signed certificate.

    Unlike in `signature_hash`, RSA keys of any size default to SHA-256, because every CA accepts that.
    """
    if isinstance(key, _RsaKey):
        name = name or "sha256"
    return signature_hash(key, name)


def _matching_hash(key: SigningKeyOnToken) -> hashes.SHA256 | hashes.SHA384 | hashes.SHA512:
    """Return the hash that fits the key's strength; tokens differ in how they treat a digest longer than the curve."""
    if isinstance(key, _EcKey) and key.key_size > 384:
        return hashes.SHA512()
    most_bits_for_sha256 = 256 if isinstance(key, _EcKey) else 2048
    if key.key_size <= most_bits_for_sha256:
        return hashes.SHA256()
    return hashes.SHA384()
