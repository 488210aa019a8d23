"""Recognizes what a key file holds, so that nothing in it is lost or read as something else."""

from __future__ import annotations

import base64
import binascii
import codecs
import re

from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import decoded

_BLOCK = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----.*?(?:-----END \1-----[^\S\n]*\n?|\Z)", re.DOTALL)
_PARAMETERS = (b"EC PARAMETERS", b"DSA PARAMETERS", b"DH PARAMETERS")
_LENGTH = rb"(?:[\x00-\x7f]|\x81.|\x82..)"
_RSA_PSS = re.compile(
    rb"\x30" + _LENGTH + rb"(?:\x02\x01[\x00\x01])?\x30" + _LENGTH + rb"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a",
    re.DOTALL,
)
"""The beginning of a private or public key that may only make PSS signatures, DER."""
_PKCS7_DATA = bytes.fromhex("06092a864886f70d0107")
"""The beginning of the object identifiers that a PKCS#12 file starts with, DER."""
_SPLIT = "split it, for example: openssl pkey -in FILE -out key.pem; openssl x509 -in FILE -out certificate.pem"


def single_object(data: bytes, *, certificate: bool = False) -> bytes:
    """The only object in a file; with `certificate`, the only certificate, whatever else the file holds.

    Raises:
        UsageError: The file holds several objects, or has a format that hsmctl does not import.
    """
    _refuse_other_formats(data)
    blocks = {}
    for found in _BLOCK.finditer(data):
        if found[1] not in _PARAMETERS:
            blocks[found[0].strip()] = _kind(found[1])
    if certificate and "certificate" in blocks.values():
        blocks = {block: kind for block, kind in blocks.items() if kind == "certificate"}
    if len(blocks) > 1:
        kinds = list(blocks.values())
        held = ", ".join(f"{kinds.count(kind)} {kind}{'s' * (kinds.count(kind) > 1)}" for kind in dict.fromkeys(kinds))
        raise UsageError("cannot import several objects at once", f"the file holds {held}", _SPLIT)
    only = next(iter(blocks), b"")
    if _RSA_PSS.match(_der(only) if only else data):
        why = "tokens cannot keep its restriction to PSS signatures"
        raise UsageError("cannot import this RSA-PSS key", why, "create a key without it: hsmctl key generate RSA")
    return only + b"\n" if only else data


def readable_text(data: bytes) -> bytes:
    """The file as UTF-8 without a byte-order mark, if it is text; binary files stay unchanged.

    Raises:
        UsageError: The text has another encoding than its byte-order mark says.
    """
    if data.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"-\0-\0" in data:
        return decoded(data, "the key file").encode()
    return data


def written_secret(data: bytes, lengths: tuple[int, ...]) -> bytes:
    """A secret key, decoded if the file holds it as hexadecimal or base64 text instead of raw bytes."""
    text = b"".join(data.split())
    if re.fullmatch(rb"(?:0x)?[0-9a-fA-F]+", text):
        digits = text.removeprefix(b"0x")
        if len(digits) // 2 in lengths and len(digits) % 2 == 0:
            return binascii.unhexlify(digits)
    if len(data) not in lengths and re.fullmatch(rb"[A-Za-z0-9+/]+={0,2}", text) and len(text) % 4 == 0:
        raw = base64.b64decode(text)
        return raw if len(raw) in lengths else data
    return data


def _kind(label: bytes) -> str:
    for kind in ("private key", "public key", "certificate request", "certificate"):
        if kind.upper().encode() in label:
            return kind
    return label.decode().lower()


def _refuse_other_formats(data: bytes) -> None:
    """Name the formats that are not imported, with the command that converts them."""
    if data[:1] == b"\x30" and b"\x02\x01\x03" in data[:8] and _PKCS7_DATA in data[:40]:
        found, fix = "a PKCS#12 file", "openssl pkcs12 -in FILE -nocerts -out key.pem, then import key.pem"
    elif data.startswith(b"\xfe\xed\xfe\xed"):
        found, fix = "a Java keystore", "keytool -importkeystore -srckeystore FILE -destkeystore new.p12, then openssl"
    elif data.startswith(b"PuTTY-User-Key-File"):
        found, fix = "a PuTTY key", "puttygen FILE -O private-openssh -o key.pem, then import key.pem"
    elif b"-----BEGIN PGP" in data:
        found, fix = "an OpenPGP key", "tokens do not store it"
    elif b"-----BEGIN PKCS7" in data:
        found, fix = "a PKCS#7 file", "openssl pkcs7 -in FILE -print_certs -out certificates.pem"
    elif b"CERTIFICATE REQUEST-----" in data:
        found, fix = "a certificate signing request", "import the certificate that the CA issues for it"
    else:
        return
    raise UsageError("cannot import this file", f"it is {found}", fix)


def _der(block: bytes) -> bytes:
    """The content of a PEM block, as far as it can be decoded."""
    lines = [line for line in block.splitlines()[1:-1] if b":" not in line]
    try:
        return base64.b64decode(b"".join(lines))
    except binascii.Error:
        return b""
