"""A command as a form: its fields, the values filled in, and the result."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.errors import UsageError
from hsmctl.change.rules.plan import Plan


class FieldKind(StrEnum):
    """The kind of input a field needs."""

    TEXT = "text"
    FILE = "file"
    CHOICE = "choice"
    FLAG = "flag"


@dataclass(frozen=True, slots=True, kw_only=True)
class Field:
    """One option or argument of a command."""

    name: str
    """The command's name for the parameter; unique within a form."""
    option: str
    """The option, such as --label; empty for a positional argument."""
    kind: FieldKind
    spellings: tuple[str, ...] = ()
    """All names of the option, including short and old ones."""
    help: str = ""
    choices: tuple[str, ...] = ()
    required: bool = False
    default: str = ""
    several: bool = False
    """Whether several values may be given."""
    secret: bool = False
    """Whether the typed text is hidden."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Form:
    """The fields of a command."""

    path: tuple[str, ...]
    """Noun and verb."""
    help: str
    fields: tuple[Field, ...]
    changes: bool
    """Whether the command changes anything; read-only contexts refuse such commands."""
    plans: bool
    """Whether the command makes a plan that must be confirmed."""

    def field(self, name: str) -> Field | None:
        """Return the field with this name."""
        return next((each for each in self.fields if each.name == name), None)


FieldValues = Mapping[str, Sequence[str]]
"""Filled-in values by field name. A flag that is set has one value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FormAnswer:
    """The result of a form: a plan to confirm, or the command's output."""

    plan: Plan | None = None
    lines: tuple[str, ...] = ()
    code: int = 0


def words(form: Form, filled: FieldValues) -> tuple[str, ...]:
    """Return the arguments that follow the verb. A value is never read as an option.

    Raises:
        UsageError: a required value is missing.
    """
    for field in form.fields:
        if field.required and not any(filled.get(field.name, ())):
            raise UsageError(title(field), "a value is required", field.help)
    options = [word for field in form.fields if field.option for word in _option(field, filled.get(field.name, ()))]
    values = [value for field in form.fields if not field.option for value in filled.get(field.name, ()) if value]
    return (*options, *(("--", *values) if any(value.startswith("-") for value in values) else values))


def command_line(form: Form, filled: FieldValues, begin: Sequence[str] = ()) -> str:
    """Return the same command for a shell, with placeholders for missing values."""
    blank = {field.name: (title(field).upper(),) for field in form.fields if field.required}
    given = {name: values for name, values in filled.items() if any(values)}
    return shlex.join(("hsmctl", *begin, *form.path, *words(form, {**blank, **given})))


def title(field: Field) -> str:
    """Return the field's label."""
    return field.option.removeprefix("--") or field.name.replace("_", " ")


def _option(field: Field, values: Sequence[str]) -> Iterator[str]:
    if field.kind is FieldKind.FLAG:
        yield from (field.option for _ in values[:1])
    else:
        yield from (f"{field.option}={value}" for value in values if value and [value] != [field.default])
