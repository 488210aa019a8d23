"""Parses and checks OpenSSH certificates for hsmctl's built-in SSH client.

A certificate is a public key with names and a validity period, signed by an authority (PROTOCOL.certkeys). paramiko
transports certificates but does not check them, so host certificates are checked here as ssh(1) does. A `blob` is a key
or certificate in the SSH wire format.
"""

import base64
import time
from datetime import UTC, datetime
from fnmatch import fnmatchcase

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificate,
    SSHCertificateType,
    load_ssh_public_identity,
)

SUFFIX = "-cert-v01@openssh.com"
"""The end of every certificate's key type."""
_YEAR_10000 = 253_402_300_800
_SHA1 = b"\x00\x00\x00\x07ssh-rsa"


def type_of(blob: bytes) -> str:
    """The key type in a public key or certificate; empty if it has none."""
    return blob[4 : 4 + int.from_bytes(blob[:4], "big")].decode("ascii", "replace")


def parse_certificate(blob: bytes) -> SSHCertificate | None:
    """Parse a certificate; None if the blob is a plain key or cannot be read."""
    if not type_of(blob).endswith(SUFFIX):
        return None
    try:
        identity = load_ssh_public_identity(f"{type_of(blob)} {base64.b64encode(blob).decode()}".encode())
        # The authority's key is parsed only when it is asked for.
        if isinstance(identity, SSHCertificate) and authority(identity):
            return identity
    except ValueError, UnsupportedAlgorithm, NotImplementedError:
        return None
    return None


def plain_key(blob: bytes) -> bytes:
    """Return the public key in a certificate, or a plain key unchanged; empty if it cannot be read."""
    if not type_of(blob).endswith(SUFFIX):
        return blob
    certificate = parse_certificate(blob)
    if certificate:
        return _blob(certificate.public_key())
    return b""


def authority(certificate: SSHCertificate) -> bytes:
    """Return the public key of the authority that signed the certificate."""
    return _blob(certificate.signature_key())


def validity_problem(certificate: SSHCertificate) -> str:
    """Return why the certificate is not valid now (expired, or not yet valid); empty if it is valid."""
    now = time.time()
    if now >= certificate.valid_before:
        return f"expired {_time_text(certificate.valid_before)}"
    if now < certificate.valid_after:
        return f"is valid from {_time_text(certificate.valid_after)}"
    return ""


def host_problem(certificate: SSHCertificate, blob: bytes, name: str) -> str:
    """Return why a certificate does not prove that a host has this name; empty if it does."""
    try:
        certificate.verify_cert_signature()
    except InvalidSignature, UnsupportedAlgorithm, ValueError:
        return "has a wrong signature"
    if _signed_with_sha1(certificate, blob):
        return "is signed with SHA-1"
    if certificate.type is not SSHCertificateType.HOST:
        return "is for a user, not for a host"
    names = [principal.decode(errors="replace") for principal in certificate.valid_principals]
    if not names:
        return "names no host"
    if not any(fnmatchcase(name, pattern.replace("[", "[[]")) for pattern in names):  # only * and ?
        return f"is for {', '.join(names)}, not for {name}"
    if certificate.critical_options:
        return "has critical options, which host certificates cannot have"
    return validity_problem(certificate)


def _signed_with_sha1(certificate: SSHCertificate, blob: bytes) -> bool:
    """Return whether an RSA authority signed with SHA-1, which OpenSSH refuses since 8.2.

    The algorithm's name stands just before the signature, which is the last field of the certificate.
    """
    key = certificate.signature_key()
    if not isinstance(key, RSAPublicKey):
        return False
    # Cut off the signature, which is as long as the key, and the four bytes of its length.
    return blob[: -key.key_size // 8 - 4].endswith(_SHA1)


def _blob(key: object) -> bytes:
    encoded: bytes = key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)  # type: ignore[attr-defined]
    return base64.b64decode(encoded.split()[1])


def _time_text(seconds: int) -> str:
    if seconds >= _YEAR_10000:
        return "never"
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"
