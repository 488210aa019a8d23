"""A command as a form: its fields, the values filled in, and the result."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from dataclasses import field as attribute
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
    label: str = ""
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
    rare: bool = False
    """Whether it is folded under Advanced."""
    usual: str = ""
    """What applies if it is left empty, in words."""
    check: Callable[[str], str] = attribute(default=lambda _: "", compare=False)
    """Returns what is wrong with a value; empty if nothing is."""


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
    title: str = ""
    """What it does, such as "Generate key"."""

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
            raise UsageError(field.label, "a value is required", field.help)
    options = [word for field in form.fields if field.option for word in _option(field, filled.get(field.name, ()))]
    values = [value for field in form.fields if not field.option for value in filled.get(field.name, ()) if value]
    if any(value.startswith("-") for value in values):
        return (*options, "--", *values)
    return (*values, *options)


def command_line(form: Form, filled: FieldValues, begin: Sequence[str] = ()) -> str:
    """Return the same command for a shell, with placeholders for missing values."""
    blank = {
        field.name: ((field.option.removeprefix("--") or field.name).upper(),)
        for field in form.fields
        if field.required
    }
    given = {name: values for name, values in filled.items() if any(values)}
    return shlex.join(("hsmctl", *begin, *form.path, *words(form, {**blank, **given})))


def _option(field: Field, values: Sequence[str]) -> Iterator[str]:
    if field.kind is FieldKind.FLAG:
        yield from (field.option for _ in values[:1])
    else:
        for value in (each for each in values if each and each != field.default):
            yield from (f"{field.option}={value}",) if value.startswith("-") else (field.option, value)
