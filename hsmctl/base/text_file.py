"""Reads text files as editors, spreadsheets and Windows save them; every reader of text files uses this module.

UTF-8 is accepted, with or without a byte-order mark. Other encodings are refused, because guessing could
change a name or a password without notice. A file beyond the limit is refused before it is read to the end.
"""

import re
import unicodedata
from pathlib import Path
from typing import BinaryIO

from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import exact_size

_UTF_16_START = re.compile(rb"(?:\xff\xfe|\xfe\xff)?\0?(?:[\t\n\r -~]\0){4}")
"""Four characters of ASCII in UTF-16. Where binary input is allowed, such a file must not pass for it."""
_LOOKALIKES = frozenset("\u2018\u2019\u201c\u201d\u201e\u2013\u2014\u2212\u2026")
"""Quotes, dashes and dots that word processors put in place of typed ones."""


MIB = 1024 * 1024
LARGEST = MIB
"""The size limit of files that people write, such as configurations, certificates and scenarios."""
LARGEST_DOCUMENT = 64 * MIB
"""The size limit of files that hsmctl writes and reads back, such as snapshots and baselines."""


def read_text(path: Path, largest: int = LARGEST) -> str:
    """Return the text of a file, decoded by `decode_text`.

    Raises OSError if it cannot be read, and UsageError if it exceeds `largest` bytes or is not UTF-8.
    """
    return decode_text(read_bytes(path, largest), str(path))


def read_bytes(path: Path, largest: int = LARGEST) -> bytes:
    """Return the content of a file, pipe or device.

    Raises OSError if it cannot be read, and UsageError if it exceeds `largest` bytes.
    """
    with path.open("rb") as stream:
        return read_limited(stream, str(path), largest)


def read_limited(stream: BinaryIO, name: str, largest: int = LARGEST) -> bytes:
    """Read a stream to its end. `name` is what the error calls it.

    Raises UsageError, without reading the rest, if it exceeds `largest` bytes.
    """
    data = stream.read(largest + 1)
    if len(data) > largest:
        raise UsageError(name, f"larger than {exact_size(largest)}", "check that it is the right file")
    return data


def decode_text(data: bytes, name: str, *, strict: bool = True) -> str:
    """Decode a file's content, drop its byte-order mark, and convert all line ends to newlines.

    Raises UsageError if the encoding is not UTF-8.

    Args:
        name: What the error calls the file.
        strict: If false, undecodable bytes are replaced instead. They do not matter in logs or around certificates.
    """
    if _UTF_16_START.match(data) or (strict and b"\0" in data):
        raise zero_bytes_error(name)
    try:
        text = data.decode("utf-8-sig", "strict" if strict else "replace")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        why = f"line {line} is not UTF-8: byte 0x{error.object[error.start]:02x}"
        raise UsageError(name, why, "save the file as UTF-8") from None
    return text.replace("\r\n", "\n").replace("\r", "\n")


def zero_bytes_error(name: str) -> UsageError:
    """Return the error for a text that Windows has probably saved as UTF-16."""
    return UsageError(name, "it has zero bytes, as UTF-16 has", "save the file as UTF-8")


def lookalike(text: str) -> str:
    """Name the first character that is invisible or looks like another, such as a no-break space.

    Returns an empty string if there is none. Errors use it to explain why a line that looks right cannot be parsed.
    """
    for char in filter(lambda char: not char.isascii(), text):
        blank = unicodedata.category(char) in ("Cc", "Cf", "Zs", "Zl", "Zp")
        if blank or char in _LOOKALIKES or unicodedata.east_asian_width(char) == "F":
            return f"U+{ord(char):04X}, {unicodedata.name(char, 'control character').lower()}"
    return ""
