"""Converts dataclasses and other results to JSON, in the same way for `-o json` and for stored files."""

import json
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from datetime import UTC, datetime
from enum import Enum, IntEnum


def json_value(value: object) -> object:
    """Convert a value recursively to the types that `json.dumps` accepts.

    Bytes become hex, times RFC 3339 in UTC, and enumerations their value in lower case. Fields and keys keep their
    order. Raises TypeError for a type that cannot be converted.
    """
    match value:
        case IntEnum():
            return int(value)
        case Enum():
            return str(value.value).lower()
        case None | str() | int() | float():
            return value
        case tuple() | list():
            return [json_value(element) for element in value]
        case _ if is_dataclass(value) and not isinstance(value, type):
            return {field.name: json_value(getattr(value, field.name)) for field in fields(value)}
        case bytes():
            return value.hex()
        case datetime():
            return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
        case Mapping():
            return {str(name): json_value(element) for name, element in value.items()}
    raise TypeError(f"no JSON for {type(value).__name__}")


def json_text(value: object) -> str:
    """Return the value as JSON text that is indented by two spaces."""
    return json.dumps(json_value(value), indent=2)
