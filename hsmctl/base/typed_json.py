"""Converts parsed JSON to dataclasses and other values, as their type annotations say.

Times are RFC 3339 and become UTC, durations are seconds, bytes are hex, and a NamedTuple is a list. A field with a
default may be absent or null, so files of earlier releases open. Unknown members are ignored.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from enum import Enum
from functools import cache, partial
from inspect import isroutine, signature
from types import UnionType
from typing import Any, TypeAliasType, cast, get_args, get_origin, get_type_hints

from hsmctl.base.text_format import printable, short_label

type _Reader = Callable[[Any], Any]

_JSON_TYPES: Mapping[type, str] = {
    str: "text",
    int: "a whole number",
    bool: "true or false",
    list: "a list",
    dict: "an object",
}
_ENCODED: Mapping[type, tuple[str, _Reader]] = {
    datetime: ("a time", lambda text: datetime.fromisoformat(text).astimezone(UTC)),
    timedelta: ("a number of seconds", lambda seconds: timedelta(seconds=seconds)),
    bytes: ("hex", bytes.fromhex),
}


class JsonMismatch(ValueError):
    """A value does not fit its type. The message names its place, but never the value, which may be secret."""

    def __init__(self, problem: str, *path: str | int) -> None:
        self.problem = problem
        self.path = path
        place = "".join(f"[{step}]" if isinstance(step, int) else f".{short_label(step)}" for step in path)
        subject = f"the field '{printable(place.removeprefix('.'))}'" if path else "the document"
        super().__init__(f"{subject} {problem}")


@dataclass(frozen=True, eq=False)
class StoredForm:
    """How the JSON of a class differs from its fields. Keep it in a constant: a reader is cached for each."""

    kind: type
    names: Mapping[str, str] = field(default_factory=dict)
    """The member's name by the field's name. If it is empty, the field is read from the whole object."""
    types: Mapping[str, object] = field(default_factory=dict)
    """Another type for a field, or a function that converts the type of its only parameter."""
    required: Collection[str] = ()
    """Fields with a default that every release has written, so that their absence is damage."""
    is_list: bool = False
    is_closed: bool = False
    """Whether unknown members are refused."""


def read_as[T](kind: type[T], value: object, *forms: StoredForm) -> T:
    """Convert a JSON value to this type, or raise JsonMismatch."""
    return cast(T, _reader(cast(Any, kind), forms)(value))


def read_member[T](document: object, name: str, kind: type[T], *forms: StoredForm, default: T | None = None) -> T:
    """Convert one member of a JSON object, or raise JsonMismatch. With a `default`, it may be absent or null."""
    members = _expect(dict, document)
    if default is not None and members.get(name) is None:
        return default
    if name not in members:
        raise JsonMismatch("is missing", name)
    return cast(T, _read_at(name, _reader(cast(Any, kind), forms), members[name]))


@cache
def _reader(kind: Any, forms: tuple[StoredForm, ...]) -> _Reader:  # noqa: ANN401 - any annotation
    if isinstance(kind, TypeAliasType):
        return _reader(kind.__value__, forms)
    if kind in (Any, object):
        return lambda value: value
    if kind is float:
        return _read_number
    if kind in _JSON_TYPES:
        return partial(_expect, kind)
    if kind in _ENCODED:
        return partial(_decode, *_ENCODED[kind])
    if origin := get_origin(kind):
        return _generic_reader(origin, get_args(kind), forms)
    if isroutine(kind):
        read_argument = _reader(next(iter(get_type_hints(kind).values())), forms)
        return lambda value: cast(_Reader, kind)(read_argument(value))
    if issubclass(kind, Enum):
        return partial(_decode, "a known word", kind)
    usual_form = StoredForm(kind, is_list=issubclass(kind, tuple))
    return _class_reader(next((form for form in forms if form.kind is kind), usual_form), forms)


def _generic_reader(origin: object, arguments: tuple[Any, ...], forms: tuple[StoredForm, ...]) -> _Reader:
    """Return the reader of `X | None`, a mapping, a tuple, a list or a frozenset."""
    if origin is tuple and ... not in arguments:
        return partial(_read_row, [_reader(argument, forms) for argument in arguments])
    if origin in (dict, Mapping):
        read = _reader(arguments[1], forms)
        return lambda value: {name: _read_at(name, read, member) for name, member in _expect(dict, value).items()}
    read = _reader(arguments[0], forms)
    if origin is UnionType:
        return lambda value: None if value is None else read(value)
    collect = cast(_Reader, origin)
    return lambda value: collect([_read_at(index, read, item) for index, item in enumerate(_expect(list, value))])


def _class_reader(form: StoredForm, forms: tuple[StoredForm, ...]) -> _Reader:
    parameters = signature(form.kind).parameters
    types: dict[str, Any] = {**get_type_hints(form.kind), **form.types}
    readers = {name: _reader(types[name], forms) for name in parameters}
    if form.is_list:
        return lambda value: form.kind(**dict(zip(readers, _read_row(readers.values(), value), strict=True)))
    field_names = {form.names.get(name, name): name for name in parameters}
    required = {name for name, parameter in parameters.items() if parameter.default is parameter.empty}
    required.update(form.required)

    def read_object(value: object) -> object:
        members = _expect(dict, value)
        if form.is_closed and (unknown := members.keys() - field_names):
            raise JsonMismatch("is unknown", min(unknown))
        arguments = {}
        for stored_name, name in field_names.items():
            member = members.get(stored_name)
            if not stored_name:
                arguments[name] = readers[name](members)
            elif type(member) is types[name]:  # the usual case, which needs no call
                arguments[name] = member
            elif member is not None or name in required:
                if stored_name not in members:
                    raise JsonMismatch("is missing", stored_name)
                arguments[name] = _read_at(stored_name, readers[name], member)
        return form.kind(**arguments)

    return read_object


def _read_row(readers: Collection[_Reader], value: object) -> tuple[object, ...]:
    items = _expect(list, value)
    if len(items) != len(readers):
        raise JsonMismatch(f"is not a list of {len(readers)} values")
    return tuple(map(_read_at, range(len(items)), readers, items, strict=True))


def _read_at(place: str | int, read: _Reader, value: object) -> object:
    try:
        return read(value)
    except JsonMismatch as error:
        raise JsonMismatch(error.problem, place, *error.path) from None


def _expect(kind: type, value: object) -> Any:  # noqa: ANN401 - JSON
    """Return the value itself, so that a text keeps the commands in it."""
    if not isinstance(value, kind):
        raise JsonMismatch(f"is not {_JSON_TYPES[kind]}")
    return value


def _read_number(value: object) -> float:
    if not isinstance(value, int | float):
        raise JsonMismatch("is not a number")
    return value


def _decode(expected: str, convert: _Reader, value: object) -> object:
    try:
        return convert(value)
    except OverflowError, TypeError, ValueError:
        raise JsonMismatch(f"is not {expected}") from None
