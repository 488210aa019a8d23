"""Parses TOML and JSON from files that may be damaged or hostile.

Documents that would exhaust time, memory or the stack are refused. Every fault becomes one kind of error with a
readable reason: UsageError for TOML, and ValueError for JSON.
"""

import re
from collections.abc import Callable
from typing import Any

from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import lookalike

_LONG_KEY = re.compile(r"""^[ \t\[]*(?:[\w"'-]+[ \t]*\.[ \t]*){20}""", re.MULTILINE)
"""A key with more than 20 parts; `tomllib` takes minutes for one with thousands."""
MOST_OBJECTS = 1_000_000
"""The limit on objects and lists in a JSON document. Each needs up to 60 times its bytes in memory, so a limit on the
file's size is not enough."""
MOST_VALUES = 4_000_000


class TooManyValues(ValueError):
    """A JSON document exceeds `MOST_OBJECTS` or `MOST_VALUES`."""


def toml_document(text: str, name: str, number: Callable[[str], object] = float) -> dict[str, Any]:
    """Parse TOML text.

    Raises UsageError if it is invalid. The hint names any lookalike character, such as a typographic quote.

    Args:
        name: The file's name, for the error.
        number: Converts numbers that have a fraction.
    """
    import tomllib

    try:
        document = None if _LONG_KEY.search(text) else tomllib.loads(text, parse_float=number)
    except RecursionError:
        document = None
    except ValueError as error:
        line = re.search(r"at line (\d+)", str(error))
        odd_character = lookalike(text.split("\n")[int(line[1]) - 1] if line else text)
        hint = f"replace {odd_character}, with the plain ASCII character" if odd_character else "correct the file"
        raise UsageError(name, f"not TOML: {str(error).partition(';')[0]}", hint) from error
    if document is None:
        raise UsageError(name, "not TOML: nested too deeply", "correct the file")
    return document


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


def _count(text: str | bytes, character: str) -> int:
    """Count a character in the unparsed text, including its occurrences within strings."""
    if isinstance(text, bytes):
        return text.count(character.encode())
    return text.count(character)
