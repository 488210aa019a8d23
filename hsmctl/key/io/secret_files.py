"""Reads keys that are plain bytes, from binary files and from hexadecimal or base64 text.

Text can also be the key itself. If a file has two readings, it is refused until the encoding is given.
"""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.base.errors import UsageError
from hsmctl.base.pem import from_base64, from_hex, text_of
from hsmctl.base.text_file import decoded

_SHORTEST = 16
"""Bytes from which text that can be decoded is probably an encoded key and not a word."""


def secret_bytes(data: bytes, encoding: str, lengths: Sequence[int] = ()) -> bytes:
    """The key in a file. `encoding` is raw, text, hex, base64 or auto; `lengths` are those that the type allows.

    Raises:
        UsageError: The file does not have this encoding, or it could have several.
    """
    if encoding == "raw":
        return data
    if encoding == "text":
        return decoded(data, "the key file").rstrip("\n").encode()
    text = text_of(data).strip()
    if encoding == "auto":
        is_text = text.isascii() and "".join(text.split()).isprintable() and len(text) >= 4
        if is_text:
            return _recognized(data, text, lengths)
        return data
    secret = from_hex(text) if encoding == "hex" else from_base64(text)
    if not secret:
        raise UsageError(f"--encoding {encoding}", f"the file is not {encoding} text", "check the file")
    return secret


def _recognized(data: bytes, text: str, lengths: Sequence[int]) -> bytes:
    encoding = "hex"
    value = from_hex(text)
    if not value:
        encoding = "base64"
        value = from_base64(text)
    is_bare = data == text.encode()
    is_clear = encoding == "hex" or text.endswith("=")
    if len(value) in lengths and (is_clear or len(text) not in lengths):
        return value
    if lengths and len(text) not in lengths:
        if value:
            why = f"the file is {encoding} text for {len(value)} bytes"
        else:
            why = "the file is text, but not hex or base64"
        raise UsageError("cannot read the key", why, f"such a key has {' or '.join(map(str, lengths))} bytes")
    looks_encoded = len(value) >= _SHORTEST and (is_clear or not is_bare)
    if len(value) in lengths or looks_encoded:
        why = f"the file could be {encoding} for {len(value)} bytes, or a key of {len(text)} characters"
        raise UsageError("which encoding?", why, f"--encoding {encoding}, or --encoding text")
    if not is_bare:
        why = "the file is text with a newline, spaces or a byte-order mark, which may not be part of the key"
        raise UsageError("which encoding?", why, "--encoding text to strip them, or --encoding raw to use every byte")
    return data
