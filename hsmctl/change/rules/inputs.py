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
        values = {each.name: getattr(self, each.name) for each in fields(self)}
        return {
            name: " ".join(value) if isinstance(value, tuple) else str(value)
            for name, value in values.items()
            if value is not None
        }

    @classmethod
    def of(cls, stored: Mapping[str, str]) -> Self:
        """The values of stored inputs; those without a field are ignored.

        Raises:
            Conflict: a value is missing or invalid.
        """
        values: dict[str, Any] = {}
        types = get_type_hints(cls)
        for each in fields(cls):
            if each.name in stored:
                values[each.name] = _value(types[each.name], each.name, stored[each.name])
            elif each.default is MISSING:
                raise _damaged(f"it has no {each.name}")
        return cls(**values)


def _value(kind: Any, name: str, text: str) -> object:  # noqa: ANN401 - an annotation
    if isinstance(kind, UnionType):
        (kind,) = (each for each in get_args(kind) if each is not NoneType)
    try:
        return tuple(text.split()) if get_origin(kind) is tuple else kind(text)
    except ValueError as error:
        raise _damaged(f"its {name} is {text!r}") from error


def _damaged(why: str) -> Conflict:
    return Conflict("a stored step cannot be read", why, "use the hsmctl that planned it, or abandon the operation")
