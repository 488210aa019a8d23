"""Builds the files of `key generate-file --encoding reference-pem` for the lab's emulated cloudhsm-cli.

Such a file looks like a private key but only names a key in the HSM (user guide, third-offload-linux-openssl). Web
servers insist on a key file, so they get one with the real public part, and with the key reference in place of the
private number. UNCONFIRMED: where AWS's own files hold the reference.
"""

from __future__ import annotations

import base64
from textwrap import wrap

from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key

from hsmctl.lab.client.answer import CommandError

_SEQUENCE = 0x30
_INTEGER = 0x02
_OCTETS = 0x04
_CONTEXT = 0xA0


def reference_pem(public: bytes, reference: str) -> bytes:
    """Build the reference file for a key pair, from its public key in PEM and its key reference."""
    key = load_pem_public_key(public)
    number = int(reference, 16)
    if isinstance(key, RSAPublicKey):
        numbers = key.public_numbers()
        # The fields of PKCS#1: version, modulus, public exponent, private exponent, and 1 for the five CRT values.
        parts = (0, numbers.n, numbers.e, number, *[1] * 5)
        return _pem("RSA PRIVATE KEY", _der(_SEQUENCE, b"".join(map(_integer, parts))))
    if isinstance(key, EllipticCurvePublicKey):
        size = (key.curve.key_size + 7) // 8
        curve = _curve_oid(key)
        point = key.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        value = _integer(1) + _der(_OCTETS, number.to_bytes(size, "big")) + _der(_CONTEXT, curve)
        return _pem("EC PRIVATE KEY", _der(_SEQUENCE, value + _der(_CONTEXT + 1, _der(0x03, b"\0" + point))))
    raise CommandError("Invalid encoding for this key type")  # UNCONFIRMED wording


def _curve_oid(key: EllipticCurvePublicKey) -> bytes:
    """Return the curve's DER object identifier, which follows id-ecPublicKey in a public key (RFC 5480)."""
    encoded = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    start = encoded.index(b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01") + 9
    return encoded[start : start + 2 + encoded[start + 1]]


def _integer(value: int) -> bytes:
    return _der(_INTEGER, value.to_bytes(value.bit_length() // 8 + 1, "big"))


def _der(tag: int, value: bytes) -> bytes:
    """One DER value with its length."""
    length = len(value)
    if length < 0x80:
        return bytes([tag, length]) + value
    size = (length.bit_length() + 7) // 8
    return bytes([tag, 0x80 | size]) + length.to_bytes(size, "big") + value


def _pem(kind: str, encoded: bytes) -> bytes:
    lines = wrap(base64.b64encode(encoded).decode(), 64)
    return "\n".join([f"-----BEGIN {kind}-----", *lines, f"-----END {kind}-----", ""]).encode()
