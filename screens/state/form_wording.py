"""A command's texts as its form shows them: with the form's fields in the place of options and settings."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import partial

from hsmctl.screens.state.hints import error_hint

from hsmctl.app.form_fields import Field, FieldKind, Form
from hsmctl.base.command import Advice, Blank, Command, OptionAdvice, commands_in, joined, option_values, parts_of
from hsmctl.base.errors import HsmctlError, TimedOut
from hsmctl.base.settings.hints import ADD_CLIENT

_TO_NEW_CLIENT = "press esc, then @ and +"
_OPTION = re.compile(r"(?:\b(add|use|give|omit|leave out) )?(?<![\w-])(--[a-z][a-z-]*)(?: ([^\s,;-][^\s,;]*))?")
_COMMAND_LINE = re.compile(r"\b(?:hsmctl|cloudhsm-cli|openssl|configure-\w+) [^;,:]*$")
_PLACEHOLDER = re.compile(r"[A-Z_]{2,}\.?")


def error_in_form(error: HsmctlError, form: Form) -> str:
    """Return an error and its next step in one line."""
    hint = error_hint(error)
    if not isinstance(error, TimedOut):
        hint = _name_fields(hint, form, is_advice=True)
    return " · ".join(filter(None, (_name_fields(str(error), form), hint)))


def with_fields_named(form: Form) -> Form:
    """Return the form with help texts that name other fields by their labels."""
    fields = []
    for field in form.fields:
        if "--" in field.help:
            field = replace(field, help=_name_fields(field.help, form), usual=_name_fields(field.usual, form))
        fields.append(field)
    return replace(form, help=_name_fields(form.help, form), fields=tuple(fields))


def name_options(text: str, fields: Sequence[Field]) -> str:
    """Return a plan's text with the labels of fields in the place of options, except in commands."""
    reword = partial(_reword_option, fields, is_advice=False)
    return joined("", (part if isinstance(part, Advice) else _OPTION.sub(reword, part) for part in parts_of(text)))


def back_to_form(part: str, fields: Sequence[Field]) -> str:
    """Return a part of a plan's advice; for a `config set` that its form can do, the way to those fields."""
    if setters := _fields_set_by(part, fields):
        return "press esc and " + " and ".join(map(_instruction, setters))
    if part in commands_in(ADD_CLIENT):
        return _TO_NEW_CLIENT
    return part


def repeat_in_form(command: Command, fields: Sequence[Field]) -> str:
    """Return the way to add the options of a repeated command to what was typed, which the command itself lacks."""
    instructions = []
    for option, value in command.options.items():
        values = option_values(value)
        field = next((field for field in fields if option in field.spellings), None)
        if field is None:
            words = " ".join(f"{option} {word}" for word in values) or option
            instructions.append(f"repeat the command with {words}")
        elif values and not any(isinstance(word, Blank) for word in values):
            instructions.append(f"{_instruction(field)} with {' '.join(values)}")
        else:
            instructions.append(_instruction(field))
    return " and ".join(("press esc", *instructions))


def _name_fields(text: str, form: Form, *, is_advice: bool = False) -> str:
    reworded = ""
    for part in parts_of(text):
        if isinstance(part, OptionAdvice):
            reworded += part.in_window
        elif not isinstance(part, Advice):
            reworded += _OPTION.sub(partial(_reword_option, form.fields, is_advice=is_advice), part)
        elif not (fields := _fields_set_by(part, form.shown)):
            reworded += back_to_form(part, ())
        elif all(_title(field) in reworded for field in fields):  # the setting was another way to the same field
            reworded = reworded.rsplit(", or ", 1)[0]
        else:
            reworded += " and ".join(map(_instruction, fields))
    return reworded


def _fields_set_by(advice: str, fields: Sequence[Field]) -> list[Field]:
    """Return the fields that do all that a `config set` does; none for any other command."""
    if not isinstance(advice, Command) or advice.verb != "config set":
        return []
    keys = advice.arguments[::2]
    setters = [[field for field in fields if fnmatchcase(key, field.setting)] for key in keys]
    if not all(setters):
        return []
    return [field for fields_of_key in setters for field in fields_of_key]


def _reword_option(fields: Sequence[Field], match: re.Match[str], *, is_advice: bool) -> str:
    verb, option, word = match.groups("")
    before = match.string[: match.start()]
    field = next((field for field in fields if option in field.spellings), None)
    if field is None or _COMMAND_LINE.search(before):
        return match[0]
    if _PLACEHOLDER.fullmatch(word) and word not in field.choices:
        word = ""
    if verb in ("omit", "leave out"):
        return joined(" ", ("clear", _title(field), word))
    begins_advice = is_advice and (not before or before.endswith((", or ", "; or ", ": ")))
    if not (verb or begins_advice):
        return joined(" ", (_title(field), word))
    if word in field.choices or (word and not word.isalpha()):
        return f"set {_title(field)} to {word}"
    return joined(" ", (_instruction(field), word))


def _instruction(field: Field) -> str:
    verb = "tick" if field.kind is FieldKind.FLAG else "fill in"
    where = " under Advanced" if field.rare else ""
    return f"{verb} {_title(field)}{where}"


def _title(field: Field) -> str:
    return f'"{field.label}"'
