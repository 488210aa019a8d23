"""Loads the private key with which a user signs quorum approvals and MFA logins from a PEM file.

The result is a `SigningKey`: the public key, and a function that signs a SHA-256 digest. CloudHSM's quorum and MFA
tokens already contain that digest, so it is not hashed again; RSA uses PKCS#1 v1.5 (user guide, token files). CloudHSM
accepts only RSA-2048 keys. `place` is the path of the file.
"""

import os
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path

from cryptography.exceptions import InternalError, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from hsmctl.base.errors import Denied, UsageError
from hsmctl.base.pem import pem_blocks
from hsmctl.base.secret import Secret
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import read_limited
from hsmctl.host.approval import SigningKey

BITS = 2048
_NEW_KEY_HINT = f"openssl genrsa -out NEW_FILE {BITS}"


class _Encrypted(Exception):
    """Raised instead of prompting when a key file needs a passphrase."""


def open_key_file(place: str, passphrase: Callable[[], Secret], *, for_hsm: bool) -> SigningKey:
    """Load the key of a PEM file. `passphrase` is called only if the file is encrypted.

    Args:
        for_hsm: Require an RSA-2048 key, as CloudHSM does. Otherwise any RSA or EC key is accepted.
    """
    key = _parse_key(place, _read_private_file(Path(place)), passphrase)
    if for_hsm and not (isinstance(key, rsa.RSAPrivateKey) and key.key_size == BITS):
        raise UsageError(place, f"CloudHSM accepts only RSA keys of {BITS} bits", _NEW_KEY_HINT)
    if not isinstance(key, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey):
        raise UsageError(place, "not an RSA or EC key", _NEW_KEY_HINT)
    public_pem = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    return SigningKey(public_pem.decode(), partial(_sign_digest, key))


def public_key_if_unencrypted(place: str) -> str | None:
    """Return the public key of an RSA-2048 key file as PEM; None if the file needs a passphrase."""

    def refuse_to_ask() -> Secret:
        raise _Encrypted

    try:
        return open_key_file(place, refuse_to_ask, for_hsm=True).public_key
    except _Encrypted:
        return None


def _read_private_file(path: Path) -> bytes:
    """Read a private key file; raise Denied if users other than its owner have access to it."""
    try:
        with path.open("rb") as stream:
            if stat.S_IMODE(os.fstat(stream.fileno()).st_mode) & 0o077:
                raise Denied(str(path), "other users can read this private key", shell_line(t"chmod 600 {path}"))
            return read_limited(stream, str(path))
    except OSError as error:
        raise UsageError(str(path), error.strerror or str(error), "give a PEM file with an RSA key") from error


def _parse_key(place: str, data: bytes, passphrase: Callable[[], Secret]) -> object:
    """Parse the key. The passphrase is asked for only if the file is encrypted."""
    data = b"".join(block.pem for block in pem_blocks(data, place))
    try:
        try:
            return load_pem_private_key(data, None)
        except TypeError:  # `cryptography` raises this if the key is encrypted
            return load_pem_private_key(data, passphrase().reveal().encode())
    except UnsupportedAlgorithm as error:
        raise UsageError(place, str(error), _NEW_KEY_HINT) from error
    except (InternalError, ValueError) as error:
        raise Denied(place, "not a private key, or the passphrase is wrong", "openssl pkey -noout -in FILE") from error


def _sign_digest(key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey, digest: bytes) -> bytes:
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return key.sign(digest, ec.ECDSA(Prehashed(SHA256())))
    return key.sign(digest, padding.PKCS1v15(), Prehashed(SHA256()))
