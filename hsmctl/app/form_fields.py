"""The data types of the terminal UI's forms, and the conversion of a filled-in form to a command line.

A `Form` stands for one command, with a `Field` for each option or argument. `app/forms.py` builds forms from the
commands and runs them, which gives a `FormAnswer`. The screens adjust and draw them. What the operator has entered is
kept apart from the form, as `FieldValues`.
"""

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


type FieldValues = Mapping[str, Sequence[str]]
"""Filled-in values by field name. A flag that is set has one value."""


class Pick(NamedTuple):
    """A value that a field offers."""

    value: str
    name: str = ""
    """What is shown in place of the value."""
    meaning: str = ""
    excludes: frozenset[str] = frozenset()
    """The other values that it cannot be picked with, in a field that takes several."""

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
    """An initial value that, unlike `default`, is passed to the command. It is recomputed from the other fields until
    the operator edits it."""
    picks: tuple[Pick, ...] = ()
    """The values that a text field proposes; for a choice field, the names and meanings of its choices."""
    takes: str = ""
    """The kind of value, as the command declares it. For a parameter that the shell completes, it is the kind of name
    that is completed; for any other it is the metavar, such as `REASON`."""
    takes_new: bool = False
    """Whether the value may be a new name, which must not be replaced by a similar one from `picks`."""
    written: bool = False
    """Whether it names a file that the command writes."""
    hidden: bool = False
    """Whether the field does not apply, given the other fields' values. A hidden field has no value."""
    remark: tuple[Mark, str] | None = None
    """A mark and a text to show below the field. With `Mark.BAD` the form cannot be submitted."""
    several: bool = False
    """Whether several values may be given."""
    secret: bool = False
    """Whether the typed text is hidden."""
    rare: bool = False
    """Whether it is folded under Advanced."""
    usual: str = ""
    """A description of what applies if the field is left empty."""
    setting: str = ""
    """A wildcard pattern, such as `clients.*.host`, for the configuration keys that the field sets or makes
    unnecessary. It links a hint that names such a key to this field."""
    check: Callable[[str], str] = attribute(default=lambda _: "", compare=False)
    """Returns what is wrong with a value; empty if nothing is."""

    @property
    def preset(self) -> str:
        """Return the value that the field shows when the form opens."""
        return self.suggested or self.default

    @property
    def offered(self) -> tuple[Pick, ...]:
        """Return all values that can be picked."""
        return self.picks or tuple(map(Pick, self.choices))

    def as_choice(self, picks: Sequence[Pick], suggested: str = "") -> Field:
        """Return a copy of the field as a single choice among `picks`, with `suggested` or the first selected."""
        choices = tuple(pick.value for pick in picks)
        selected = suggested or next(iter(choices), "")
        return replace(
            self, kind=FieldKind.CHOICE, choices=choices, picks=tuple(picks), suggested=selected, several=False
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
    """The heading of the form, such as "Generate key"."""
    note: str = ""
    """A consequence of the values, such as a cost, which is always visible."""
    fixed: FieldValues = attribute(default_factory=dict)
    """Values for the command that follow from the fields and are not asked for."""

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
        """Return the values to pass to the command.

        The fixed values are added. Hidden fields, and options that are at their default, get no value.
        """
        filled = {name: tuple(filter(None, texts)) for name, texts in values.items()}
        for field in self.fields:
            if field.hidden or (field.option and filled.get(field.name) == (field.default,)):
                filled[field.name] = ()
        return {**filled, **self.fixed}

    def check(self, values: FieldValues) -> None:
        """Refuse values that are missing, or that the form already shows to be wrong.

        Raises UsageError for the first such field.
        """
        for field in self.shown:
            if field.required and not (field.default or any(values.get(field.name, ()))):
                raise UsageError(field.label, "a value is required", field.help)
            if field.remark and field.remark[0] is Mark.BAD:
                raise UsageError(field.label, field.remark[1], "")


type Layout = Callable[[FieldValues], Form]
"""A function that builds the form for the values entered so far, because suggestions, remarks and hidden fields can
depend on them."""


def first(values: FieldValues, name: str) -> str:
    """Return the first value of a field; empty if it has none."""
    return next(iter(values.get(name, ())), "")


def prepare_initial_form(layout: Layout, initial_values: FieldValues) -> Form:
    """Return the form as it opens: with these values, and with the presets of all other fields.

    One field's suggestion can depend on another field's preset. So the presets are fed back into `layout` until the
    form no longer changes, at most once for each field. A non-empty initial value always wins over a preset.
    """
    form = layout(initial_values)
    for _ in form.fields:  # a suggestion may depend on those before it
        presets = {field.name: (field.preset,) for field in form.shown if field.preset}
        previous = form
        form = layout({**presets, **{name: values for name, values in initial_values.items() if values}})
        if form == previous:
            break
    return form


@dataclass(frozen=True, slots=True, kw_only=True)
class ResultSummary:
    """A command's result as a headline, facts and notes, for a window of the UI to lay out."""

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
    """Further lines, each of which may begin with a mark such as ✓."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FormAnswer:
    """The result of a form: a plan to confirm, or the command's output."""

    plan: Plan | None = None
    lines: tuple[str, ...] = ()
    code: int = 0
    summary: ResultSummary | None = None
    """The result to show instead of `lines`; None if the command has no summary."""


def command_arguments(form: Form, filled: FieldValues, break_glass: str = "") -> tuple[str, ...]:
    """Return the arguments that follow the verb. A value is never read as an option.

    Args:
        break_glass: The reason that was given to `:arm` in a protected context.

    Raises:
        UsageError: a required value is missing.
    """
    for field in form.fields:
        if field.required and not any(filled.get(field.name, ())):
            raise UsageError(field.label, "a value is required", field.help)
    options = [
        word for field in form.fields if field.option for word in _option_words(field, filled.get(field.name, ()))
    ]
    if form.changes and break_glass:
        options += _option_words(Field(name="break_glass", label="", option="--break-glass"), [break_glass])
    values = [value for field in form.fields if not field.option for value in filled.get(field.name, ()) if value]
    if any(value.startswith("-") for value in values):
        return (*options, "--", *values)
    return (*values, *options)


def command_line(form: Form, filled: FieldValues, begin: Sequence[str] = (), break_glass: str = "") -> str:
    """Return the form's command as a line for a shell, with placeholders for missing required values.

    Args:
        begin: The words between `hsmctl` and the noun, such as `--context prod`.
    """
    placeholders = {field.name: (_placeholder(field),) for field in form.fields if field.required}
    entered = {name: values for name, values in filled.items() if any(values)}
    return shlex.join(
        ("hsmctl", *begin, *form.path, *command_arguments(form, {**placeholders, **entered}, break_glass))
    )


def _placeholder(field: Field) -> str:
    """Return the placeholder for a missing value: an option's metavar, or else the name in upper case."""
    if field.option and field.takes.isalpha() and field.takes.isupper():
        return field.takes
    return (field.option.removeprefix("--") or field.name).upper()


def _option_words(field: Field, values: Sequence[str]) -> Iterator[str]:
    """Yield the words that pass these values to an option. Empty values and the default are left out."""
    if field.kind is FieldKind.FLAG:
        yield from (field.option for _ in values[:1])
    else:
        for value in (text for text in values if text and text != field.default):
            yield from (f"{field.option}={value}",) if value.startswith("-") else (field.option, value)
