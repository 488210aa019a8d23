"""Converts documents to JSON values and writes indented JSON.

Optimized for documents with hundreds of thousands of values, such as a matrix of all clients, HSMs and ports: the most
frequent types are checked first, and the fields of a class are looked up once.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from datetime import UTC, datetime
from enum import Enum, IntEnum
from functools import cache
from json.encoder import encode_basestring_ascii
from typing import Any

_AS_THEY_ARE = frozenset({str, int, float, bool, type(None)})
_CONSTANTS = {None: "null", True: "true", False: "false"}
_SCALARS: Mapping[type, Callable[[Any], str]] = {
    str: encode_basestring_ascii,
    int: str,
    bool: _CONSTANTS.__getitem__,
    type(None): _CONSTANTS.__getitem__,
    bytes: lambda value: f'"{value.hex()}"',
}
_SMALL = 1000
"""The longest text of a dataclass that is kept for its next occurrence."""


def encoded(value: object) -> object:
    """The value as JSON types: bytes in hex, times in RFC 3339 UTC, enumerations in lower case, keys in order.

    Raises:
        TypeError: the type cannot be converted.
    """
    kind: type = type(value)
    if kind in _AS_THEY_ARE:
        return value
    if isinstance(value, tuple | list):
        return [encoded(each) for each in value]
    names = _field_names(kind)
    if names is not None:
        return {name: encoded(getattr(value, name)) for name in names}
    return _encoded_rarely(value)


def _encoded_rarely(value: object) -> object:
    match value:
        case IntEnum():
            return int(value)
        case Enum():
            return str(value.value).lower()
        case bool() | int() | float() | str():
            return value
        case bytes():
            return value.hex()
        case datetime():
            return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
        case Mapping():
            return {str(name): encoded(each) for name, each in value.items()}
    raise TypeError(f"no JSON for {type(value).__name__}")


@cache
def _field_names(kind: type) -> tuple[str, ...] | None:
    """The field names of a dataclass, or None for any other class."""
    return tuple(each.name for each in fields(kind)) if is_dataclass(kind) else None


def indented(value: object) -> str:
    """The JSON text of what `encoded` makes of the value, as json.dumps indents it by two spaces.

    Raises:
        TypeError: a type cannot be converted.
    """
    return _text(value, "\n", {})


def _text(value: object, newline: str, known: dict[tuple[int, str], str]) -> str:
    """The text of a value on this level; `known` has that of small dataclasses, which many rows share, by their id."""
    kind: type = type(value)
    if write := _SCALARS.get(kind):
        return write(value)
    inner = newline + "  "
    if isinstance(value, tuple | list):
        return _between("[]", [_text(each, inner, known) for each in value], newline)
    if (names := _field_names(kind)) is not None:
        if (text := known.get((id(value), newline))) is None:
            rows = [f'"{name}": {_text(getattr(value, name), inner, known)}' for name in names]
            if len(text := _between("{}", rows, newline)) < _SMALL:
                known[id(value), newline] = text
        return text
    if isinstance(value, Mapping):
        items = [f"{encode_basestring_ascii(str(name))}: {_text(each, inner, known)}" for name, each in value.items()]
        return _between("{}", items, newline)
    return json.dumps(_encoded_rarely(value))


def _between(brackets: str, rows: list[str], newline: str) -> str:
    inner = newline + "  "
    return f"{brackets[0]}{inner}{f',{inner}'.join(rows)}{newline}{brackets[1]}" if rows else brackets
