"""Packs and unpacks the stored summary of a journal, for the local cache file and for a team's bucket.

The summary can always be rebuilt from the records, so content that is damaged or has another format is ignored instead
of being an error.

The content is gzip of two lines: `summary FORMAT SHA256`, and the JSON that this hash covers.
"""

import json
import zlib
from collections.abc import Callable, Mapping
from hashlib import sha256
from typing import Any

from hsmctl.change.rules.summary import FORMAT

_GZIP = 31
"""The value of zlib's `wbits` that selects the gzip format."""
_MAX_UNPACKED_BYTES = 256 << 20
"""The most bytes that are decompressed."""


def pack_summary(values: Mapping[str, Any]) -> bytes:
    """Return the content of a file with these values."""
    document = json.dumps(values, separators=(",", ":")).encode()
    return zlib.compress(_heading(document) + b"\n" + document, wbits=_GZIP)


def unpack_summary[T](content: bytes, restore: Callable[[Mapping[str, Any]], T]) -> T | None:
    """Return what `restore` makes of a file's values; None if the file is damaged or has another format."""
    try:
        heading, _, document = zlib.decompressobj(_GZIP).decompress(content, _MAX_UNPACKED_BYTES).partition(b"\n")
        if heading != _heading(document):
            return None
        return restore(json.loads(document))
    except zlib.error, AttributeError, KeyError, RecursionError, TypeError, ValueError:
        return None


def _heading(document: bytes) -> bytes:
    return f"summary {FORMAT} {sha256(document).hexdigest()}".encode()
