"""Reads certificates and keys from PEM (RFC 7468), DER, hex or base64 files that operators supply.

PEM is accepted even after an editor, a mail program, or a YAML or JSON file has changed its line breaks and
indentation. `PemBlock.pem` restores the usual layout for stricter parsers.
"""

import base64
import binascii
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import decode_text, read_bytes, zero_bytes_error

_BEGIN = "-----BEGIN "
_BOUNDARY = re.compile(r"-----(BEGIN|END) ([A-Z0-9#. ]{1,40})-----")
_HEADER = re.compile(r"(?:Proc-Type|DEK-Info): *[\w,-]+", re.ASCII)
_LAYOUT = re.compile(r"\\[rn]|[\s\u200b\ufeff]")
"""Matches what may stand between base64 characters: whitespace, invisible characters and escaped line ends."""
_DER_CERTIFICATE = re.compile(rb"\x30\x82..\x30[\x81\x82]", re.DOTALL)
_DER_LENGTH = rb"(?:[\x00-\x7f]|\x81.|\x82..)"
_DER_REQUEST = re.compile(rb"\x30%b\x30%b\x02\x01\x00\x30(?:\x00|%b\x31)" % ((_DER_LENGTH,) * 3), re.DOTALL)
"""Matches the start of a certificate request: version 0, then the subject's name. A certificate has no name there."""
_CONTROL = re.compile(r"[\x00-\x08\x0e-\x19\x1b-\x1f]")


class PemBlock(NamedTuple):
    """One object of a PEM file."""

    label: str
    der: bytes
    headers: tuple[str, ...] = ()
    """The header lines that say how a key in OpenSSL's traditional format is encrypted."""

    @property
    def pem(self) -> bytes:
        """The block in the usual layout."""
        headers = "".join(f"{header}\n" for header in self.headers) + "\n" * bool(self.headers)
        body = re.sub(".{1,64}", r"\g<0>\n", base64.b64encode(self.der).decode())
        return f"-----BEGIN {self.label}-----\n{headers}{body}-----END {self.label}-----\n".encode()


def text_of(data: bytes, name: str = "the file") -> str:
    """Decode a file's content as text; return an empty string if it is binary.

    Raises UsageError for UTF-16, also if PowerShell's `>>` has appended it to a file in ASCII.
    """
    if _BEGIN.encode("utf-16-le") in data:
        raise zero_bytes_error(name)
    text = decode_text(data, name, strict=False).replace("\xa0", " ").rstrip("\0\x1a")
    return "" if _CONTROL.search(text) else text


def pem_blocks(data: bytes, name: str = "the PEM file") -> list[PemBlock]:
    """Return the PEM blocks of a file in their order. `name` is what errors call the file.

    Raises UsageError if a block is incomplete or damaged.
    """
    return list(_parse_blocks(text_of(data, name), name))


def read_certificates(path: Path) -> str:
    """Return the certificates and certificate requests of a PEM or DER file as normalized PEM.

    A private key in the same file is left out. The text of a file without PEM is returned unchanged, for the caller's
    parser to refuse.

    Raises OSError if the file cannot be read, and UsageError if it is too large, is damaged or holds only other blocks.
    """
    data = read_bytes(path)
    if _DER_REQUEST.match(data):
        blocks = [PemBlock("CERTIFICATE REQUEST", data)]
    elif _DER_CERTIFICATE.match(data):
        blocks = [PemBlock("CERTIFICATE", data)]
    else:
        blocks = pem_blocks(data, str(path))
    if not blocks:
        return decode_text(data, str(path), strict=False)
    certificates = "".join(block.pem.decode() for block in blocks if "CERTIFICATE" in block.label)
    if not certificates:
        is_bundle = blocks[0].label == "PKCS7"
        hint = "convert it: openssl pkcs7 -print_certs -in FILE" if is_bundle else "check that it is the right file"
        raise UsageError(str(path), f"it holds a {blocks[0].label} block and no certificate", hint)
    return certificates


def from_hex(text: str) -> bytes:
    """Decode hexadecimal text, which may have `0x`, colons, commas and blanks; empty for other text.

    In a list such as `0x1, 0x2f`, an item with one digit is a whole byte.
    """
    if text.lower().count("0x") > 1:
        text = re.sub(r"\b0[xX]([0-9a-fA-F])\b", r"0x0\1", text)
    digits = re.sub(r"\b0[xX]|[\s:,]", "", text)
    if len(digits) % 2 == 0 and re.fullmatch("[0-9a-fA-F]+", digits):
        return bytes.fromhex(digits)
    return b""


def from_base64(text: str) -> bytes:
    """Decode base64 or base64url, with or without padding and line ends; empty for other text."""
    letters = _LAYOUT.sub("", text).rstrip("=").replace("-", "+").replace("_", "/")
    try:
        return base64.b64decode(letters.encode() + b"=" * (-len(letters) % 4), validate=True)
    except binascii.Error:
        return b""


def binary_of(data: bytes) -> bytes:
    """Decode a file's content if it is hexadecimal or base64 text; return any other content unchanged."""
    text = text_of(data)
    return from_hex(text) or from_base64(text) or data


def _parse_blocks(text: str, name: str) -> Iterator[PemBlock]:
    boundaries = _BOUNDARY.finditer(text)
    for begin in boundaries:
        end = next(boundaries, None)
        if begin[1] != "BEGIN":
            raise _damage_error(name, begin, "has no BEGIN line")
        if end is None or end.groups() != ("END", begin[2]):
            raise _damage_error(name, begin, "has no END line")
        body = text[begin.end() : end.start()]
        der = from_base64(_HEADER.sub("", body))
        if not der:
            raise _damage_error(name, begin, "is not valid base64")
        yield PemBlock(begin[2], der, tuple(_HEADER.findall(body)))


def _damage_error(name: str, boundary: re.Match[str], why: str) -> UsageError:
    line = boundary.string.count("\n", 0, boundary.start()) + 1
    return UsageError(f"cannot read {name}", f"the {boundary[2]} at line {line} {why}", "copy the whole file again")
