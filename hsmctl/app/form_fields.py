"""A command as a form: its fields, the values filled in, and the result."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from dataclasses import field as attribute
from enum import StrEnum
from typing import NamedTuple

from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.change.rules.plan import Plan


class FieldKind(StrEnum):
    """The kind of input a field needs."""

    TEXT = "text"
    FILE = "file"
    CHOICE = "choice"
    FLAG = "flag"


FieldValues = Mapping[str, Sequence[str]]
"""Filled-in values by field name. A flag that is set has one value."""


class Pick(NamedTuple):
    """A value that a field offers."""

    value: str
    name: str = ""
    """What is shown in place of the value."""
    meaning: str = ""

    @property
    def title(self) -> str:
        """Return the name, or else the value."""
        return self.name or self.value


@dataclass(frozen=True, slots=True, kw_only=True)
class Field:
    """One option or argument of a command, or a question that only its form asks."""

    name: str
    """The command's name for the parameter; unique within a form."""
    option: str = ""
    """The option, such as --label; empty for a positional argument."""
    kind: FieldKind = FieldKind.TEXT
    label: str = ""
    spellings: tuple[str, ...] = ()
    """All names of the option, including short and old ones."""
    help: str = ""
    choices: tuple[str, ...] = ()
    required: bool = False
    default: str = ""
    """What the command takes if it gets no value; the command line leaves it out."""
    suggested: str = ""
    """A first value that the command gets. It follows the other fields until it is edited."""
    picks: tuple[Pick, ...] = ()
    """What a text can be picked from; for a choice, the names and meanings of its choices."""
    takes: str = ""
    """What the value is, as the command declares it: the kind that the shell completes, or its metavar."""
    takes_new: bool = False
    """Whether the value may be a new name, which no similar pick must replace."""
    written: bool = False
    """Whether it names a file that the command writes."""
    hidden: bool = False
    """Whether it does not fit the other fields now; then it has no value."""
    remark: tuple[Mark, str] | None = None
    """What is said below it. With `Mark.BAD` the form cannot be submitted."""
    several: bool = False
    """Whether several values may be given."""
    secret: bool = False
    """Whether the typed text is hidden."""
    rare: bool = False
    """Whether it is folded under Advanced."""
    usual: str = ""
    """What applies if it is left empty, in words."""
    setting: str = ""
    """A pattern for the setting that the value makes, or makes needless."""
    check: Callable[[str], str] = attribute(default=lambda _: "", compare=False)
    """Returns what is wrong with a value; empty if nothing is."""

    @property
    def preset(self) -> str:
        """Return the value that it shows at first."""
        return self.suggested or self.default

    @property
    def offered(self) -> tuple[Pick, ...]:
        """Return all values that can be picked."""
        return self.picks or tuple(map(Pick, self.choices))

    def choosing(self, picks: Sequence[Pick], suggested: str = "") -> Field:
        """Return it as a choice of one of these; by default the first is chosen."""
        choices = tuple(pick.value for pick in picks)
        chosen = suggested or next(iter(choices), "")
        return replace(
            self, kind=FieldKind.CHOICE, choices=choices, picks=tuple(picks), suggested=chosen, several=False
        )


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
    note: str = ""
    """What the values lead to, such as a cost; always in sight."""
    fixed: FieldValues = attribute(default_factory=dict)
    """Values for the command that follow from the fields and are not asked for."""
    shown_as: FieldValues = attribute(default_factory=dict)
    """Shorter values that mean the same, for the command line that the form shows."""

    def __getitem__(self, name: str) -> Field:
        """Return the field with this name, which must exist."""
        return {field.name: field for field in self.fields}[name]

    def field(self, name: str) -> Field | None:
        """Return the field with this name."""
        return next((field for field in self.fields if field.name == name), None)

    @property
    def shown(self) -> tuple[Field, ...]:
        """Return the fields that are not hidden."""
        return tuple(field for field in self.fields if not field.hidden)

    def arguments(self, values: FieldValues) -> FieldValues:
        """Return what the command gets: the fixed values, and none of a hidden field or of an option at its default."""
        given = {name: tuple(filter(None, texts)) for name, texts in values.items()}
        for field in self.fields:
            if field.hidden or (field.option and given.get(field.name) == (field.default,)):
                given[field.name] = ()
        return {**given, **self.fixed}

    def check(self, values: FieldValues) -> None:
        """Refuse values that are missing, or that the form already shows to be wrong.

        Raises:
            UsageError: it names the first such field.
        """
        for field in self.shown:
            if field.required and not (field.default or any(values.get(field.name, ()))):
                raise UsageError(field.label, "a value is required", field.help)
            if field.remark and field.remark[0] is Mark.BAD:
                raise UsageError(field.label, field.remark[1], "")


Layout = Callable[[FieldValues], Form]
"""Returns the form that fits these values."""


def first(values: FieldValues, name: str) -> str:
    """Return the first value of a field; empty if it has none."""
    return next(iter(values.get(name, ())), "")


def settled(layout: Layout, given: FieldValues) -> Form:
    """Return the form as it opens: with these values, and the other fields at what they suggest."""
    form = layout(given)
    for _ in form.fields:  # a suggestion may depend on those before it
        presets = {field.name: (field.preset,) for field in form.shown if field.preset}
        previous = form
        form = layout({**presets, **{name: values for name, values in given.items() if values}})
        if form == previous:
            break
    return form


@dataclass(frozen=True, slots=True, kw_only=True)
class ResultSummary:
    """A command's result in parts that a window lays out."""

    mark: Mark = Mark.REPORTED
    headline: str
    facts: Sequence[tuple[str, str]]
    """Names and values."""
    findings: Sequence[ResultSummary] = ()
    """Parts with a sign, a headline and facts of their own."""
    table: Sequence[Sequence[str | int]] = ()
    """The headings, then the rows. Numbers are aligned to the right."""
    document: str = ""
    """A text that is shown, copied and saved as it is, such as a PEM."""
    notes: Sequence[str] = ()
    """Lines that may begin with a sign."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FormAnswer:
    """The result of a form: a plan to confirm, or the command's output."""

    plan: Plan | None = None
    lines: tuple[str, ...] = ()
    code: int = 0
    summary: ResultSummary | None = None
    """What a window shows in the place of `lines`."""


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
    blank = {field.name: (_placeholder(field),) for field in form.fields if field.required}
    given = {name: values for name, values in filled.items() if any(values)}
    return shlex.join(("hsmctl", *begin, *form.path, *words(form, {**blank, **given})))


def _placeholder(field: Field) -> str:
    """Return the word for a missing value; an option has the one of its help."""
    if field.option and field.takes.isalpha() and field.takes.isupper():
        return field.takes
    return (field.option.removeprefix("--") or field.name).upper()


def _option(field: Field, values: Sequence[str]) -> Iterator[str]:
    if field.kind is FieldKind.FLAG:
        yield from (field.option for _ in values[:1])
    else:
        for value in (each for each in values if each and each != field.default):
            yield from (f"{field.option}={value}",) if value.startswith("-") else (field.option, value)
