"""Converts documents to JSON values and writes indented JSON."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from datetime import UTC, datetime
from enum import Enum, IntEnum


def encoded(value: object) -> object:
    """The value as JSON types: bytes in hex, times in RFC 3339 UTC, enumerations in lower case, keys in order.

    Raises:
        TypeError: the type cannot be converted.
    """
    match value:
        case IntEnum():
            return int(value)
        case Enum():
            return str(value.value).lower()
        case None | str() | int() | float():
            return value
        case tuple() | list():
            return [encoded(each) for each in value]
        case _ if is_dataclass(value) and not isinstance(value, type):
            return {each.name: encoded(getattr(value, each.name)) for each in fields(value)}
        case bytes():
            return value.hex()
        case datetime():
            return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
        case Mapping():
            return {str(name): encoded(each) for name, each in value.items()}
    raise TypeError(f"no JSON for {type(value).__name__}")


def indented(value: object) -> str:
    """The JSON text of what `encoded` makes of the value, indented by two spaces."""
    return json.dumps(encoded(value), indent=2)
