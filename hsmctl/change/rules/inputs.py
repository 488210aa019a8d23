"""Converts between the typed parameters of a step or precondition and the texts that a plan stores.

A plan is written to the journal so that another process can resume it, and so its `inputs` are only strings. Each kind
of step is a subclass of `Inputs`; so is a group of inputs that several steps share, or that other areas read.
For example, the fields `count=2, zones=("a", "b")` are stored as `{"count": "2", "zones": "a b"}`.
"""

from collections.abc import Mapping
from dataclasses import MISSING, dataclass, fields
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import Any, Self, TypeAliasType, get_args, get_origin, get_type_hints

from hsmctl.base.errors import Conflict


@dataclass(frozen=True, kw_only=True)
class Inputs:
    """The base of a dataclass with the inputs of one kind of step; the names of its fields are stored.

    A field is text, a flag, a number, an enum of texts, or a tuple of words, which is stored with blanks between them.
    A field that is None or False is not stored. One that older plans lack needs a default. The fields of a field that
    is itself an `Inputs` are stored beside the others.
    """

    def stored(self) -> dict[str, str]:
        """Return the fields as texts, for the `inputs` of a `Step` or a `Precondition`."""
        texts: dict[str, str] = {}
        for name in (field.name for field in fields(self) if field.init):
            value = getattr(self, name)
            if isinstance(value, Inputs):
                texts |= value.stored()
            elif value is not None and value is not False:
                texts[name] = _to_text(value)
        return texts

    @classmethod
    def of(cls, stored: Mapping[str, str]) -> Self:
        """Parse stored inputs; names for which the class has no field are ignored.

        Raises Conflict if a value is missing or invalid.
        """
        values: dict[str, Any] = {}
        inputs_class: type = cls
        types = _field_types(inputs_class)
        for field in (field for field in fields(cls) if field.init):
            kind = types[field.name]
            if isinstance(kind, type) and issubclass(kind, Inputs):
                values[field.name] = kind.of(stored)
            elif field.name in stored:
                values[field.name] = _parse_value(kind, field.name, stored[field.name])
            elif field.default is MISSING:
                raise _unreadable_step_error(f"it has no {field.name}")
        return cls(**values)


@cache
def _field_types(inputs_class: type) -> Mapping[str, Any]:
    """Return the type of each field by its name. Python evaluates the annotations for this, which is slow."""
    return get_type_hints(inputs_class)


def _to_text(value: object) -> str:
    if value is True:
        return "yes"
    if isinstance(value, str) and not isinstance(value, Enum):
        return value  # `str` would turn a suggested command into plain text
    if isinstance(value, tuple):
        return " ".join(value)
    return str(value)


def _parse_value(kind: Any, name: str, text: str) -> object:  # noqa: ANN401 - an annotation
    """Parse a stored text as a value of the annotation `kind`; `name` is the field's, for the error."""
    if isinstance(kind, TypeAliasType):
        return _parse_value(kind.__value__, name, text)
    if isinstance(kind, UnionType):
        (member,) = (member for member in get_args(kind) if member is not NoneType)
        return _parse_value(member, name, text)
    if kind is str and isinstance(text, str):
        return text
    try:
        if get_origin(kind) is tuple:
            return tuple(text.split())
        return kind(text)
    except ValueError as error:
        raise _unreadable_step_error(f"its {name} is {text!r}") from error


def _unreadable_step_error(why: str) -> Conflict:
    return Conflict("a stored step cannot be read", why, "use the hsmctl that planned it, or abandon the operation")
