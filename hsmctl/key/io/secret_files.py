"""Reads a key that is plain bytes, for `key import`, from a binary file or from hex or base64 text.

A text file can also be the key itself, like a password. A wrong guess would import another key without any error, so a
file that can be read in two ways is refused until the operator gives --encoding.
"""

from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE, BOM_UTF32_BE
from collections.abc import Sequence

from hsmctl.base.errors import UsageError
from hsmctl.base.pem import from_base64, from_hex, text_of
from hsmctl.base.text_file import decode_text, zero_bytes_error

_MIN_ENCODED_KEY_BYTES = 16
"""Text that decodes to at least this many bytes is probably an encoded key, not a word."""


def secret_bytes(data: bytes, encoding: str, lengths: Sequence[int] = ()) -> bytes:
    """Return the key's bytes from the content of a file.

    Raises UsageError if the file does not have this encoding, or could have several.

    Args:
        encoding: "raw" takes every byte; "text" takes the text without final newlines; "hex" and "base64" decode it.
            "auto" takes the file as raw unless it is at least four characters of printable ASCII, whose encoding is
            then detected, or a line of other text, which is refused.
        lengths: The lengths in bytes that the key's type allows; empty for any.
    """
    if encoding == "raw":
        return data
    if encoding == "text":
        return decode_text(data, "the key file").rstrip("\n").encode()
    text = text_of(data, "the key file").strip()
    if encoding == "auto":
        is_text = text.isascii() and "".join(text.split()).isprintable() and len(text) >= 4
        if is_text:
            return _detect_and_decode(data, text, lengths)
        if _is_line_in_utf_16(data):
            raise zero_bytes_error("the key file")
        if _is_line_of_text(data):
            raise _padded_text_error()
        return data
    secret = from_hex(text) if encoding == "hex" else from_base64(text)
    if not secret:
        raise UsageError(f"--encoding {encoding}", f"the file is not {encoding} text", "check the file")
    return secret


def _detect_and_decode(data: bytes, text: str, lengths: Sequence[int]) -> bytes:
    """Decide whether a text file is hex, base64 or the key itself, and raise UsageError if that is ambiguous.

    The text is decoded as hex, or else as base64. Hex, and base64 that ends in "=", count as *clearly encoded*, because
    a password rarely looks like that. For AES, 32 hex digits thus give a key of 16 bytes, but 32 other letters are
    refused: they are also base64 for 24 bytes.

    Args:
        lengths: The lengths that the key's type allows; empty for any.
    """
    encoding = "hex"
    decoded = from_hex(text)
    if not decoded:
        encoding = "base64"
        decoded = from_base64(text)
    nothing_stripped = data == text.encode()
    is_clearly_encoded = encoding == "hex" or text.endswith("=")
    if len(decoded) in lengths and (is_clearly_encoded or len(text) not in lengths):
        return decoded
    if lengths and len(text) not in lengths:
        if decoded:
            why = f"the file is {encoding} text for {len(decoded)} bytes"
        else:
            why = "the file is text, but not hex or base64"
        raise UsageError("cannot read the key", why, f"such a key has {' or '.join(map(str, lengths))} bytes")
    if len(decoded) in lengths or len(decoded) >= _MIN_ENCODED_KEY_BYTES:
        why = f"the file could be {encoding} for {len(decoded)} bytes, or a key of {len(text)} characters"
        raise UsageError("which encoding?", why, f"--encoding {encoding}, or --encoding text")
    if not nothing_stripped:
        raise _padded_text_error()
    return data


def _is_line_in_utf_16(data: bytes) -> bool:
    """Recognize a line outside ASCII or in UTF-32, which would otherwise become the key with its zero bytes."""
    has_mark = data.startswith((BOM_UTF16_LE, BOM_UTF16_BE, BOM_UTF32_BE))
    if data.endswith((b"\n\0", b"\0\n")):
        return has_mark or data.count(0) > 1
    return has_mark and 4 * data.count(0) > len(data)


def _is_line_of_text(data: bytes) -> bool:
    """Recognize what an editor has saved, also in Latin-1. Of random bytes, about half are no UTF-8."""
    text = text_of(data)
    characters = "".join(text.split())
    is_legible = characters.isprintable() and 5 * characters.count("\N{REPLACEMENT CHARACTER}") < len(characters)
    return is_legible and (text != text.strip() or data.startswith(BOM_UTF8))


def _padded_text_error() -> UsageError:
    why = "the file is text with a newline, spaces or a byte-order mark, which may not be part of the key"
    return UsageError("which encoding?", why, "--encoding text to strip them, or --encoding raw to use every byte")
