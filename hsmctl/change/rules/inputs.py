"""The inputs of steps and preconditions as typed values, which a plan stores as text."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import MISSING, dataclass, fields
from types import NoneType, UnionType
from typing import Any, Self, get_args, get_origin, get_type_hints

from hsmctl.base.errors import Conflict


@dataclass(frozen=True, kw_only=True)
class Inputs:
    """The base of a dataclass with the inputs of one kind of step; the names of its fields are stored.

    A field is text, a whole number, an enum of texts, or a tuple of words, which is stored with blanks between them.
    A field that is None is not stored. One that older plans lack needs a default.
    """

    def stored(self) -> dict[str, str]:
        """The inputs of a `Step` or a `Precondition`."""
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        return {name: _text(value) for name, value in values.items() if value is not None}

    @classmethod
    def of(cls, stored: Mapping[str, str]) -> Self:
        """The values of stored inputs; those without a field are ignored.

        Raises:
            Conflict: a value is missing or invalid.
        """
        values: dict[str, Any] = {}
        types = get_type_hints(cls)
        for field in fields(cls):
            if field.name in stored:
                values[field.name] = _value(types[field.name], field.name, stored[field.name])
            elif field.default is MISSING:
                raise _damaged(f"it has no {field.name}")
        return cls(**values)


def _text(value: object) -> str:
    if isinstance(value, tuple):
        return " ".join(value)
    return str(value)


def _value(kind: Any, name: str, text: str) -> object:  # noqa: ANN401 - an annotation
    if isinstance(kind, UnionType):
        (kind,) = (member for member in get_args(kind) if member is not NoneType)
    try:
        if get_origin(kind) is tuple:
            return tuple(text.split())
        return kind(text)
    except ValueError as error:
        raise _damaged(f"its {name} is {text!r}") from error


def _damaged(why: str) -> Conflict:
    return Conflict("a stored step cannot be read", why, "use the hsmctl that planned it, or abandon the operation")
