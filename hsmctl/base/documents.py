"""Parses TOML and JSON documents that come from files; whatever is wrong with a document is one kind of error."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import lookalike

_LONG_KEY = re.compile(r"""^[ \t\[]*(?:[\w"'-]+[ \t]*\.[ \t]*){20}""", re.MULTILINE)
"""A key with more than 20 parts; `tomllib` takes minutes for one with thousands."""
_FAULTS = {
    r"missing \d+ required .*?('\w+')": r"an entry has no field \1",
    r"unexpected keyword argument ('\w+')": r"an entry has the unknown field \1",
    r"indices must be|not subscriptable|must be a mapping|has no attribute": "expected an object",
    r"not iterable": "expected a list",
    r"fromisoformat": "a timestamp is not a string",
}
"""What Python says about values of the wrong type, in the words of JSON."""
MOST_OBJECTS = 1_000_000
"""The objects and lists of a JSON document. Each needs up to 60 times its bytes in memory, so its size is no limit."""
MOST_VALUES = 4_000_000


class TooManyValues(ValueError):
    """A JSON document is past `MOST_OBJECTS` or `MOST_VALUES`."""


def toml_document(text: str, name: str, number: Callable[[str], object] = float) -> dict[str, Any]:
    """Parse TOML; `name` is the file in the error, and `number` converts numbers with a fraction.

    Raises:
        UsageError: the text is not TOML; says why, and names a character that only looks right.
    """
    import tomllib

    try:
        found = None if _LONG_KEY.search(text) else tomllib.loads(text, parse_float=number)
    except RecursionError:
        found = None
    except ValueError as error:
        line = re.search(r"at line (\d+)", str(error))
        odd = lookalike(text.split("\n")[int(line[1]) - 1] if line else text)
        hint = f"replace {odd}, with the plain ASCII character" if odd else "correct the file"
        raise UsageError(name, f"not TOML: {str(error).partition(';')[0]}", hint) from error
    if found is None:
        raise UsageError(name, "not TOML: nested too deeply", "correct the file")
    return found


def json_document(text: str | bytes) -> Any:  # noqa: ANN401 - anything JSON may hold
    """Parse JSON.

    Raises:
        ValueError: the text is not JSON, or nested too deeply, or has too many values.
    """
    import json

    if not text.strip():
        raise ValueError("the file is empty")
    if _count(text, "{") + _count(text, "[") > MOST_OBJECTS:
        raise TooManyValues(f"it has more than {MOST_OBJECTS:,} objects and lists")
    if _count(text, ",") > MOST_VALUES:
        raise TooManyValues(f"it has more than {MOST_VALUES:,} values")
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("nested too deeply") from None
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is not UTF-8: byte 0x{error.object[error.start]:02x}") from None


def _count(text: str | bytes, sign: str) -> int:
    """Count a sign without parsing, so also within strings."""
    if isinstance(text, bytes):
        return text.count(sign.encode())
    return text.count(sign)


def reading_fault(error: Exception) -> str:
    """Why a JSON document could not be read as the expected values."""
    if isinstance(error, KeyError):
        return f"the field {error} is missing"
    if isinstance(error, ValueError):
        return str(error)
    for pattern, fault in _FAULTS.items():
        if found := re.search(pattern, str(error)):
            return found.expand(fault)
    return "a field has an invalid value"
