"""A stored summary of a journal: gzip of a line with the format and the SHA-256 of the rest, and one line of JSON."""

from __future__ import annotations

import json
import zlib
from collections.abc import Callable, Mapping
from hashlib import sha256
from typing import Any, TypeVar

from hsmctl.change.rules.summary import FORMAT

T = TypeVar("T")

_GZIP = 31
_LARGEST = 256 << 20
"""Bytes that are unpacked."""


def pack_summary(values: Mapping[str, Any]) -> bytes:
    """Return the content of a file with these values."""
    document = json.dumps(values, separators=(",", ":")).encode()
    return zlib.compress(_heading(document) + b"\n" + document, wbits=_GZIP)


def unpack_summary(content: bytes, restore: Callable[[Mapping[str, Any]], T]) -> T | None:
    """Return what `restore` makes of a file's values; None if the file is damaged or has another format."""
    try:
        heading, _, document = zlib.decompressobj(_GZIP).decompress(content, _LARGEST).partition(b"\n")
        if heading != _heading(document):
            return None
        return restore(json.loads(document))
    except (zlib.error, AttributeError, KeyError, RecursionError, TypeError, ValueError):
        return None


def _heading(document: bytes) -> bytes:
    return f"summary {FORMAT} {sha256(document).hexdigest()}".encode()
